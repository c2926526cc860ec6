package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Store holds the snapshots of one member. Its methods may be called concurrently.
// Those that write to disk may take long.
type Store struct {
	// BeforeReceive is called with the number of bytes that [Store.Receive] is about to write. An error refuses the
	// transfer. It may be nil, and must not change once Receive may be called.
	BeforeReceive func(bytes int64) error

	disk       disk
	dir        string
	saveEvery  int64 // bytes received between two records of the progress
	check      Check // may be nil
	unreadable error // see Unreadable

	publishing sync.Mutex // held while a snapshot is made visible

	mu        sync.Mutex
	snapshots []*Snapshot // sorted by index
	drafts    int         // number of drafts so far

	aborted atomic.Int64 // see AbortedBytes

	receiving sync.Mutex // guards partial and its directory; nobody waits for it
	partial   *partial   // the partly received snapshot, if this process has received some of it
}

// These constants name the subdirectories of a [Store].
const (
	snapshotPrefix = "image-"
	draftPrefix    = "draft-"
	trashPrefix    = "trash-"
	partialName    = "receipt"
)

// Open opens the store in dir, and creates it if necessary. It removes what an
// earlier process left unfinished, except for a partly received snapshot. Only
// one process at a time may use a store.
//
// If a manifest can't be read, or a file is missing or has the wrong size, the
// error wraps [ErrDamaged].
func Open(dir string, fs fsys.FS) (*Store, error) {
	s, err := OpenChecked(dir, fs, nil)
	if err != nil {
		return nil, err
	}
	err = s.unreadable
	for _, snap := range s.snapshots {
		err = cmp.Or(err, snap.Damage())
	}
	if err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w; start the member, which repairs the damage if it can", dir, err)
	}
	return s, nil
}

// OpenChecked is like [Open], but the store validates each new or received snapshot with the optional check function.
// It succeeds even if snapshots are damaged, so the caller must consult [Store.Unreadable] and [Snapshot.Damage].
func OpenChecked(dir string, fs fsys.FS, check Check) (*Store, error) {
	s := &Store{disk: disk{fs}, dir: dir, saveEvery: 16 << 20, check: check}
	if err := s.load(); err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", dir, err)
	}
	return s, nil
}

// Unreadable returns an [ErrDamaged] if the manifest of the newest snapshot was damaged when the
// store was opened. The store does not list that snapshot.
func (s *Store) Unreadable() error { return s.unreadable }

func (s *Store) load() error {
	if err := s.disk.mkdir(s.dir); err != nil {
		return err
	}
	if err := s.disk.syncDir(filepath.Dir(s.dir)); err != nil {
		return err
	}
	// An earlier process may have died between a rename and the sync. Sync the directory
	// before any snapshot is used or deleted.
	if err := s.disk.syncDir(s.dir); err != nil {
		return err
	}
	names, err := s.disk.fs.List(s.dir)
	if err != nil {
		return storageError(err)
	}
	slices.Sort(names) // sorts the snapshots by index
	var unreadable []string
	for _, name := range names {
		dir := filepath.Join(s.dir, name)
		switch {
		case strings.HasPrefix(name, snapshotPrefix):
			snap, err := openSnapshot(s.disk.fs, dir, manifestName)
			switch {
			case err != nil && !errors.Is(err, ErrDamaged):
				return fmt.Errorf("snapshot %s: %w", name, err)
			case snap == nil:
				s.unreadable, unreadable = err, append(unreadable, dir)
			default:
				s.unreadable, s.snapshots = nil, append(s.snapshots, snap)
			}
		case strings.HasPrefix(name, draftPrefix), strings.HasPrefix(name, trashPrefix), name == partialName && !s.resumable():
			if err := s.disk.remove(dir); err != nil {
				return err
			}
		}
	}
	// An unreadable snapshot is deleted only if a newer one can be read. Otherwise its files may be the last copy.
	if s.unreadable == nil { // the newest snapshot can be read
		for _, dir := range unreadable {
			if err := s.delete(dir); err != nil {
				return err
			}
		}
	}
	return s.removeStalePartial()
}

// Newest returns the snapshot with the highest index, or nil. [Store.Prune] may
// delete it as soon as there is a newer one: see [Store.AcquireNewest].
func (s *Store) Newest() *Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.newestLocked()
}

func (s *Store) newestLocked() *Snapshot {
	if len(s.snapshots) == 0 {
		return nil
	}
	return s.snapshots[len(s.snapshots)-1]
}

// Acquire protects a snapshot from [Store.Prune] until release is called. Further
// calls of release do nothing.
func (s *Store) Acquire(snap *Snapshot) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acquireLocked(snap)
}

// AcquireNewest acquires the newest snapshot, and returns it with a release function. The snapshot is nil if none
// exists.
func (s *Store) AcquireNewest() (*Snapshot, func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	snap := s.newestLocked()
	if snap == nil {
		return nil, func() {}
	}
	return snap, s.acquireLocked(snap)
}

func (s *Store) acquireLocked(snap *Snapshot) func() {
	snap.refs++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		snap.refs--
	})
}

// Prune deletes old snapshots. It keeps the newest snapshot, and all that are acquired. It also deletes a partly
// received snapshot that is outdated.
func (s *Store) Prune() error {
	var old, kept []*Snapshot
	s.mu.Lock()
	for i, snap := range s.snapshots {
		if i < len(s.snapshots)-1 && snap.refs == 0 {
			old = append(old, snap)
		} else {
			kept = append(kept, snap)
		}
	}
	s.snapshots = kept
	s.mu.Unlock()
	errs := []error{s.removeStalePartial()}
	for _, snap := range old {
		errs = append(errs, s.delete(snap.dir))
	}
	return errors.Join(errs...)
}

// delete removes the directory of a snapshot. It renames the directory first, so
// that an incomplete snapshot is never found after a crash.
func (s *Store) delete(dir string) error {
	trash := filepath.Join(s.dir, trashPrefix+filepath.Base(dir))
	if err := s.disk.remove(trash); err != nil {
		return err
	}
	if err := s.disk.rename(dir, trash); err != nil {
		return err
	}
	// The rename must be durable before a file is deleted, or a crash could bring the snapshot back with files
	// missing.
	if err := s.disk.syncDir(s.dir); err != nil {
		return err
	}
	return s.disk.remove(trash)
}

// publish turns dir into a snapshot of the store: it writes the manifest and renames dir. The files in dir must
// already be durable. If the store has a snapshot with the same index, publish returns that snapshot and leaves dir
// in place. checked says whether all files have been verified by the state machine.
func (s *Store) publish(dir string, m manifest, checked bool) (*Snapshot, error) {
	b, err := m.encode()
	if err != nil {
		return nil, err
	}
	for _, name := range []string{manifestName, manifestCopyName} {
		if err := s.disk.writeFile(filepath.Join(dir, name), b); err != nil {
			return nil, err
		}
	}
	// Sync the manifest's directory entry before the rename, or a crash could leave a snapshot with no manifest.
	if err := s.disk.syncDir(dir); err != nil {
		return nil, err
	}
	s.publishing.Lock()
	defer s.publishing.Unlock()
	// Check again under the lock: a received snapshot and a local one may finish together, and the list must stay
	// sorted.
	if snap, err := s.existing(m.Meta); snap != nil || err != nil {
		return snap, err
	}
	snap := &Snapshot{Meta: m.Meta, Files: m.Files, disk: s.disk, dir: filepath.Join(s.dir, dirName(m.Meta.Index, m.Meta.Term))}
	snap.checked.Store(checked)
	if err := s.disk.rename(dir, snap.dir); err != nil {
		return nil, err
	}
	// Make the rename durable before listing the snapshot, because the caller then drops the entries that it covers.
	if err := s.disk.syncDir(s.dir); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.snapshots = append(s.snapshots, snap)
	return snap, nil
}

// existing returns the snapshot with m's index. It returns nil if m is newer than all snapshots, and ErrStale if m is
// older than the newest.
func (s *Store) existing(m Meta) (*Snapshot, error) {
	newest := s.Newest()
	switch {
	case newest == nil || newest.Index < m.Index:
		return nil, nil
	case newest.Index == m.Index && newest.Term == m.Term:
		return newest, nil
	}
	return nil, fmt.Errorf("%w: the newest one is at index %d", ErrStale, newest.Index)
}
