package servertest

import (
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// alwaysFits reports whether a file is exempt from the simulated disk's size limit. The exemptions keep Pebble from
// hanging a synctest bubble. Pebble may create its MANIFEST and marker files while holding a mutex, so waiting for
// space would freeze virtual time. Its Open also leaks a goroutine if it can't create the OPTIONS file or the log.
func alwaysFits(name string) bool {
	base := path.Base(name)
	return strings.HasPrefix(base, "MANIFEST-") || strings.HasPrefix(base, "marker.") || strings.HasSuffix(base, ".dbtmp") ||
		strings.HasSuffix(base, ".log") && strings.Contains(name, "/machine/")
}

// mounts is the file system of a process: the disk of its host, with the cluster's shared disk at SharedDir.
type mounts struct{ p *process }

var _ fsys.FS = mounts{}

// on returns the file system that holds the named file. A process loses access to the shared disk when it exits.
func (m mounts) on(name string) fsys.FS {
	switch c, name := m.p.host.c, crashfs.Slashed(name)+"/"; {
	case strings.HasPrefix(name, SharedDir+"/") && !m.p.ended():
		return c.Shared
	case c.real && name != "//" && !strings.HasPrefix(name, virtualDir+"/"): // a node syncs the root directory too
		return fsys.OS
	}
	return m.p.disk
}

// SetSharedDelay sets how long it takes to create a file in [SharedDir]. It also applies to calls that are waiting.
func (c *Cluster) SetSharedDelay(d time.Duration) { c.sharedDelay.Store(int64(d)) }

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
	c := m.p.host.c
	for began := time.Now(); m.on(name) == c.Shared && time.Since(began) < time.Duration(c.sharedDelay.Load()); {
		time.Sleep(100 * time.Millisecond)
	}
	f, err := m.on(name).Create(name)
	return m.wrap(name, f), err
}

func (m mounts) OpenReadWrite(name string) (fsys.File, error) {
	f, err := m.on(name).OpenReadWrite(name)
	return m.wrap(name, f), err
}

// wrap wraps f to simulate slow syncs if it is a Raft log file, and otherwise returns it unchanged. f may be nil.
func (m mounts) wrap(name string, f fsys.File) fsys.File {
	if f == nil || path.Base(path.Dir(name)) != "log" {
		return f
	}
	return &segment{File: f, p: m.p}
}

// segment is a file of the Raft log. It implements [Host.SetSyncDelay], [Host.SetLogBandwidth] and [Host.OnLogSync].
type segment struct {
	fsys.File
	p       *process
	written []byte // since the last sync, if the host has OnLogSync
}

func (s *segment) WriteAt(b []byte, offset int64) (int, error) {
	if rate := s.p.host.logBytesPerSecond.Load(); rate > 0 {
		s.p.sleep(time.Duration(len(b)) * time.Second / time.Duration(rate))
	}
	n, err := s.File.WriteAt(b, offset)
	// Skip the zeros that preallocate a segment.
	if s.p.host.OnLogSync != nil && slices.ContainsFunc(b[:min(n, 64)], func(c byte) bool { return c != 0 }) {
		s.written = append(s.written, b[:n]...)
	}
	return n, err
}

func (s *segment) Sync() error { return s.synced(s.File.Sync()) }

func (s *segment) SyncData() error {
	if half := time.Duration(s.p.host.syncDelay.Load()) / 2; half > 0 {
		s.p.sleep(half + rand.N(half))
	}
	return s.synced(s.File.SyncData())
}

func (s *segment) synced(err error) error {
	if err == nil && len(s.written) > 0 && !s.p.ended() {
		s.p.host.OnLogSync(s.written)
		s.written = s.written[:0]
	}
	return err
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

// HasBlobFile reports whether the host's store has a blob file.
func (h *Host) HasBlobFile() bool {
	return slices.ContainsFunc(Files(h.Disk(), DataDir+"/machine"), func(name string) bool { return path.Ext(name) == ".blob" })
}
