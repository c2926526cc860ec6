package engine

import (
	"bufio"
	"cmp"
	"io/fs"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableWriter is an SSTable or a blob file that a flush or a Pebble compaction writes. It throttles that work, and
// combines blocks into large writes, where Pebble would make two system calls for each block.
type tableWriter struct {
	vfs.File
	pace func() (paused bool)
	size int
	buf  *bufio.Writer // nil once the file is closed
	err  error         // why the file is closed

	writtenBack int  // bytes whose writeback has been started
	fullSyncs   bool // whether SyncTo syncs the whole file on this file system
	slowSyncs   bool // whether such a sync has taken longer than slowSync
}

// slowSync is the duration of a sync above which a table is synced only once more, when it is complete.
const slowSync = 25 * time.Millisecond

var tableBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 128<<10) }}

func newTableWriter(f vfs.File, pace func() bool) *tableWriter {
	w := &tableWriter{File: f, pace: pace, buf: tableBuffers.Get().(*bufio.Writer)}
	w.buf.Reset(f)
	return w
}

// CreateTable creates an SSTable at path, for a later call of [pebble.DB.Ingest]. Unlike a flush or a merge, the
// returned writer never pauses to leave time for requests.
func CreateTable(disk vfs.FS, path string, options sstable.WriterOptions) (*sstable.Writer, error) {
	f, err := disk.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	return sstable.NewWriter(objstorageprovider.NewFileWritable(newTableWriter(f, func() bool { return false })), options), nil
}

// Write implements vfs.File.
func (w *tableWriter) Write(b []byte) (int, error) {
	if w.buf == nil {
		return 0, w.err
	}
	if w.pace() {
		if err := w.startWriteback(); err != nil {
			return 0, err
		}
	}
	w.size += len(b)
	return w.buf.Write(b)
}

// startWriteback starts to write the file's new bytes to the disk. Pebble would leave more than 1 MiB for the final
// sync, and the syncs of the raft log would wait behind that write.
func (w *tableWriter) startWriteback() (err error) {
	if written := w.size - w.buf.Buffered(); written > w.writtenBack && !w.fullSyncs {
		w.writtenBack = written
		w.fullSyncs, err = w.File.SyncTo(int64(written))
	}
	return err
}

// Sync implements vfs.File.
func (w *tableWriter) Sync() error { return w.flushAnd(w.File.Sync) }

// SyncData implements vfs.File.
func (w *tableWriter) SyncData() error { return w.flushAnd(w.File.SyncData) }

// SyncTo implements vfs.File. It starts writeback but promises no durability, so it need not flush the buffer.
//
// Pebble calls SyncTo for each 512 KiB, and except on Linux's ext file systems each call syncs the whole file. On a
// slow disk, that would limit a flush to 512 KiB for each sync.
func (w *tableWriter) SyncTo(length int64) (full bool, err error) {
	if w.slowSyncs {
		return false, nil
	}
	began := time.Now()
	full, err = w.File.SyncTo(length)
	w.slowSyncs = full && time.Since(began) > slowSync
	return false, err
}

// Close implements vfs.File.
func (w *tableWriter) Close() error {
	return w.flushAnd(func() error { return w.release(fs.ErrClosed) })
}

// flushAnd flushes the buffer and then calls next(). If the flush fails, it closes the file. Pebble would leave the
// file open, which ties up space on a full disk.
func (w *tableWriter) flushAnd(next func() error) error {
	if w.buf == nil {
		return w.err
	}
	if err := w.buf.Flush(); err != nil {
		return cmp.Or(err, w.release(err))
	}
	return next()
}

// release closes the file, and makes later calls on w fail with the given error.
func (w *tableWriter) release(cause error) error {
	w.buf.Reset(nil)
	tableBuffers.Put(w.buf)
	w.buf, w.err = nil, cause
	return w.File.Close()
}
