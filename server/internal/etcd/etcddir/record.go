package etcddir

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"

	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"google.golang.org/protobuf/proto"
)

// This file reads and writes the records of etcd's log. etcd's package wal can't be used: it adds metrics to the
// default registry of Prometheus, which conflict with those of a server that a program registers there.
//
// A record is a walpb.Record, padded to a multiple of 8 bytes. Before it are 8 bytes in little endian: the length in
// the lower 56 bits and, if the top bit is set, the size of the padding in the next 3 bits. A record's checksum covers
// the data of all records up to it. A length of 0 ends a file.

// These are the types of records in etcd's WAL.
const (
	metadataRecord int64 = iota + 1
	entryRecord
	stateRecord
	checksumRecord // begins a file, with the checksum at the end of the previous file
	snapshotRecord
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// readSegment reads one file. crc is the checksum at the end of the previous file, or 0 for the
// first. readSegment returns the checksum at the end of this file. The error is io.ErrUnexpectedEOF if the last
// record was written only in part.
func readSegment(path string, crc uint32, visit func(*walpb.Record) error) (uint32, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	r := bufio.NewReader(f)
	for offset := int64(0); ; {
		frame, length, err := readFrame(r, info.Size()-offset)
		switch {
		case err == io.EOF && offset == 0:
			return 0, errors.New("the file has no records") // etcd gives a file its final name only after it has records
		case err == io.EOF:
			return crc, nil
		case err != nil:
			return 0, err
		}
		offset += 8
		var record walpb.Record
		err = proto.Unmarshal(frame[:length], &record)
		isChecksum := record.GetType() == checksumRecord
		switch intact := err == nil && (isChecksum || record.GetCrc() == crc32.Update(crc, castagnoli, record.Data)); {
		case !intact && isTorn(frame, offset):
			return 0, io.ErrUnexpectedEOF
		case !intact:
			return 0, fmt.Errorf("the record at offset %d is damaged", offset-8)
		case !isChecksum:
			if err := visit(&record); err != nil {
				return 0, err
			}
		case crc != 0 && record.GetCrc() != crc:
			return 0, errors.New("the file does not continue the previous one")
		}
		crc, offset = record.GetCrc(), offset+int64(len(frame))
	}
}

// readFrame returns the next record with its padding, and the length without padding. remaining is the number of bytes
// up to the end of the file.
func readFrame(r io.Reader, remaining int64) (frame []byte, length int64, err error) {
	var header int64
	if err := binary.Read(r, binary.LittleEndian, &header); err != nil {
		return nil, 0, err
	}
	length = header & (1<<56 - 1)
	size := length
	if header < 0 {
		size += header >> 56 & 7
	}
	switch {
	case header == 0:
		return nil, 0, io.EOF
	case size > remaining-8:
		return nil, 0, io.ErrUnexpectedEOF
	}
	frame = make([]byte, size)
	_, err = io.ReadFull(r, frame)
	return frame, length, err
}

// isTorn reports whether the record at the given offset is all zeros in any disk sector that it spans. etcd treats that
// as a write torn by a power loss.
func isTorn(frame []byte, offset int64) bool {
	const sector = 512
	for n := sector - int(offset%sector); len(frame) > 0; n = sector {
		n = min(n, len(frame))
		if slices.Max(frame[:n]) == 0 {
			return true
		}
		frame = frame[n:]
	}
	return false
}

// segment builds the first file of a new etcd WAL.
type segment struct {
	file []byte
	crc  uint32
}

// add appends a WAL record to the segment.
func (s *segment) add(kind int64, data []byte) {
	s.crc = crc32.Update(s.crc, castagnoli, data)
	record := marshal(&walpb.Record{Type: &kind, Crc: &s.crc, Data: data})
	header, padding := uint64(len(record)), -len(record)&7
	if padding > 0 {
		header |= uint64(0x80|padding) << 56
	}
	s.file = slices.Concat(binary.LittleEndian.AppendUint64(s.file, header), record, make([]byte, padding))
}

// marshal encodes m, which must have no string fields. Encoding such a message can't fail.
func marshal(m proto.Message) []byte {
	b, _ := proto.Marshal(m)
	return b
}
