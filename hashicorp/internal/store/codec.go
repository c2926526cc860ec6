package store

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/hashicorp/raft"
)

// AppendLog appends l to b in raft-wal's default encoding: the index, term and type as uvarints, the length-prefixed
// data and extensions, and the time.
func AppendLog(b []byte, l *raft.Log) []byte {
	for _, n := range [...]uint64{l.Index, l.Term, uint64(l.Type)} {
		b = binary.AppendUvarint(b, n)
	}
	for _, field := range [...][]byte{l.Data, l.Extensions} {
		b = append(binary.AppendUvarint(b, uint64(len(field))), field...)
	}
	b, _ = l.AppendedAt.UTC().AppendBinary(b) // fails only for the offset of a time zone
	return b
}

var errTruncated = errors.New("the entry is truncated")

// DecodeLog decodes the result of [AppendLog] into l, which then shares no memory with b.
func DecodeLog(b []byte, l *raft.Log) error {
	*l = raft.Log{}
	var logType uint64
	for _, field := range [...]*uint64{&l.Index, &l.Term, &logType} {
		value, n := binary.Uvarint(b)
		if n <= 0 {
			return errTruncated
		}
		*field, b = value, b[n:]
	}
	l.Type = raft.LogType(logType)
	for _, field := range [...]*[]byte{&l.Data, &l.Extensions} {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return errTruncated
		}
		if b = b[n:]; size > 0 {
			*field, b = bytes.Clone(b[:size]), b[size:]
		}
	}
	return l.AppendedAt.UnmarshalBinary(b)
}
