package crashfs

import (
	"io/fs"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Pebble returns the file system with the interface that Pebble needs.
func (f *FS) Pebble() vfs.FS { return pebbleFS{f} }

type pebbleFS struct{ *FS }

// pebbleFile adds the methods that Pebble needs. None of them makes data durable.
type pebbleFile struct{ fsys.File }

type pebbleInfo struct{ fs.FileInfo }

func (pebbleInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }

func (p pebbleFS) Create(name string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	return adapt(p.FS.Create(name))
}

func (p pebbleFS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return adapt(p.FS.OpenReadWrite(name))
}

func (p pebbleFS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	return adapt(p.FS.Open(name))
}

func (p pebbleFS) OpenDir(name string) (vfs.File, error) { return adapt(p.FS.OpenDir(name)) }

func (p pebbleFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := p.Rename(oldname, newname); err != nil {
		return nil, err
	}
	return p.OpenReadWrite(newname, c)
}

func (p pebbleFS) Stat(name string) (vfs.FileInfo, error) { return adaptInfo(p.FS.Stat(name)) }

func (p pebbleFS) GetDiskUsage(name string) (vfs.DiskUsage, error) {
	u, err := p.Usage(name)
	return vfs.DiskUsage{AvailBytes: u.Free, TotalBytes: u.Total, UsedBytes: u.Total - u.Free}, err
}

func (pebbleFS) PathBase(p string) string       { return path.Base(Slashed(p)) }
func (pebbleFS) PathJoin(elem ...string) string { return path.Join(elem...) }
func (pebbleFS) PathDir(p string) string        { return path.Dir(Slashed(p)) }
func (pebbleFS) Unwrap() vfs.FS                 { return nil }

func adapt(f fsys.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return pebbleFile{f}, nil
}

func adaptInfo(i fs.FileInfo, err error) (vfs.FileInfo, error) {
	if err != nil {
		return nil, err
	}
	return pebbleInfo{i}, nil
}

func (f pebbleFile) Stat() (vfs.FileInfo, error) { return adaptInfo(f.File.Stat()) }

func (pebbleFile) SyncTo(int64) (bool, error)     { return false, nil }
func (pebbleFile) Preallocate(int64, int64) error { return nil }
func (pebbleFile) Prefetch(int64, int64) error    { return nil }
func (pebbleFile) Fd() uintptr                    { return vfs.InvalidFd }
