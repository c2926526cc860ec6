package kv

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/etcd/keyrange"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// FoundingOptions say how [PrepareFounding] changes a backup before a new cluster
// starts from it. With the zero value, keys and revisions stay the same.
type FoundingOptions struct {
	// BumpRevision is added to the current revision. It should be at least the number of
	// writes since the backup. Clients of the old cluster then never see a revision number
	// reused for different data.
	BumpRevision int64
	// MarkCompacted marks all history as compacted. Watches of clients of the old
	// cluster then end with the error "compacted", and the clients read everything
	// again.
	MarkCompacted bool
	// KeepAlarms keeps the raised alarms, as etcd does. By default they are cleared.
	KeepAlarms bool
}

// ImageInfo describes the content of a snapshot.
type ImageInfo struct {
	Applied   uint64 // index of the last applied log entry
	Revision  int64
	Compacted int64 // -1: there was no compaction
	Keys      int64 // number of keys that exist at Revision
	Versions  int64 // number of readable versions of all keys
	Hash      KeysHash
}

// PrepareFounding prepares an extracted backup in dir as the initial state of a new
// cluster. No other process may use dir. The leader's term in the lease records is
// cleared, because the new cluster counts terms from the beginning.
// PrepareFounding returns the log index at which the new cluster starts. All
// changes are durable on return.
func PrepareFounding(fs vfs.FS, dir string, opt FoundingOptions) (index uint64, err error) {
	s, d, err := openSnapshot(fs, dir)
	if err != nil {
		return 0, err
	}
	defer s.cache.Unref()
	index, err = s.prepareFounding(d, opt)
	if err = errors.Join(err, d.db.Close()); err != nil {
		return 0, fmt.Errorf("kv: prepare snapshot %s: %w", dir, err)
	}
	return index, s.opt.FS.RemoveAll(s.path(snapshotDBDir, "LOCK"))
}

// openSnapshot opens the database of the snapshot in dir, and returns it with a temporary
// Store. A missing snapshot is an error. The caller must release the Store's cache.
func openSnapshot(fs vfs.FS, dir string) (*Store, *database, error) {
	s := New(Options{FS: fs, CacheBytes: 8 << 20})
	s.dir = dir
	if _, err := s.opt.FS.Stat(s.path(snapshotDBDir)); err != nil {
		return nil, nil, fmt.Errorf("kv: no snapshot of a store in %s: %w", dir, err)
	}
	s.cache = pebble.NewCache(s.opt.CacheBytes)
	d, err := s.openDatabase(snapshotDBDir)
	if err != nil {
		s.cache.Unref()
		return nil, nil, fmt.Errorf("kv: %w", err)
	}
	return s, d, nil
}

func (s *Store) prepareFounding(d *database, opt FoundingOptions) (uint64, error) {
	if err := s.removeUnfinished(d); err != nil {
		return 0, err
	}
	st := *d.state.Load()
	st.applied = max(st.applied, firstIndex)
	switch {
	case opt.BumpRevision < 0:
		return 0, fmt.Errorf("can't bump the revision by %d: revisions never decrease", opt.BumpRevision)
	case opt.BumpRevision > maxBumpedRevision-st.current:
		return 0, fmt.Errorf("can't bump revision %d by %d: too few revisions would be left for future writes; the maximum is %d",
			st.current, opt.BumpRevision, max(0, maxBumpedRevision-st.current))
	}
	st.current += opt.BumpRevision
	if opt.MarkCompacted {
		st.compacted = st.current
	}
	a := applier{cached: &cachedState{}}
	if err := a.attach(d); err != nil {
		return 0, err
	}
	if !opt.KeepAlarms {
		a.deleteUnversioned(alarmsKey())
	}
	a.deleteUnversioned(leaseTermKey())
	if err := a.commit(&st); err != nil {
		return 0, err
	}
	return st.applied, s.flush(d)
}

// maxBumpedRevision leaves half of all revisions for future writes.
const maxBumpedRevision = math.MaxInt64 / 2

// firstIndex is the lowest applied index of a snapshot with content. Index 1 is the
// empty initial state of a cluster.
const firstIndex = 2

// InspectImage describes an extracted backup. It reads the whole backup and does
// not modify it.
func InspectImage(ctx context.Context, fs vfs.FS, dir string) (info ImageInfo, err error) {
	s, d, err := openSnapshot(fs, dir)
	if err != nil {
		return info, err
	}
	defer s.cache.Unref()
	s.setLive(d)
	defer func() {
		s.setLive(nil)
		err = errors.Join(err, d.closeWhenUnused())
	}()
	st := d.state.Load()
	info.Applied, info.Revision, info.Compacted = st.applied, st.current, st.compacted
	if info.Hash, err = s.HashKV(ctx, 0); err != nil {
		return info, err
	}
	err = s.read(func(v *view) (err error) {
		info.Keys, err = v.count(ctx, keyrange.Span{}, v.rev)
		return err
	})
	if err == nil {
		err = eachVersion(ctx, d.db, st.current, st.compacted, readable, func(mvcc.Change) error {
			info.Versions++
			return nil
		})
	}
	return info, err
}
