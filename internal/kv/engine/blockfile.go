package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// blockFile is a table or a blob file that is read directly, without opening its database. Damage in it does not stop
// the store. Only one goroutine may use it.
type blockFile struct {
	path string
	file objstorage.Readable
}

func (e *Engine) openBlocks(path string) (blockFile, error) {
	f := checkedFile{name: path}
	if err := f.open(e.FS, nil); err != nil {
		return blockFile{}, readError(path, err)
	}
	f.File = &readAhead{File: f.File}
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		closeQuietly(f)
	}
	return blockFile{path, readable}, readError(path, err)
}

// ReadBlock reads a block with its trailer, and verifies the checksum. It reuses buf if that is large enough.
func (f blockFile) ReadBlock(buf []byte, h block.Handle) ([]byte, error) {
	if h.Length > uint64(f.file.Size()) {
		return buf, fmt.Errorf("the block at byte %d is larger than the file", h.Offset)
	}
	n := int(h.Length) + block.TrailerLen
	buf = slices.Grow(buf[:0], n)[:n]
	if err := f.file.ReadAt(context.Background(), buf, int64(h.Offset)); err != nil || n > maxUnchecked {
		return buf, err
	}
	return buf, checkBlock(buf, int64(h.Offset))
}

// verify compares the given blocks with their checksums.
func (f blockFile) verify(blocks []block.Handle, pace func(n int) error) (err error) {
	var buf []byte
	for _, h := range blocks {
		if h.Length == 0 {
			continue // the file has no such block
		}
		if err := pace(int(min(h.Length, uint64(f.file.Size()))) + block.TrailerLen); err != nil {
			return err
		}
		if buf, err = f.ReadBlock(buf, h); err != nil {
			return readError(f.path, err)
		}
	}
	return nil
}

// Table is an SSTable file that is read directly, without opening its database. Only one goroutine may use it.
type Table struct {
	*sstable.Reader
	blockFile
}

// OpenTable opens a table. Damage in it does not stop the store.
func (e *Engine) OpenTable(path string) (Table, error) {
	f, err := e.openBlocks(path)
	if err != nil {
		return Table{}, err
	}
	r, err := sstable.NewReader(context.Background(), f.file, e.readOnlyOptions().MakeReaderOptions())
	if err != nil {
		closeQuietly(f.file)
	}
	return Table{r, f}, readError(path, err)
}

// readAhead is a file that serves consecutive small reads from one large read. That saves a system call for each block.
type readAhead struct {
	vfs.File
	buf        [64 << 10]byte
	start, end int64 // the range of the file that is in buf
}

// ReadAt implements vfs.File.
func (f *readAhead) ReadAt(b []byte, off int64) (int, error) {
	end := off + int64(len(b))
	if f.start <= off && off <= f.end && f.end < end && len(b) <= len(f.buf)/4 {
		n, _ := f.File.ReadAt(f.buf[:], off) // if the error affects b, the read below reports it
		f.start, f.end = off, off+int64(n)
	}
	if off < f.start || end > f.end {
		return f.File.ReadAt(b, off)
	}
	return copy(b, f.buf[off-f.start:]), nil
}
