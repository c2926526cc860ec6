package engine

import (
	"cmp"
	"io"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// openPebble opens a database that keeps about the given number of tables open. Pebble's own option for
// that, MaxOpenFiles, can't go below 64.
func openPebble(dir string, o *pebble.Options, tables int) (*pebble.DB, error) {
	const minShardTables = 16
	o.FileCache = pebble.NewFileCache(max(min(runtime.GOMAXPROCS(0), tables/minShardTables), 1), tables)
	defer o.FileCache.Unref() // the database has its own reference
	return pebble.Open(dir, o)
}

// openReadOnly checks the metadata of the database in dir, and opens it without changing the directory.
func (e *Engine) openReadOnly(dir string) (*pebble.DB, error) {
	m, err := e.ReadManifest(dir)
	if err = cmp.Or(err, e.checkBlobSizes(dir, m)); err != nil {
		return nil, err
	}
	return openPebble(dir, e.readOnlyOptions(), descriptors.Process.CopyTables())
}

// openTables returns how many tables the database with the given name may keep open.
func openTables(name string) int {
	if name == SnapshotDB {
		return descriptors.Process.CopyTables()
	}
	return descriptors.Process.Tables()
}

// patientFS is a file system that waits, rather than fails, if the process is out of file descriptors; see
// [descriptors.Retry]. Failing would be fatal: Pebble ends the process if it can't create its manifest, and the store
// stops if it can't read a table.
type patientFS struct{ vfs.FS }

// Unwrap implements vfs.FS.
func (fs patientFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs patientFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return descriptors.Open(func() (vfs.File, error) { return fs.FS.Create(name, c) })
}

// Open implements vfs.FS.
func (fs patientFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return descriptors.Open(func() (vfs.File, error) { return fs.FS.Open(name, opts...) })
}

// OpenReadWrite implements vfs.FS.
func (fs patientFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return descriptors.Open(func() (vfs.File, error) { return fs.FS.OpenReadWrite(name, c, opts...) })
}

// OpenDir implements vfs.FS.
func (fs patientFS) OpenDir(name string) (vfs.File, error) {
	return descriptors.Open(func() (vfs.File, error) { return fs.FS.OpenDir(name) })
}

// Lock implements vfs.FS.
func (fs patientFS) Lock(name string) (io.Closer, error) {
	return descriptors.Open(func() (io.Closer, error) { return fs.FS.Lock(name) })
}

// List implements vfs.FS.
func (fs patientFS) List(dir string) ([]string, error) {
	return descriptors.Open(func() ([]string, error) { return fs.FS.List(dir) })
}

// RemoveAll implements vfs.FS.
func (patientFS) RemoveAll(name string) error { return fsys.OS.RemoveAll(name) }
