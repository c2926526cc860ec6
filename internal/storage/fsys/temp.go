package fsys

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

const tempPrefix = "muster-snapshot-"

// minFree is the free space that a file of unknown size must leave on its disk.
const minFree = 64 << 20

// LargeWriter writes a large file without disturbing a member that runs on the same disk. It syncs after every
// [SyncBytes], because gigabytes of dirty pages could delay the syncs of the Raft log. If the file outgrows its
// expected size, LargeWriter fails before the disk is full.
type LargeWriter struct {
	FS   FS
	Dir  string // the directory of the file
	File File

	expected int64 // number of further bytes for which the free space has been checked
	unsynced int
}

// Expect records the expected file size. It returns an error wrapping ENOSPC if the file would not fit on the disk.
func (w *LargeWriter) Expect(size int64) error {
	w.expected = size
	return CheckSpace(w.FS, w.Dir, size)
}

// Write implements io.Writer.
func (w *LargeWriter) Write(b []byte) (int, error) {
	n, err := w.File.Write(b)
	w.expected -= int64(n)
	if w.unsynced += n; err != nil || w.unsynced < SyncBytes {
		return n, err
	}
	w.unsynced, err = 0, w.File.Sync()
	if err == nil && w.expected < 0 {
		err = CheckSpace(w.FS, w.Dir, minFree)
	}
	return n, err
}

// procFD is the Linux directory through which a process can reopen its open files.
const procFD = "/proc/self/fd"

// TempFile is a temporary file. On Linux it is unlinked at once, so that even a killed process
// doesn't leave a copy of the cluster's data behind.
type TempFile struct {
	LargeWriter
	Path     string // by which the file can be opened
	unlinked bool
}

// NewTempFile creates a temporary file in dir, if size bytes fit there.
func NewTempFile(fs FS, dir string, size int64) (*TempFile, error) {
	return newTempFile(fs, dir, size, true)
}

func newTempFile(fs FS, dir string, size int64, unlink bool) (*TempFile, error) {
	f, path, err := CreateTemp(fs, dir, tempPrefix)
	if err != nil {
		return nil, tempError(err)
	}
	t := &TempFile{LargeWriter: LargeWriter{FS: fs, Dir: filepath.Dir(path), File: f}, Path: path}
	if f, ok := f.(OSFile); ok && unlink {
		if again := fmt.Sprint(procFD, "/", f.Fd()); isFile(fs, again, f) && fs.Remove(path) == nil {
			t.Path, t.unlinked = again, true
			if _, err := ReadFile(fs, again); err != nil { // a VM's shared folder can't reopen a deleted file
				t.Close()
				return newTempFile(fs, dir, size, false)
			}
		}
	}
	if err := t.Expect(size); err != nil {
		t.Close()
		return nil, tempError(err)
	}
	return t, nil
}

// Write implements io.Writer.
func (t *TempFile) Write(b []byte) (int, error) {
	n, err := t.LargeWriter.Write(b)
	return n, tempError(err)
}

// Close closes and deletes the file. It ignores errors, because nothing depends on the file any more.
func (t *TempFile) Close() {
	_ = t.File.Close()
	if !t.unlinked {
		_ = t.FS.Remove(t.Path)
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
func TempDirFor(fs FS, dir string) string {
	if _, err := fs.Stat(procFD); err != nil || os.Getenv("TMPDIR") != "" {
		return "" // on this system, the temporary file would be visible in dir
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := fs.Stat(dir); err == nil && info.IsDir() {
			break
		}
	}
	return dir
}

// RandomAccess is a file that can be read in any order.
type RandomAccess interface {
	io.ReaderAt
	Stat() (os.FileInfo, error)
}

// OSFile is an open file of the operating system.
type OSFile interface {
	RandomAccess
	io.Seeker
	Name() string
	Fd() uintptr
}

// Reopenable returns r as a file if reopening it by name in fs would yield the same bytes, and nil otherwise.
func Reopenable(fs FS, r io.Reader) OSFile {
	f, ok := r.(OSFile)
	if !ok {
		return nil
	}
	if at, err := f.Seek(0, io.SeekCurrent); err != nil || at != 0 || !isFile(fs, f.Name(), f) {
		return nil
	}
	return f
}

// isFile reports whether f is a regular file that has the given path.
func isFile(fs FS, path string, f OSFile) bool {
	opened, openedErr := f.Stat()
	named, namedErr := fs.Stat(path)
	return cmp.Or(openedErr, namedErr) == nil && opened.Mode().IsRegular() && SameFile(opened, named)
}
