package kv

import (
	"context"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// FoundingOptions say how [PrepareFounding] changes a snapshot before a new cluster starts from it. With the zero
// value, keys and revisions stay the same.
type FoundingOptions struct {
	// BumpRevision is added to the current revision. It should be at least the number of writes since the snapshot.
	// Clients of the old cluster then never see a revision number reused for different data.
	BumpRevision int64
	// MarkCompacted marks all history as compacted. Watches of clients of the old
	// cluster then end with the error "compacted", and the clients read everything
	// again. The history is removed from the files.
	MarkCompacted bool
	// JumpAbove, if not 0, makes the new cluster begin with a jump of its revision, far above this one and above the
	// snapshot's; see [Store.JumpDue]. Unlike BumpRevision, a jump is also safe if the snapshot was restored before.
	// MarkCompacted then takes effect with the jump. The cluster needs the version clusterversion.RevisionJump.
	JumpAbove int64
	// KeepAlarms keeps the raised alarms, as etcd does. By default they are cleared.
	KeepAlarms bool
	// BackupRecord is the encoded state with which the new cluster's backup service starts. If it is empty, the
	// service starts without settings. Programs other than the muster server leave it empty.
	BackupRecord string
}

// PrepareFounding turns the snapshot in dir into the initial state of a new cluster, and returns the cluster's starting
// log index. The snapshot must come from [Import], [Load] or [Store.Checkpoint], and must not be in use by another
// process.
//
// It removes the server's backup state, and clears the leader's term from the lease records, because the new cluster
// may start at a lower term. All changes are durable on return.
func PrepareFounding(fs vfs.FS, dir string, opt FoundingOptions) (index uint64, err error) {
	s := newTemporary(fs)
	engineOf(s).NoMerging = opt.MarkCompacted && opt.JumpAbove == 0 // see engine.Engine.Prune
	err = engineOf(s).WithSnapshot(dir, func(d *engine.Database) (err error) {
		if index, err = prepareFounding(s, d, opt); err != nil {
			return fmt.Errorf("kv: prepare snapshot %s: %w", dir, err)
		}
		return nil
	})
	return index, err
}

// EditSnapshot modifies a snapshot that [Import] wrote to dir. It opens the snapshot as a store and calls edit, which
// may read the store and apply commands at indexes above its applied index, but must not close it. On return the
// changes are durable, and the applied index is reset to the minimum for a non-empty snapshot.
func EditSnapshot(fs vfs.FS, dir string, edit func(s *Store, applied uint64) error) error {
	// Each write first looks up its key, which is slow unless Pebble's bloom filters are cached. The size also allows
	// for the memtables, whose memory Pebble takes out of the cache.
	s := New(Options{FS: fs, CacheBytes: 48 << 20})
	return engineOf(s).WithSnapshot(dir, func(d *engine.Database) error {
		if err := applierOf(s).attach(d); err != nil {
			return err
		}
		if err := edit(s, d.State.Load().Applied); err != nil {
			return err
		}
		st := *d.State.Load()
		st.Applied = firstIndex
		return engineOf(s).Rewrite(d, st)
	})
}

// ReadSnapshot opens the snapshot in dir as a store, and passes it to the callback, which must not apply commands or
// close the store. dir must have been written by [Import], [Load] or [Store.Checkpoint].
func ReadSnapshot(fs vfs.FS, dir string, read func(*Store) error) error {
	s := newTemporary(fs)
	return engineOf(s).WithSnapshot(dir, func(d *engine.Database) error {
		if err := applierOf(s).attach(d); err != nil {
			return err
		}
		return read(s)
	})
}

// newTemporary returns a store for working on a snapshot.
func newTemporary(fs vfs.FS) *Store { return New(Options{FS: fs, CacheBytes: 8 << 20}) }

func prepareFounding(s *Store, d *engine.Database, opt FoundingOptions) (uint64, error) {
	if err := engineOf(s).RemoveUnfinished(d); err != nil {
		return 0, err
	}
	st := *d.State.Load()
	st.Applied = max(st.Applied, firstIndex)
	switch {
	case opt.BumpRevision < 0:
		return 0, fmt.Errorf("can't bump the revision by %d: revisions never decrease", opt.BumpRevision)
	case opt.JumpAbove < 0 || opt.JumpAbove > maxBumpedRevision:
		return 0, fmt.Errorf("can't jump above revision %d: want a revision from 0 to %d", opt.JumpAbove, maxBumpedRevision)
	case opt.BumpRevision > maxBumpedRevision-st.Current:
		return 0, fmt.Errorf("can't bump revision %d by %d: too few revisions would be left for future writes; the maximum is %d",
			st.Current, opt.BumpRevision, max(0, maxBumpedRevision-st.Current))
	}
	// A jump compacts the history in the running store, which is quicker than rewriting all files here.
	compact := opt.MarkCompacted && opt.JumpAbove == 0
	prune := compact && st.Compacted < st.Current
	st.Current += opt.BumpRevision
	if compact {
		st.Compacted = st.Current
	}
	if err := engine.ResetJournal(d.DB, opt.BackupRecord); err != nil {
		return 0, err
	}
	deleted := [][]byte{leaseTermKey()}
	if opt.JumpAbove == 0 {
		deleted = append(deleted, engine.FoundingKey())
	} else {
		f := engine.Founding{JumpAbove: opt.JumpAbove, KeepHistory: !opt.MarkCompacted}
		if err := d.DB.Set(engine.FoundingKey(), f.Encode(), pebble.NoSync); err != nil {
			return 0, err
		}
	}
	if !opt.KeepAlarms {
		deleted = append(deleted, mvcc.AlarmsKey())
	}
	if err := engineOf(s).Rewrite(d, st, deleted...); err != nil || !prune {
		return st.Applied, err
	}
	return st.Applied, engineOf(s).Prune(context.Background(), d, st.Compacted, engine.TableBytes)
}

// maxBumpedRevision is the limit up to which a restore may raise the revision. It leaves half the range for writes.
const maxBumpedRevision int64 = math.MaxInt64 / 2

// firstIndex is the lowest applied index of a snapshot with content. Index 1 is the
// empty initial state of a cluster.
const firstIndex = 2
