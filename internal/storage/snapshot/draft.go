package snapshot

import (
	"fmt"
	"os"
	"path/filepath"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Draft is a snapshot that is being created: the state machine writes its files
// into Dir, then Commit adds the snapshot to the store, or Abort removes it. A
// Draft is for one goroutine.
type Draft struct {
	store *Store
	dir   string
	ended bool
}

// Draft starts a new snapshot.
func (s *Store) Draft() (*Draft, error) {
	s.mu.Lock()
	s.drafts++
	d := &Draft{store: s, dir: filepath.Join(s.dir, fmt.Sprintf("%s%d", draftPrefix, s.drafts))}
	s.mu.Unlock()
	if err := s.disk.mkdir(d.Dir()); err != nil {
		d.Abort()
		return nil, fmt.Errorf("new snapshot: %w", err)
	}
	return d, nil
}

// Dir returns the directory for the files of the state machine. It is empty at first.
func (d *Draft) Dir() string { return filepath.Join(d.dir, dataDir) }

// Abort deletes the unfinished snapshot. After Commit it does nothing.
func (d *Draft) Abort() {
	if !d.ended {
		d.ended = true
		d.store.aborted.Store(d.store.disk.size(d.dir))
		_ = d.store.disk.remove(d.dir) // the next Open removes what is left
	}
}

// AbortedBytes returns how much was written of the last snapshot if that has failed, and otherwise 0.
func (s *Store) AbortedBytes() int64 { return s.aborted.Load() }

// Space returns the disk space that the newest snapshot takes, and that of the others: unfinished snapshots, and old
// ones that are not deleted yet.
func (s *Store) Space() (newest, others int64) {
	names, _ := s.disk.fs.List(s.dir) // after an error, no file counts
	for _, name := range names {
		if dir, snap := filepath.Join(s.dir, name), s.Newest(); snap != nil && snap.dir == dir {
			newest = s.disk.size(dir)
		} else {
			others += s.disk.size(dir)
		}
	}
	return newest, others
}

// size returns the size of the files below dir, without hard links, which share their space with the state machine.
func (d disk) size(dir string) (size int64) {
	files, _, _ := d.tree(dir) // after an error, no file counts
	for _, name := range files {
		if info, err := d.fs.Stat(filepath.Join(dir, name)); err == nil && !fsys.IsHardLinked(info) {
			size += info.Size()
		}
	}
	return size
}

// Commit makes the unfinished snapshot the store's newest snapshot, which is durable on return. If there is already a
// snapshot of the same index, Commit returns that one. Empty directories are not part of a snapshot.
//
// Commit reads all files to compute their checksums, except unchanged files that
// are hard links to a file of the previous snapshot.
//
// The error is [ErrStale], [ErrInvalid], [ErrNoSpace], [ErrStorage], or [ErrDamaged] if
// the state machine has supplied damaged files. The draft is removed in any case.
func (d *Draft) Commit(m Meta) (*Snapshot, error) {
	defer d.Abort()
	snap, err := d.commit(m)
	if err != nil {
		return nil, fmt.Errorf("new snapshot at index %d: %w", m.Index, err)
	}
	return snap, nil
}

func (d *Draft) commit(meta Meta) (*Snapshot, error) {
	s := d.store
	// Hold the previous snapshot, because its files and checksums are compared with the new ones below.
	previous, release := s.AcquireNewest()
	defer release()
	if snap, err := s.existing(meta); snap != nil || err != nil {
		return snap, err
	}
	meta.Membership = meta.Membership.Clone()
	meta.ConfState = proto.CloneOf(meta.ConfState)
	m := manifest{Version: manifestVersion, Meta: meta}
	files, _, err := s.disk.tree(d.Dir())
	if err != nil {
		return nil, err
	}
	var fresh []File
	for _, name := range files {
		f, reused, err := d.file(name, previous)
		if err != nil {
			return nil, err
		}
		m.Files = append(m.Files, f)
		if !reused {
			fresh = append(fresh, f)
		}
	}
	if err := m.check(); err != nil {
		return nil, err
	}
	// The state machine must verify the files after they are checksummed, so that the checksums describe intact files.
	// It must finish before the snapshot is published, because the previous snapshot and old entries can then be
	// deleted.
	if err := s.checkFiles(d.Dir(), meta.Index, fresh, FullSpeed); err != nil {
		return nil, err
	}
	if err := s.disk.syncTree(d.Dir()); err != nil {
		return nil, err
	}
	return s.publish(d.dir, m, len(fresh) == len(files) || previous.checked.Load())
}

// file syncs one file of the draft and returns its manifest entry. If the file is an
// unchanged hard link into an intact previous snapshot, the known checksum is reused.
func (d *Draft) file(name string, previous *Snapshot) (f File, reused bool, err error) {
	disk, full := d.store.disk, filepath.Join(d.Dir(), name)
	info, err := disk.fs.Stat(full)
	if err != nil {
		return File{}, false, storageError(err)
	}
	f = File{Path: name, Size: info.Size(), Modified: info.ModTime().UnixNano()}
	old, linked := previous.file(name)
	if linked {
		oldInfo, err := disk.fs.Stat(filepath.Join(previous.Dir(), name))
		linked = err == nil && os.SameFile(oldInfo, info)
	}
	if linked && old.Size == f.Size && old.Modified == f.Modified && previous.Damage() == nil {
		return old, true, nil
	}
	// The state machine need not sync its files. That happens here, before the rename makes them a snapshot.
	size, sum, err := disk.checksum(full, maxTotal, true)
	f.Size, f.CRC32C = size, sum.Sum32()
	if err == nil && linked && (f.Size != old.Size || f.CRC32C != old.CRC32C) {
		// A file shared with the previous snapshot has changed, so it is damaged. A new checksum would hide that.
		err = changed(filepath.Join(previous.Dir(), name), old, f.Size, f.CRC32C)
	}
	return f, false, err
}
