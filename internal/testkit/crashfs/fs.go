package crashfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// FS is a file system in memory; [New] creates one. Paths are separated by "/", and
// relative paths start at the root.
type FS struct {
	hookMu sync.Mutex
	hook   func(Op) error
	ops    int

	mu    sync.Mutex
	root  *node
	clock int64 // modification time of the last change, in nanoseconds
	timed bool  // see NewTimed
	next  int64 // of change.id
	locks map[*node]bool
	files map[*file]bool // those that are open

	capacity Capacity
}

var _ fsys.FS = (*FS)(nil)

// New returns an empty file system. Its modification times come from a counter, so that simulations are repeatable.
func New() *FS {
	return &FS{root: &node{dir: true, mode: 0o755}, locks: map[*node]bool{}, files: map[*file]bool{}}
}

// NewTimed returns an empty file system whose modification times follow [time.Now], for code that uses the age of a
// file.
func NewTimed() *FS {
	f := New()
	f.timed = true
	return f
}

// tick sets the modification time for the next change. No two changes get the same time.
func (f *FS) tick() {
	f.clock++
	if f.timed {
		f.clock = max(f.clock, time.Now().UnixNano())
	}
}

func pathError(op, name string, err error) error { return &os.PathError{Op: op, Path: name, Err: err} }

func split(name string) []string {
	name = path.Clean("/" + Slashed(name))
	if name == "/" {
		return nil
	}
	return strings.Split(name[1:], "/")
}

// Slashed returns name without the drive and the backslashes that package filepath adds on Windows.
func Slashed(name string) string { return filepath.ToSlash(name[len(filepath.VolumeName(name)):]) }

// walk returns the file or directory at a path.
func (f *FS) walk(op, name string) (*node, error) {
	n := f.root
	for _, part := range split(name) {
		if !n.dir {
			return nil, pathError(op, name, syscall.ENOTDIR)
		}
		if n = lookup(n.names, part); n == nil {
			return nil, pathError(op, name, fs.ErrNotExist)
		}
	}
	return n, nil
}

// parent returns the directory that contains the path, and the last part of the
// path.
func (f *FS) parent(op, name string) (*node, string, error) {
	parts := split(name)
	if len(parts) == 0 {
		return nil, "", pathError(op, name, fs.ErrInvalid)
	}
	dir, err := f.walk(op, path.Dir(path.Clean("/"+Slashed(name))))
	if err != nil {
		return nil, "", pathError(op, name, errors.Unwrap(err))
	}
	if !dir.dir {
		return nil, "", pathError(op, name, syscall.ENOTDIR)
	}
	return dir, parts[len(parts)-1], nil
}

// change runs the hook for op and, if that succeeds, runs the callback with f.mu held.
func (f *FS) change(op Op, do func() error) error {
	if err := f.before(op); err != nil {
		return pathError(op.Kind.String(), op.Name, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tick()
	return do()
}

func (f *FS) id() int64 { f.next++; return f.next }

// rebind returns a directory change that makes name refer to the file or directory n.
func (f *FS) rebind(name string, n *node) change {
	return change{id: f.id(), set: []dirent{{name, n}}}
}

// create makes an empty file, which replaces any existing file of that name.
func (f *FS) create(op, name string) (*node, error) {
	dir, base, err := f.parent(op, name)
	if err != nil {
		return nil, err
	}
	switch old := lookup(dir.names, base); {
	case old != nil && old.dir:
		return nil, pathError(op, name, syscall.EISDIR)
	case old == nil && !f.hasInode(name):
		return nil, pathError(op, name, syscall.ENOSPC)
	}
	n := &node{mode: 0o644, mod: f.clock}
	dir.apply(f.rebind(base, n))
	return n, nil
}

// Create implements fsys.FS.
func (f *FS) Create(name string) (fsys.File, error) {
	var file *file
	err := f.change(Op{Kind: Create, Name: name}, func() error {
		n, err := f.create("create", name)
		if err == nil {
			file = f.open(name, n, true)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return file, nil
}

// OpenReadWrite implements fsys.FS.
func (f *FS) OpenReadWrite(name string) (fsys.File, error) {
	f.mu.Lock()
	n, err := f.walk("open", name)
	f.mu.Unlock()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return f.Create(name)
	case err != nil:
		return nil, err
	case n.dir:
		return nil, pathError("open", name, syscall.EISDIR)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.open(name, n, true), nil
}

// Open implements fsys.FS.
func (f *FS) Open(name string) (fsys.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.walk("open", name)
	if err != nil {
		return nil, err
	}
	return f.open(name, n, false), nil
}

// OpenDir implements fsys.FS.
func (f *FS) OpenDir(name string) (fsys.File, error) { return f.Open(name) }

func (f *FS) open(name string, n *node, writable bool) *file {
	opened := &file{fs: f, name: name, node: n, writable: writable}
	f.files[opened] = true
	return opened
}

// Link gives a file another name.
func (f *FS) Link(oldname, newname string) error {
	return f.change(Op{Kind: Link, Name: newname}, func() error {
		n, err := f.walk("link", oldname)
		if err != nil {
			return err
		}
		dir, base, err := f.parent("link", newname)
		if err != nil {
			return err
		}
		if n.dir {
			return pathError("link", oldname, syscall.EPERM)
		}
		if lookup(dir.names, base) != nil {
			return pathError("link", newname, fs.ErrExist)
		}
		dir.apply(f.rebind(base, n))
		return nil
	})
}

// Remove implements fsys.FS.
func (f *FS) Remove(name string) error {
	return f.change(Op{Kind: Remove, Name: name}, func() error {
		dir, base, err := f.parent("remove", name)
		if err != nil {
			return err
		}
		n := lookup(dir.names, base)
		switch {
		case n == nil:
			return pathError("remove", name, fs.ErrNotExist)
		case len(n.names) > 0:
			return pathError("remove", name, syscall.ENOTEMPTY)
		}
		dir.apply(f.rebind(base, nil))
		return nil
	})
}

// RemoveAll implements fsys.FS. It removes the names one by one, the deepest first.
// Each removal is an operation, so that a crash can come between any two.
func (f *FS) RemoveAll(name string) error {
	children, err := f.List(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil && !errors.Is(err, syscall.ENOTDIR):
		return err
	}
	for _, child := range children {
		if err := f.RemoveAll(path.Join(name, child)); err != nil {
			return err
		}
	}
	return f.Remove(name)
}

// Rename implements fsys.FS.
func (f *FS) Rename(oldname, newname string) error {
	return f.change(Op{Kind: Rename, Name: newname, Old: oldname}, func() error { return f.rename(oldname, newname) })
}

func (f *FS) rename(oldname, newname string) error {
	from, oldbase, err := f.parent("rename", oldname)
	if err != nil {
		return err
	}
	to, newbase, err := f.parent("rename", newname)
	if err != nil {
		return err
	}
	n, there := lookup(from.names, oldbase), lookup(to.names, newbase)
	switch {
	case n == nil:
		return pathError("rename", oldname, fs.ErrNotExist)
	case n == there:
		return nil
	case there != nil && there.dir != n.dir:
		return pathError("rename", newname, fs.ErrExist)
	case there != nil && len(there.names) > 0:
		return pathError("rename", newname, syscall.ENOTEMPTY)
	}
	id := f.id()
	gone, come := dirent{oldbase, nil}, dirent{newbase, n}
	if from == to {
		from.apply(change{id: id, set: []dirent{gone, come}})
		return nil
	}
	from.apply(change{id: id, set: []dirent{gone}, other: to})
	to.apply(change{id: id, set: []dirent{come}, other: from})
	return nil
}

// MkdirAll implements fsys.FS. Each new directory is a separate operation, which can fail or precede a crash.
func (f *FS) MkdirAll(name string, perm os.FileMode) error {
	at := "/"
	for _, part := range split(name) {
		at = path.Join(at, part)
		f.mu.Lock()
		n, err := f.walk("mkdir", at)
		f.mu.Unlock()
		if err == nil && n.dir {
			continue
		}
		if err == nil {
			return pathError("mkdir", at, syscall.ENOTDIR)
		}
		if err := f.change(Op{Kind: Mkdir, Name: at}, func() error { return f.mkdir(at, perm) }); err != nil {
			return err
		}
	}
	return nil
}

func (f *FS) mkdir(name string, perm os.FileMode) error {
	dir, base, err := f.parent("mkdir", name)
	if err != nil || lookup(dir.names, base) != nil {
		return err
	}
	if !f.hasInode(name) {
		return pathError("mkdir", name, syscall.ENOSPC)
	}
	dir.apply(f.rebind(base, &node{dir: true, mode: perm, mod: f.clock}))
	return nil
}

// Lock implements fsys.FS.
func (f *FS) Lock(name string) (io.Closer, error) {
	l := &lock{fs: f}
	err := f.change(Op{Kind: Lock, Name: name}, func() error {
		n, err := f.walk("lock", name)
		if errors.Is(err, fs.ErrNotExist) {
			n, err = f.create("lock", name)
		}
		if err != nil {
			return err
		}
		if f.locks[n] {
			return fsys.ErrLocked
		}
		f.locks[n] = true
		l.node = n
		return nil
	})
	if err != nil {
		return nil, err
	}
	return l, nil
}

type lock struct {
	fs   *FS
	node *node
}

func (l *lock) Close() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	delete(l.fs.locks, l.node)
	return nil
}

// List implements fsys.FS. The names are sorted.
func (f *FS) List(name string) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.walk("list", name)
	if err != nil {
		return nil, err
	}
	if !n.dir {
		return nil, pathError("list", name, syscall.ENOTDIR)
	}
	names := make([]string, len(n.names))
	for i, d := range n.names {
		names[i] = d.name
	}
	return names, nil
}

// Stat implements fsys.FS.
func (f *FS) Stat(name string) (fs.FileInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.walk("stat", name)
	if err != nil {
		return nil, err
	}
	return newInfo(path.Base(path.Clean("/"+Slashed(name))), n), nil
}
