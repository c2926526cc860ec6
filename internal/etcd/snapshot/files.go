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

// syncBytes is how much a fileWriter writes between two syncs.
const syncBytes = 32 << 20

// fileWriter writes a large file beside a running member. It syncs after every [syncBytes], because
// gigabytes of unwritten pages could delay the syncs of a Raft log on the same disk. Once the file
// exceeds its expected size, fileWriter fails before the disk is full.
type fileWriter struct {
	file     *os.File
	expected int64 // number of further bytes for which the free space has been checked
	unsynced int
}

// expect returns an error that wraps ENOSPC unless size bytes fit on the disk.
func (w *fileWriter) expect(size int64) error {
	w.expected = size
	return fsys.CheckSpace(filepath.Dir(w.file.Name()), size)
}

// Write implements io.Writer.
func (w *fileWriter) Write(b []byte) (int, error) {
	n, err := w.file.Write(b)
	w.expected -= int64(n)
	if w.unsynced += n; err != nil || w.unsynced < syncBytes {
		return n, err
	}
	w.unsynced, err = 0, w.file.Sync()
	if err == nil && w.expected < 0 {
		err = fsys.CheckSpace(filepath.Dir(w.file.Name()), 2*syncBytes)
	}
	return n, err
}

// descriptors is the directory through which Linux lets a process open its files again.
const descriptors = "/proc/self/fd"

// tempFile is a temporary file. On Linux it is unlinked at once, so that even a killed process
// doesn't leave a copy of the cluster's data behind.
type tempFile struct {
	fileWriter
	path string // by which the file can be opened
}

// createTemp creates a temporary file in dir, if size bytes fit there.
func createTemp(dir string, size int64) (*tempFile, error) {
	f, err := os.CreateTemp(dir, tempPrefix)
	if err != nil {
		return nil, tempError(err)
	}
	t := &tempFile{fileWriter{file: f}, f.Name()}
	if again := fmt.Sprint(descriptors, "/", f.Fd()); isFile(again, f) && os.Remove(f.Name()) == nil {
		t.path = again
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
	if t.path == t.file.Name() {
		_ = os.Remove(t.path)
	}
}

// tempError adds advice to the error of a temporary file, unless that is nil.
func tempError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write a temporary copy: %w; set TMPDIR to use another directory", err)
}

// tempDirFor returns the directory for the temporary files of a restore to dir. Unless the user has set
// TMPDIR, it is on the disk of dir: /tmp is often small or in memory, and read-only in containers.
func tempDirFor(dir string) string {
	if _, err := os.Stat(descriptors); err != nil || os.Getenv("TMPDIR") != "" {
		return os.TempDir() // on this system, the temporary file would be visible in dir
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.IsDir() {
			break
		}
	}
	return dir
}

// reopenable returns r if it is a file, and opening it by its name gives the same bytes as reading r.
// Otherwise it returns nil.
func reopenable(r io.Reader) *os.File {
	f, ok := r.(*os.File)
	if !ok {
		return nil
	}
	if at, err := f.Seek(0, io.SeekCurrent); err != nil || at != 0 || !isFile(f.Name(), f) {
		return nil
	}
	return f
}

// isFile reports whether f is a regular file that has the given path.
func isFile(path string, f *os.File) bool {
	opened, openedErr := f.Stat()
	named, namedErr := os.Stat(path)
	return cmp.Or(openedErr, namedErr) == nil && opened.Mode().IsRegular() && os.SameFile(opened, named)
}
