package servertest

import (
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// isManifest reports whether a file is Pebble's manifest or its marker. These files are exempt from a disk's
// capacity: Pebble may hold a mutex while it creates them, so a wait for space would stop virtual time.
func isManifest(name string) bool {
	base := path.Base(name)
	return strings.HasPrefix(base, "MANIFEST-") || strings.HasPrefix(base, "marker.manifest.")
}

// mounts is the file system of a process: the disk of its host, with the cluster's shared disk at SharedDir.
type mounts struct{ p *process }

var _ fsys.FS = mounts{}

// on returns the disk that has the named file. A process that has ended no longer reaches the shared disk.
func (m mounts) on(name string) *crashfs.FS {
	if strings.HasPrefix(name+"/", SharedDir+"/") && !m.p.ended() {
		return m.p.host.c.Shared
	}
	return m.p.disk
}

// Pebble returns the host's disk with the interface that Pebble needs.
func (m mounts) Pebble() vfs.FS { return m.p.disk.Pebble() }

func (m mounts) Open(name string) (fsys.File, error)    { return m.on(name).Open(name) }
func (m mounts) OpenDir(name string) (fsys.File, error) { return m.on(name).OpenDir(name) }
func (m mounts) Remove(name string) error               { return m.on(name).Remove(name) }
func (m mounts) RemoveAll(name string) error            { return m.on(name).RemoveAll(name) }
func (m mounts) List(name string) ([]string, error)     { return m.on(name).List(name) }
func (m mounts) Stat(name string) (fs.FileInfo, error)  { return m.on(name).Stat(name) }
func (m mounts) Lock(name string) (io.Closer, error)    { return m.on(name).Lock(name) }
func (m mounts) Usage(name string) (fsys.Usage, error)  { return m.on(name).Usage(name) }

func (m mounts) MkdirAll(name string, perm fs.FileMode) error { return m.on(name).MkdirAll(name, perm) }

func (m mounts) Rename(oldname, newname string) error {
	disk := m.on(oldname)
	if disk != m.on(newname) {
		return &fs.PathError{Op: "rename", Path: newname, Err: syscall.EXDEV}
	}
	return disk.Rename(oldname, newname)
}

func (m mounts) Create(name string) (fsys.File, error) {
	f, err := m.on(name).Create(name)
	return m.withDelay(name, f), err
}

func (m mounts) OpenReadWrite(name string) (fsys.File, error) {
	f, err := m.on(name).OpenReadWrite(name)
	return m.withDelay(name, f), err
}

// withDelay returns f, with slow syncs if it is a segment of the Raft log. f may be nil.
func (m mounts) withDelay(name string, f fsys.File) fsys.File {
	if f == nil || path.Base(path.Dir(name)) != "log" {
		return f
	}
	return segment{f, m.p}
}

// segment is a file whose SyncData takes the time of [Host.SetSyncDelay].
type segment struct {
	fsys.File
	p *process
}

func (s segment) SyncData() error {
	if half := time.Duration(s.p.host.syncDelay.Load()) / 2; half > 0 {
		s.p.sleep(half + rand.N(half))
	}
	return s.File.SyncData()
}

// Files returns the paths of all files below a directory, sorted.
func Files(disk *crashfs.FS, dir string) (files []string) {
	names, _ := disk.List(dir) // a missing directory has no files
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := disk.Stat(name); err == nil && info.IsDir() {
			files = append(files, Files(disk, name)...)
		} else if err == nil {
			files = append(files, name)
		}
	}
	return files
}
