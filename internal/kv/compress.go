package kv

import (
	"encoding/binary"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
)

// A compressed command takes the place of a put or a transaction, after the timestamp and the caller:
//
//	+--------------+-------------------------+---------------------------+-------+
//	| opCompressed | length of block (4, BE) | the command, an S2 block  | zeros |
//	+--------------+-------------------------+---------------------------+-------+
const (
	compressedHead = 1 + 4

	// minCompressed is the size of the smallest command that is compressed. Smaller ones hardly shrink.
	minCompressed = 1 << 10

	// maxExpansion is the highest ratio of a command's size to its compressed size; a shorter block is padded.
	// The node limits its batches and the log between two snapshots in bytes. Without a bound, a few kilobytes of log
	// could take gigabytes of memory to apply.
	maxExpansion = 4
)

// Compress returns a shorter encoding of a put or a transaction, which may have been passed to [EncodeAs]. It returns
// the command itself if the command is of another kind, or if it would not shrink by an eighth.
func Compress(command []byte) []byte {
	if len(command) < minCompressed {
		return command
	}
	_, inner, ok := splitCaller(command)
	if !ok || inner[0] != opPut && inner[0] != opTxn {
		return command
	}
	buf := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buf)
	*buf = s2.Encode((*buf)[:cap(*buf)], inner)
	block, start := *buf, len(command)-len(inner)
	size := start + compressedHead + max(len(block), len(inner)/maxExpansion)
	if size > len(command)-len(command)/8 {
		return command
	}
	out := append(append(make([]byte, 0, size), command[:start]...), opCompressed)
	return append(binary.BigEndian.AppendUint32(out, uint32(len(block))), block...)[:size]
}

var blockBuffers = sync.Pool{New: func() any { return new([]byte) }}

// decompress returns the put or the transaction in b, which begins with opCompressed. It gets the memory for the
// result from alloc. ok is false if b is malformed.
func decompress(b []byte, alloc func(n int) []byte) (command []byte, ok bool) {
	if len(b) < compressedHead || int64(binary.BigEndian.Uint32(b[1:])) > int64(len(b)-compressedHead) {
		return nil, false
	}
	block := b[compressedHead:][:binary.BigEndian.Uint32(b[1:])]
	n, err := s2.DecodedLen(block)
	if err != nil || n == 0 || n/maxExpansion > len(b) {
		return nil, false
	}
	command, err = s2.Decode(alloc(n), block)
	return command, err == nil && (command[0] == opPut || command[0] == opTxn)
}

// expansions provides the memory for one decompressed command, and reuses it for the next.
type expansions struct{ block []byte }

// maxKeptExpansions is the size in bytes of the largest block that is reused.
const maxKeptExpansions = 2 << 20

func (x *expansions) alloc(n int) []byte {
	if n > maxKeptExpansions {
		return make([]byte, n)
	}
	x.block = slices.Grow(x.block[:0], n)[:n]
	return x.block
}
