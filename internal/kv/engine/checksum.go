package engine

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// This file verifies each block's checksum before Pebble does, because Pebble is very slow to report a mismatch. To
// name the bad bit, it flips each of the block's first 327,680 bits and rehashes the block every time. That takes 20 s
// per megabyte, and can't be turned off.
//
// In a blob file, Pebble must find no damage at all, because version 2.1 panics when it reports it.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns Pebble's checksum of b: a CRC32C that is masked as in LevelDB.
func checksum(b []byte) uint32 {
	c := crc32.Checksum(b, castagnoli)
	return (c>>15 | c<<17) + 0xa282ead8
}

// checkBlock verifies the trailing checksum of the block b. The offset is used only in the error message.
func checkBlock(b []byte, off int64) error {
	if n := len(b) - crc32.Size; checksum(b[:n]) != binary.LittleEndian.Uint32(b[n:]) {
		return fmt.Errorf("the block of %d bytes at byte %d has a checksum mismatch", len(b), off)
	}
	return nil
}

// openChecked opens a file for reading. Reads of SSTables and blob files are checked for damage, which stops e if it
// is non-nil.
func openChecked(disk vfs.FS, name string, e *Engine, opts ...vfs.OpenOption) (vfs.File, error) {
	if !hasBlocks(name) {
		return disk.Open(name, opts...)
	}
	f := checkedFile{name: name, engine: e}
	if err := e.readBlocks(name, func() error { return f.open(disk, opts) }); err != nil {
		return nil, err
	}
	return f, nil
}

// checkedFile is a table or a blob file that is open for reading. It verifies the checksums of blocks. It also reports
// a truncated file and an unreadable block as damage, which Pebble doesn't.
type checkedFile struct {
	vfs.File
	name     string
	engine   *Engine // may be nil
	blobSize int64   // the size of a blob file; 0 for a table
}

func (f *checkedFile) open(disk vfs.FS, opts []vfs.OpenOption) (err error) {
	if isBlobFile(f.name) {
		// Pebble turns the kernel's read-ahead off, and its own starts again whenever a scan or a merge returns to a
		// file. The kernel reads ahead only after consecutive blocks, so it adds little to single gets.
		opts = nil
	}
	f.File, err = disk.Open(f.name, opts...)
	switch {
	case !isBlobFile(f.name):
		return err
	case fsys.IsLost(err):
		return f.damaged(err)
	case err != nil:
		return err
	}
	info, err := f.Stat()
	if err == nil {
		if f.blobSize = info.Size(); f.blobSize >= blobFooterLen {
			return nil
		}
		err = f.damaged(fmt.Errorf("it has only %d bytes", f.blobSize))
	}
	closeQuietly(f)
	return err
}

// maxUnchecked is the size in bytes of the largest read from an SSTable that checkedFile doesn't verify. The limit
// exempts the footer, the only thing Pebble reads that is not a whole block ending in a checksum. Small blocks are
// exempt too, but Pebble still verifies them itself.
const maxUnchecked = 256

// ReadAt implements vfs.File.
func (f checkedFile) ReadAt(b []byte, off int64) (n int, err error) {
	start := time.Now()
	err = f.engine.readBlocks(f.name, func() error {
		n, err = f.readChecked(b, off)
		return err
	})
	if f.engine != nil {
		f.engine.countRead(n, time.Since(start))
	}
	return n, err
}

// prefetchBytes is the size of the aligned pieces in which a file is read ahead.
const prefetchBytes = 128 << 10

// Prefetch implements vfs.File. It extends the range to the end of a piece. Otherwise each page of a list would read
// only the few blocks by which its range exceeds that of the previous page.
func (f checkedFile) Prefetch(off, n int64) error {
	return f.File.Prefetch(off, n+prefetchBytes-1-(off+n-1)%prefetchBytes)
}

// readChecked reads from the file, and stops the engine if it meets damage.
func (f checkedFile) readChecked(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	var cause error
	switch {
	case n < len(b) && (err == io.EOF || fsys.IsLost(err)):
		cause = fmt.Errorf("read at byte %d: %w", off+int64(n), err)
	case n < len(b):
	case f.blobSize > 0 && off+int64(n) == f.blobSize:
		cause = checkBlobFooter(b)
	case f.blobSize > 0 || n > maxUnchecked:
		cause = checkBlock(b, off)
	}
	if cause == nil {
		return n, err
	}
	return n, f.damaged(cause)
}

// damaged stops the engine, if there is one, and returns the error for the reader.
func (f checkedFile) damaged(cause error) error {
	err := damageIn(f.name, cause)
	if f.engine != nil {
		f.engine.Fail(err)
	}
	return err
}
