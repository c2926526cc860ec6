package engine

import (
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The methods in this file read the database of a stopped store, which may be damaged. They don't change it.

// FindDatabase returns the path of the database in dir, which is the directory of a store or a snapshot. It
// returns "" if there is none.
func (e *Engine) FindDatabase(dir string) string {
	stopped := Engine{Options: e.Options, Dir: dir}
	names, _ := e.FS.List(dir)
	slices.Sort(names) // of two databases, the later one may be incomplete
	name, err := stopped.readCurrent()
	if err != nil || !slices.Contains(names, name) {
		i := slices.IndexFunc(names, func(name string) bool { return name == SnapshotDB || isDBName(name) })
		if i < 0 {
			return ""
		}
		name = names[i]
	}
	return stopped.Path(name)
}

// VerifyStopped checks the files of the closed database at path for damage, and returns its [State].
func (e *Engine) VerifyStopped(path string, pace func(n int) error) (*State, error) {
	m, err := e.ReadManifest(path)
	if err == nil {
		err = e.verifyFiles(path, m.files(), pace)
	}
	if err != nil {
		return nil, err
	}
	return e.snapshotState(path)
}

// CopyStopped creates a store in the empty directory dir. Its database is named [FirstDB], and is a copy of the
// database at path, or empty if path is "". Tables and blob files are hard-linked if possible.
func (e *Engine) CopyStopped(path, dir string) error {
	target := Engine{Options: e.Options, Dir: dir}
	db := target.Path(FirstDB)
	if err := e.FS.MkdirAll(db, 0o700); err != nil {
		return err
	}
	if err := target.writeCurrent(FirstDB); err != nil || path == "" {
		return err
	}
	names, err := e.FS.List(path)
	for _, name := range names {
		from, to := e.FS.PathJoin(path, name), e.FS.PathJoin(db, name)
		switch {
		case err != nil:
		case hasBlocks(name):
			err = vfs.LinkOrCopy(linkFS{e.FS}, from, to)
		case name != "LOCK":
			err = vfs.Copy(e.FS, from, to)
		}
	}
	if err != nil {
		return fmt.Errorf("copy database %s: %w", path, err)
	}
	return nil
}
