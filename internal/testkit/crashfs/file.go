package crashfs

import (
	"errors"
	"io"
	"io/fs"
	"path"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// file is an open file or directory. Read and Write share a position, so they must
// not be called concurrently.
type file struct {
	fs       *FS
	name     string
	node     *node
	writable bool
	pos      int64
	closed   bool // guarded by fs.mu
}

var _ fsys.File = (*file)(nil)

func (f *file) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed {
		return pathError("close", f.name, fs.ErrClosed)
	}
	f.closed = true
	delete(f.fs.files, f)
	return nil
}

// Read implements io.Reader.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.pos)
	f.pos += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// ReadAt implements io.ReaderAt.
func (f *file) ReadAt(p []byte, off int64) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	switch {
	case f.closed:
		return 0, pathError("read", f.name, fs.ErrClosed)
	case f.node.dir:
		return 0, pathError("read", f.name, syscall.EISDIR)
	case off < 0:
		return 0, pathError("read", f.name, fs.ErrInvalid)
	case off >= f.node.data.size:
		return 0, io.EOF
	}
	n := f.node.data.readAt(p, off)
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Write implements io.Writer.
func (f *file) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.pos)
	f.pos += int64(n)
	return n, err
}

// WriteAt implements io.WriterAt. If the hook returns a [ShortWrite], a part of the
// bytes is written.
func (f *file) WriteAt(p []byte, off int64) (int, error) {
	fault := f.fs.before(Op{Kind: Write, Name: f.name, Offset: off, Len: len(p)})
	n := len(p)
	if fault != nil {
		n = 0
		if short, ok := errors.AsType[*ShortWrite](fault); ok {
			n = min(max(short.N, 0), len(p))
		}
		fault = pathError("write", f.name, fault)
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	switch {
	case f.closed:
		return 0, pathError("write", f.name, fs.ErrClosed)
	case !f.writable:
		return 0, pathError("write", f.name, syscall.EBADF)
	case off < 0:
		return 0, pathError("write", f.name, fs.ErrInvalid)
	}
	if fits := f.fits(n, off); fits < n {
		n, fault = fits, pathError("write", f.name, syscall.ENOSPC)
	}
	f.fs.tick()
	f.node.mod = f.fs.clock
	if n > 0 {
		f.node.writeAt(p[:n], off)
	}
	return n, fault
}

func (f *file) Sync() error     { return f.sync(Sync) }
func (f *file) SyncData() error { return f.sync(SyncData) }

func (f *file) sync(kind Kind) error {
	fault := f.fs.before(Op{Kind: kind, Name: f.name})
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed {
		return pathError("sync", f.name, fs.ErrClosed)
	}
	if fault != nil {
		f.node.lose()
		return pathError("sync", f.name, fault)
	}
	f.node.sync()
	return nil
}

func (f *file) Stat() (fs.FileInfo, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed {
		return nil, pathError("stat", f.name, fs.ErrClosed)
	}
	return newInfo(path.Base(f.name), f.node), nil
}

// info holds the attributes of a file or directory at the time of a call of Stat.
type info struct {
	name string
	size int64
	mode fs.FileMode
	mod  int64
	node *node // identifies the file; see [fsys.SameFile]
}

func newInfo(name string, n *node) info {
	i := info{name: name, size: n.data.size, mode: n.mode, mod: n.mod, node: n}
	if n.dir {
		i.mode |= fs.ModeDir
	}
	return i
}

func (i info) Name() string       { return i.name }
func (i info) Size() int64        { return i.size }
func (i info) Mode() fs.FileMode  { return i.mode }
func (i info) ModTime() time.Time { return time.Unix(0, i.mod).UTC() }
func (i info) IsDir() bool        { return i.mode.IsDir() }
func (i info) Sys() any           { return i.node }
