package audit

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Stdout is the file name that stands for standard output.
const Stdout = "-"

var newline = []byte{'\n'}

// Check returns an error if audit records can't be appended to the named file. It creates a missing file.
func Check(disk fsys.FS, name string) error {
	if name == "" || name == Stdout {
		return nil
	}
	if info, err := disk.Stat(name); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
		return nil // the pipe may have no reader yet, and closing it would give a reader EOF
	}
	f, err := openForAppend(disk, name)
	if err != nil {
		return err
	}
	return f.Close()
}

// output is a file that is open for appending.
type output interface {
	io.WriteCloser
	Stat() (fs.FileInfo, error)
}

// openForAppend opens or creates a file. It does not wait for the reader of a named pipe.
func openForAppend(disk fsys.FS, name string) (output, error) {
	if disk == fsys.OS { // only the operating system has pipes, and appends atomically beside other writers
		return os.OpenFile(name, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o600)
	}
	f, err := disk.OpenReadWrite(name)
	return appender{f}, err
}

// appender writes at the end of a file that has no other writer.
type appender struct{ fsys.File }

// Write implements io.Writer.
func (a appender) Write(b []byte) (int, error) {
	info, err := a.Stat()
	if err != nil {
		return 0, err
	}
	return a.WriteAt(b, info.Size())
}

// file appends lines to a named file, and reopens it when the name refers to a different file. So log rotation can
// rename, remove or truncate the file without signalling this process.
type file struct {
	disk    fsys.FS
	name    string // empty for standard output
	f       output // nil: not open
	info    fs.FileInfo
	midLine bool // the file ends with a part of a line
}

func newFile(disk fsys.FS, name string) *file {
	if name == Stdout {
		return &file{f: os.Stdout}
	}
	if abs, err := filepath.Abs(name); err == nil {
		name = abs
	}
	return &file{disk: disk, name: name}
}

// Write appends whole lines. If it fails in the middle of a line, it removes the partial line or, failing that, begins
// the next write with a line break. If lines is empty, Write only opens the file.
func (w *file) Write(lines []byte) (int, error) {
	if err := w.open(); err != nil || len(lines) == 0 {
		return 0, err
	}
	if w.midLine {
		if _, err := w.f.Write(newline); err != nil {
			return 0, err
		}
	}
	n, err := w.f.Write(lines)
	whole := bytes.LastIndexByte(lines[:n], '\n') + 1
	w.midLine = whole < n && !w.removeLast(n-whole)
	return whole, err
}

// open opens the audit file, or reopens it if its path no longer refers to the file that is open.
func (w *file) open() error {
	if w.name == "" {
		return nil
	}
	if now, err := w.disk.Stat(w.name); err == nil && w.f != nil && fsys.SameFile(now, w.info) {
		if now.Mode().IsRegular() && now.Size() == 0 {
			w.midLine = false
		}
		return nil
	}
	_ = w.Close() // the errors of its writes were counted
	f, err := openForAppend(w.disk, w.name)
	if err != nil {
		return err
	}
	if w.info, err = f.Stat(); err != nil {
		return errors.Join(err, f.Close())
	}
	w.f, w.midLine = f, w.endsMidLine()
	return nil
}

// endsMidLine reports whether the file that was just opened ends with a part of a line, as after a crash.
func (w *file) endsMidLine() bool {
	if !w.info.Mode().IsRegular() || w.info.Size() == 0 {
		return false
	}
	f, err := w.disk.Open(w.name)
	if err != nil {
		return false
	}
	defer f.Close()
	var last [1]byte
	_, err = f.ReadAt(last[:], w.info.Size()-1)
	return err == nil && last[0] != '\n'
}

// removeLast removes the n bytes that were written last, and reports whether it did. It leaves the
// file alone if another writer has changed it since.
func (w *file) removeLast(n int) bool {
	if w.name == "" {
		return false // standard output may not be open for appending, so the next write would leave a hole
	}
	f, ok := w.f.(*os.File)
	if !ok {
		return false
	}
	end, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return false
	}
	now, err := f.Stat()
	return err == nil && now.Size() == end && f.Truncate(end-int64(n)) == nil
}

// Close closes the file, unless it is standard output.
func (w *file) Close() error {
	if w.name == "" || w.f == nil {
		return nil
	}
	f := w.f
	w.f = nil
	return f.Close()
}
