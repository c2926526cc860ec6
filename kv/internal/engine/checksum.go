package engine

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/diskio"
)

// This file verifies each block's checksum before Pebble does, because Pebble is very slow to report a mismatch. To
// name the bad bit, it flips each of the block's first 327,680 bits and rehashes the block every time. That takes 20 s
// per megabyte, and can't be turned off.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns Pebble's checksum of b: a CRC32C that is masked as in LevelDB.
func checksum(b []byte) uint32 {
	c := crc32.Checksum(b, castagnoli)
	return (c>>15 | c<<17) + 0xa282ead8
}

// checkBlock verifies the trailing checksum of the SSTable block b. The offset is used only in the error message.
func checkBlock(b []byte, off int64) error {
	if n := len(b) - crc32.Size; checksum(b[:n]) != binary.LittleEndian.Uint32(b[n:]) {
		return fmt.Errorf("the block of %d bytes at byte %d has a checksum mismatch", len(b), off)
	}
	return nil
}

// isFullChunk reports whether b begins with a valid single-chunk manifest record. See Pebble's record package for the
// format.
func isFullChunk(b []byte) bool {
	const lengthOffset, typeOffset, fullChunk = 4, 6, 1
	if len(b) <= typeOffset || b[typeOffset] != fullChunk {
		return false
	}
	end := typeOffset + 1 + int(binary.LittleEndian.Uint16(b[lengthOffset:]))
	return end <= len(b) && checksum(b[typeOffset:end]) == binary.LittleEndian.Uint32(b)
}

// openChecked opens a file for reading. Reads of SSTables are checked for damage, which stops e if it is non-nil.
func openChecked(disk vfs.FS, name string, e *Engine, opts ...vfs.OpenOption) (vfs.File, error) {
	if !isTable(name) {
		return disk.Open(name, opts...)
	}
	var f vfs.File
	err := e.readTable(func() (err error) {
		f, err = disk.Open(name, opts...)
		return err
	})
	if err != nil {
		return nil, err
	}
	return tableFile{File: f, name: name, engine: e}, nil
}

// tableFile is a table that is open for reading. It verifies the checksums of blocks. It also reports a
// truncated file and an unreadable block as damage, which Pebble doesn't.
type tableFile struct {
	vfs.File
	name   string
	engine *Engine // may be nil
}

// maxUnchecked is the size in bytes of the largest read that tableFile doesn't verify. The limit exempts the SSTable
// footer, the only thing Pebble reads that is not a whole block ending in a checksum. Small blocks are exempt too, but
// Pebble still verifies them itself.
const maxUnchecked = 256

// ReadAt implements vfs.File.
func (f tableFile) ReadAt(b []byte, off int64) (n int, err error) {
	err = f.engine.readTable(func() error {
		n, err = f.readChecked(b, off)
		return err
	})
	return n, err
}

// readChecked reads from the table, and stops the engine if it meets damage.
func (f tableFile) readChecked(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	var cause error
	switch {
	case n < len(b) && (err == io.EOF || diskio.IsLost(err)):
		cause = fmt.Errorf("read at byte %d: %w", off+int64(n), err)
	case n == len(b) && n > maxUnchecked:
		cause = checkBlock(b, off)
	}
	if cause == nil {
		return n, err
	}
	err = damageIn(f.name, cause)
	if f.engine != nil {
		f.engine.Fail(err)
	}
	return n, err
}
