package engine

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// engineFS is the file system of one database. If the disk is full, its operations
// wait for space, because an error would stop the engine. Operations on files
// outside the database's directory, such as those of a checkpoint, return the
// error.
type engineFS struct {
	vfs.FS
	e   *Engine
	dir string
	d   *Database
}

// Unwrap implements vfs.FS.
func (fs engineFS) Unwrap() vfs.FS { return fs.FS }

// GetDiskUsage implements vfs.FS. It returns ErrUnsupported for all errors, because
// the engine would treat any other error as a problem with its data.
func (fs engineFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	var u vfs.DiskUsage
	err := repeat(func() (err error) {
		u, err = fs.FS.GetDiskUsage(path)
		return err
	})
	if err != nil {
		fs.e.Logger.Debug("kv: free space unknown", "dir", path, "err", err)
		return u, vfs.ErrUnsupported
	}
	return u, nil
}

// retry runs an operation on the named file. For database files, it retries as long as the disk is full.
// kv.Store.Interrupt and Close stop the retries, unless the file is Pebble's manifest.
func (fs engineFS) retry(name string, change func() error) error {
	if !strings.HasPrefix(name, fs.dir) {
		return change()
	}
	if base := fs.PathBase(name); strings.HasPrefix(base, manifestPrefix) || strings.HasPrefix(base, "marker.manifest.") {
		return fs.e.Room.RetryPastClose(change) // an error here would end the process; see Options.Fatal
	}
	return fs.e.Room.Retry(change)
}

// Create implements vfs.FS.
func (fs engineFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.syncBeforeMarker(name); err != nil {
		return nil, err
	}
	if b := fs.d.background.Load(); b != nil && strings.HasPrefix(name, b.dir) {
		if err := b.beforeCreate(); err != nil {
			return nil, err
		}
	}
	flush, rewrite := c == "pebble-memtable-flush", c == "pebble-blob-file-rewrite"
	compaction := c == "pebble-compaction" || rewrite
	if flush {
		fs.d.delayFlush()
	}
	if flush || compaction {
		fs.e.waitToCreate(flush)
	}
	if err := fs.e.Failure(); compaction && err != nil {
		return nil, err
	}
	f := &engineFile{fs: fs, name: name, failWhenFull: compaction}
	if compaction && fs.PathBase(fs.dir) != SnapshotDB { // a restore need not leave room for a log
		f.unchecked = new(0)
	}
	if err := f.leaveRoom(1); err != nil { // check now, because a small blob file can't fail later; see blobWriter
		return nil, err
	}
	if rewrite {
		if err := fs.e.loadRewriteInput(fs.d); err != nil {
			return nil, err
		}
	}
	err := f.retry(func() (err error) {
		f.File, err = fs.FS.Create(name, c)
		return err
	})
	var w vfs.File
	switch {
	case err != nil:
		return nil, err
	case flush:
		w = newTableWriter(f, fs.d.paceFlush)
	case compaction:
		w = newTableWriter(f, fs.d.paceMerge)
	default:
		return f, nil
	}
	if !isBlobFile(name) {
		return w, nil
	}
	blob := &blobWriter{File: w, file: f}
	if rewrite {
		fs.d.blobs.rewrite.output.Store(blob)
	}
	return blob, nil
}

// Remove implements vfs.FS. It ignores errors after a blobWriter has stopped the store; see blobWriter.remove.
func (fs engineFS) Remove(name string) error {
	if err := fs.syncBeforeMarker(name); err != nil {
		return err
	}
	if err := fs.FS.Remove(name); fs.d.blobs.hidden.Load() == nil {
		return err
	}
	return nil
}

// syncBeforeMarker syncs the database's directory if name is one of its marker files.
//
// Pebble 2.1 creates a manifest, creates a marker file that names it, removes the old marker, and only then syncs the
// directory. A power loss may keep any subset of these changes, such as a marker without its manifest, or no marker.
// A checkpoint needs no such order, because it is discarded unless it was completed and synced.
func (fs engineFS) syncBeforeMarker(name string) error {
	if !strings.HasPrefix(name, fs.PathJoin(fs.dir, "marker.")) {
		return nil
	}
	return SyncDir(fs, fs.dir)
}

// OpenDir implements vfs.FS.
func (fs engineFS) OpenDir(name string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return engineFile{File: f, fs: fs, name: name}, nil
}

// Link implements vfs.FS.
func (fs engineFS) Link(from, to string) error {
	return fs.retry(to, func() error { return linkFS{fs.FS}.Link(from, to) })
}

// Rename implements vfs.FS.
func (fs engineFS) Rename(from, to string) error {
	return fs.retry(to, func() error { return fs.FS.Rename(from, to) })
}

// spaceCheckBytes is how much a compaction writes between two checks of the free space.
const spaceCheckBytes = 128 << 10

// errNoRoomToCompact aborts a Pebble compaction that would fill the disk. The disk still has room for other writes, so
// this error never stops the store, not even during Open.
var errNoRoomToCompact = fmt.Errorf("%w for a compaction", syscall.ENOSPC)

// leaveRoom returns an error if n more bytes of compaction output would nearly fill the disk. The remaining space is
// needed for the log and for flushes, and the compaction might not fit in it anyway.
func (f engineFile) leaveRoom(n int) error {
	if f.unchecked == nil || !f.failWhenFull {
		return nil
	}
	if *f.unchecked -= n; *f.unchecked >= 0 {
		return nil
	}
	*f.unchecked = spaceCheckBytes
	u, err := f.fs.FS.GetDiskUsage(f.fs.dir)
	if err == nil && u.TotalBytes > 0 && u.AvailBytes < uint64(n)+min(u.TotalBytes/16, 16<<20) {
		return fmt.Errorf("write %s: %w", f.name, errNoRoomToCompact)
	}
	return nil
}

// engineFile is a file whose writes wait while the disk is full, and whose failed
// syncs stop the store.
type engineFile struct {
	vfs.File
	fs           engineFS
	name         string
	failWhenFull bool // don't wait on a full disk; set for the output of compactions, whose removal frees space for the log and for flushes
	unchecked    *int // bytes that a compaction may write before leaveRoom checks again; nil for other files
}

func (f engineFile) retry(change func() error) error {
	if f.failWhenFull {
		return change()
	}
	return f.fs.retry(f.name, change)
}

// Write implements vfs.File.
func (f engineFile) Write(b []byte) (n int, err error) {
	if err := f.leaveRoom(len(b)); err != nil {
		return 0, err
	}
	err = f.retry(func() error {
		m, err := f.File.Write(b[n:])
		n += m
		return err
	})
	return n, err
}

// WriteAt implements vfs.File.
func (f engineFile) WriteAt(b []byte, off int64) (n int, err error) {
	err = f.retry(func() error {
		n, err = f.File.WriteAt(b, off)
		return err
	})
	return n, err
}

// Sync implements vfs.File.
func (f engineFile) Sync() error {
	if err := f.fs.d.blobs.hidden.Load(); err != nil && f.name == f.fs.dir {
		return *err // see blobWriter
	}
	return f.sync(f.File.Sync)
}

// SyncData implements vfs.File. It retries after EINTR, which is safe because disk
// failures have other error numbers.
func (f engineFile) SyncData() error { return f.sync(func() error { return repeat(f.File.SyncData) }) }

// SyncTo implements vfs.File. It ignores the error "not supported", because the call only starts writeback early, and
// Sync follows. Any other error may report a lost write, which Linux wouldn't report again to Sync.
func (f engineFile) SyncTo(length int64) (full bool, err error) {
	err = f.sync(func() error {
		return repeat(func() error {
			if full, err = f.File.SyncTo(length); errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EPERM) {
				return nil
			}
			return err
		})
	})
	return full, err
}

// Preallocate implements vfs.File.
func (f engineFile) Preallocate(offset, length int64) error {
	return repeat(func() error { return f.File.Preallocate(offset, length) })
}

// maxRepeats limits how many times a system call is retried after EINTR, in case it never succeeds.
const maxRepeats = 1000

// repeat retries a system call while it fails with EINTR. Package os does this by itself,
// but package vfs bypasses os for some calls.
func repeat(call func() error) (err error) {
	for range maxRepeats {
		if err = call(); !errors.Is(err, syscall.EINTR) {
			break
		}
	}
	return err
}

// sync calls do, unless f is a part of the snapshot that [Engine.Checkpoint] is writing.
func (f engineFile) sync(do func() error) error {
	inDatabase := strings.HasPrefix(f.name, f.fs.dir)
	if dir := f.fs.d.checkpointDir.Load(); dir != nil && !inDatabase &&
		(f.name == *dir || strings.HasPrefix(f.name, f.fs.PathJoin(*dir, SnapshotDB))) {
		return nil
	}
	err := do()
	if err != nil && inDatabase {
		f.fs.e.Fail(fmt.Errorf("sync %s: %w", f.name, err))
	}
	return err
}
