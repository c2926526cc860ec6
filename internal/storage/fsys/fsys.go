// Package fsys is the file system interface for a member's log, identity and snapshots.
// [OS] implements it with the operating system. Tests use a file system in memory that
// can fail and lose power.
//
// After a write to a full disk has failed ([IsFull]), the stored data is intact, and writes
// succeed again when there is space. Writers can wait for that with a [Room]. If the process
// or the system ran out of memory or of file descriptors ([IsTemporary]), the disk works.
// Every other error means that the disk is broken, and that the last writes may be lost.
package fsys

import (
	"context"
	"io"
	"io/fs"
)

// FS is a file system. Its errors are those of package os: they name the operation and the
// path, and errors.Is finds [fs.ErrNotExist] and system error numbers in them. Methods may be
// called concurrently.
type FS interface {
	// Create creates an empty file for reading and writing, or truncates it.
	Create(name string) (File, error)
	// Open opens a file for reading.
	Open(name string) (File, error)
	// OpenReadWrite opens a file for reading and writing, and creates it if it is missing.
	OpenReadWrite(name string) (File, error)
	// OpenDir opens a directory, so that its entries can be made durable with Sync.
	OpenDir(name string) (File, error)

	// Remove removes a file or an empty directory.
	Remove(name string) error
	// RemoveAll removes a path and any children it contains. It returns nil if the path does not exist.
	RemoveAll(name string) error
	// Rename replaces newname atomically, even if the power fails.
	Rename(oldname, newname string) error
	// MkdirAll creates a directory and its missing parents.
	MkdirAll(name string, perm fs.FileMode) error
	// List returns the names in a directory, in any order.
	List(name string) ([]string, error)
	// Stat returns a file's attributes.
	Stat(name string) (fs.FileInfo, error)

	// Lock creates a file and locks it until the returned value is closed or the process
	// ends. The error is [ErrLocked] if it is locked already.
	Lock(name string) (io.Closer, error)
	// Usage returns the size and the free space of the disk that a path is on. It fails if the file system
	// reports no size.
	Usage(name string) (Usage, error)
}

// File is an open file or directory. ReadAt may be called concurrently.
type File interface {
	io.ReadWriteCloser
	io.ReaderAt
	io.WriterAt
	Stat() (fs.FileInfo, error)
	// Sync makes the content of the file durable, or the names in the directory.
	Sync() error
	// SyncData makes the content of the file durable, but maybe not its attributes.
	SyncData() error
}

// Usage is the space of a disk, in bytes and in inodes.
type Usage struct {
	Free  uint64 // available to this user
	Total uint64

	FreeInodes uint64 // number of files and directories that can still be created
	Inodes     uint64 // 0 if the file system has no such limit
}

type contextKey struct{}

// NewContext returns a context that carries fs. It exists because released functions such as kv.Import and
// muster.OpenRemains have no file system parameter. Use it only for a single operation on snapshot files or on a
// stopped node's data directory. Nodes, servers and backup targets are given their file system explicitly.
func NewContext(ctx context.Context, fs FS) context.Context {
	return context.WithValue(ctx, contextKey{}, fs)
}

// FromContext returns the file system that ctx carries, or [OS].
func FromContext(ctx context.Context) FS {
	if fs, ok := ctx.Value(contextKey{}).(FS); ok {
		return fs
	}
	return OS
}
