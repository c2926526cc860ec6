package snapshot

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const tempPrefix = "muster-snapshot-"

// minFree is the free space that a file of unknown size must leave on its disk.
const minFree = 64 << 20

// fileWriter writes a large file without disturbing a member that runs on the same disk. It syncs after every
// [fsys.SyncBytes], because gigabytes of dirty pages could delay the syncs of the Raft log. If the file outgrows its
// expected size, fileWriter fails before the disk is full.
type fileWriter struct {
	fs       fsys.FS
	dir      string // the directory of the file
	file     fsys.File
	expected int64 // number of further bytes for which the free space has been checked
	unsynced int
}

// expect records the expected file size. It returns an error wrapping ENOSPC if the file would not fit on the disk.
func (w *fileWriter) expect(size int64) error {
	w.expected = size
	return fsys.CheckSpace(w.fs, w.dir, size)
}

// Write implements io.Writer.
func (w *fileWriter) Write(b []byte) (int, error) {
	n, err := w.file.Write(b)
	w.expected -= int64(n)
	if w.unsynced += n; err != nil || w.unsynced < fsys.SyncBytes {
		return n, err
	}
	w.unsynced, err = 0, w.file.Sync()
	if err == nil && w.expected < 0 {
		err = fsys.CheckSpace(w.fs, w.dir, minFree)
	}
	return n, err
}

// descriptors is the Linux directory through which a process can reopen its open files.
const descriptors = "/proc/self/fd"

// tempFile is a temporary file. On Linux it is unlinked at once, so that even a killed process
// doesn't leave a copy of the cluster's data behind.
type tempFile struct {
	fileWriter
	path     string // by which the file can be opened
	unlinked bool
}

// createTemp creates a temporary file in dir, if size bytes fit there.
func createTemp(fs fsys.FS, dir string, size int64) (*tempFile, error) {
	f, path, err := fsys.CreateTemp(fs, dir, tempPrefix)
	if err != nil {
		return nil, tempError(err)
	}
	t := &tempFile{fileWriter: fileWriter{fs: fs, dir: filepath.Dir(path), file: f}, path: path}
	if f, ok := f.(osFile); ok {
		if again := fmt.Sprint(descriptors, "/", f.Fd()); isFile(fs, again, f) && fs.Remove(path) == nil {
			t.path, t.unlinked = again, true
		}
	}
	if err := t.expect(size); err != nil {
		t.Close()
		return nil, tempError(err)
	}
	return t, nil
}

// Write implements io.Writer.
func (t *tempFile) Write(b []byte) (int, error) {
	n, err := t.fileWriter.Write(b)
	return n, tempError(err)
}

// Close closes and deletes the file. It ignores errors, because nothing depends on the file any more.
func (t *tempFile) Close() {
	_ = t.file.Close()
	if !t.unlinked {
		_ = t.fs.Remove(t.path)
	}
}

// tempError adds advice to an error from a temporary file. It returns nil if err is nil.
func tempError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write a temporary copy: %w; set TMPDIR to use another directory", err)
}

// TempDirFor returns where to put temporary files when restoring to dir, or "" for [os.TempDir]. Unless TMPDIR is set,
// it prefers dir's file system, because /tmp is often small, memory-backed, or read-only in containers.
func TempDirFor(fs fsys.FS, dir string) string {
	if _, err := fs.Stat(descriptors); err != nil || os.Getenv("TMPDIR") != "" {
		return "" // on this system, the temporary file would be visible in dir
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := fs.Stat(dir); err == nil && info.IsDir() {
			break
		}
	}
	return dir
}

// randomAccess is a file that can be read in any order.
type randomAccess interface {
	io.ReaderAt
	Stat() (os.FileInfo, error)
}

// osFile is an open file of the operating system.
type osFile interface {
	randomAccess
	io.Seeker
	Name() string
	Fd() uintptr
}

// reopenable returns r as a file if reopening it by name in fs would yield the same bytes, and nil otherwise.
func reopenable(fs fsys.FS, r io.Reader) osFile {
	f, ok := r.(osFile)
	if !ok {
		return nil
	}
	if at, err := f.Seek(0, io.SeekCurrent); err != nil || at != 0 || !isFile(fs, f.Name(), f) {
		return nil
	}
	return f
}

// isFile reports whether f is a regular file that has the given path.
func isFile(fs fsys.FS, path string, f osFile) bool {
	opened, openedErr := f.Stat()
	named, namedErr := fs.Stat(path)
	return cmp.Or(openedErr, namedErr) == nil && opened.Mode().IsRegular() && fsys.SameFile(opened, named)
}
