package engine

import (
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// OS is the file system of the operating system.
var OS vfs.FS = windowsFS{vfs.Default}

// windowsFS opens files for reading with package fsys. Unlike Pebble's files, these can be
// synced, and their hard links in old snapshots can be deleted while they are open. No test checks
// whether Pebble still needs this, because the tests don't run on Windows.
type windowsFS struct{ vfs.FS }

// Open implements vfs.FS. The options have no effect on Windows.
func (windowsFS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	f, err := fsys.OS.Open(name)
	if err != nil {
		return nil, err
	}
	return windowsFile{f}, nil
}

// windowsFile implements vfs.File.
type windowsFile struct{ fsys.File }

func (windowsFile) Fd() uintptr                  { return vfs.InvalidFd }
func (windowsFile) Prefetch(_, _ int64) error    { return nil }
func (windowsFile) Preallocate(_, _ int64) error { return nil }
func (f windowsFile) SyncTo(int64) (bool, error) { return true, f.Sync() }

func (f windowsFile) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	if err != nil {
		return nil, err
	}
	return windowsFileInfo{info}, nil
}

// windowsFileInfo implements vfs.FileInfo.
type windowsFileInfo struct{ fs.FileInfo }

func (windowsFileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
