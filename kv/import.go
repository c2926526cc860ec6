package kv

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/internal/kvshared/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv/internal/auth"
	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// Import converts a file in etcd's format to a snapshot of a store in the empty directory
// dir, for [PrepareFounding] and [InspectSnapshot]. It does not verify the file's checksum.
// From time to time it calls progress, which may be nil, with a percentage.
//
// If dir has less free space than the size of the file, Import writes nothing and returns
// an error that wraps ENOSPC.
func Import(ctx context.Context, file, dir string, progress func(percent int)) error {
	return importWith(ctx, file, dir, false, progress)
}

// ImportCompacted is like [Import], but compacts the store at its last revision. It needs no room for history, so it
// notices a lack of space only while it writes.
func ImportCompacted(ctx context.Context, file, dir string, progress func(percent int)) error {
	if err := importWith(ctx, file, dir, true, progress); err != nil {
		return err
	}
	e := newTemporary(storefs.For(fsys.FromContext(ctx))).engine
	e.NoMerging = true
	return e.WithSnapshot(dir, func(d *engine.Database) error {
		return e.Prune(ctx, d, d.State.Load().Compacted, engine.TableBytes)
	})
}

// importWith is [Import]. If compact is set, it removes history from time to time.
func importWith(ctx context.Context, file, dir string, compact bool, progress func(percent int)) error {
	f, err := etcdsnap.Open(ctx, file)
	if err != nil {
		return err
	}
	fs := fsys.FromContext(ctx)
	need := f.Size
	if compact {
		need = min(need, minFree)
	}
	if err := fsys.CheckSpace(fs, dir, need); err != nil {
		return err
	}
	if err := fs.MkdirAll(filepath.Join(dir, engine.SnapshotDB), 0o755); err != nil {
		return err
	}
	s := newTemporaryWriter(storefs.For(fs))
	return s.engine.WithSnapshot(dir, func(d *engine.Database) error { return s.importFile(ctx, d, f, compact, progress) })
}

func (s *Store) importFile(
	ctx context.Context, d *engine.Database, f *etcdsnap.File, compact bool, progress func(percent int),
) error {
	a := &s.applier
	if err := a.attach(d); err != nil {
		return err
	}
	st := engine.State{Current: f.Revision, Compacted: f.Compacted}
	// batch does what one Apply call does, with a function in place of commands.
	batch := func(write func() error) error {
		st.Applied++
		return cmp.Or(a.start(), write(), a.commit(new(st)), a.finish(), ctx.Err())
	}
	var pruned int64 // size of the store after history was last removed
	var last etcdsnap.Position
	for size, count := int64(0), int64(0); ; size += importBatchBytes {
		if progress != nil {
			progress(int(min(99, 100*count/f.Entries)))
		}
		changes, err := f.Changes(last, importBatchBytes)
		if err != nil {
			return err
		}
		if len(changes) == 0 {
			break
		}
		last, count = changes[len(changes)-1].Position(), count+int64(len(changes))
		err = batch(func() error { return a.importChanges(changes) })
		if err == nil && size%s.opt.MemTableBytes < importBatchBytes {
			err = s.engine.Flush(d) // on a full disk this fails, where further writes would wait forever
			if err == nil && compact {
				pruned, err = s.pruneIfDoubled(ctx, d, last.Revision, pruned)
			}
		}
		if err != nil {
			return err
		}
	}
	if compact {
		st.Compacted = st.Current
	}
	err := batch(func() error {
		a.importLeases(f.Leases)
		if len(f.Alarms) > 0 {
			slices.SortFunc(f.Alarms, byKindAndMember)
			if err := a.setAlarms(f.Alarms); err != nil {
				return err
			}
		}
		return cmp.Or(a.importAuth(f.Auth), a.importQuotas(f.Quotas))
	})
	return cmp.Or(err, s.engine.Flush(d))
}

const importBatchBytes = 1 << 20

// pruneIfDoubled limits the disk use of an import. If the store has grown to twice the size last, in bytes, it
// removes the history before the given revision. It returns the value of last for the next call. If the disk is
// nearly full, it returns ENOSPC.
func (s *Store) pruneIfDoubled(ctx context.Context, d *engine.Database, revision, last int64) (int64, error) {
	used := s.Used()
	err := fsys.CheckSpace(fsys.FromContext(ctx), s.engine.Dir, min(used, 2*engine.TableBytes))
	if err != nil || used < max(2*last, engine.TableBytes) {
		return last, err
	}
	err = s.engine.Prune(ctx, d, revision, engine.TableBytes)
	return s.Used(), err
}

// importChanges writes changes of another store at their own revisions. They must be in
// order, and newer than all versions in this store.
func (a *applier) importChanges(changes []etcdsnap.Change) error {
	for _, c := range changes {
		previous, exists, err := a.latest(c.Key, false)
		if err != nil {
			return err
		}
		if exists && c.Version == 1 { // the other store has compacted the delete in between
			a.writer.MissedDelete = true
		}
		a.pending.Imported = true
		a.moveAttachment(c.Key, previous.Lease, c.Lease)
		// The size of the changes is bounded, so they don't count towards a partial batch.
		a.pending.Changes = append(a.pending.Changes, mvcc.Change{
			Key: c.Key, Value: c.Value, Revision: mvcc.Revision{Main: c.ModRevision, Sub: c.Sub},
			Meta: mvcc.Meta{Create: c.CreateRevision, Version: c.Version, Lease: c.Lease},
		})
	}
	return nil
}

// importLeases adds or replaces leases.
func (a *applier) importLeases(leases []etcdsnap.Lease) {
	for _, imported := range leases {
		l := Lease{ID: imported.ID, TTL: min(max(imported.TTL, 1), MaxLeaseTTL), Remaining: min(max(imported.Remaining, 0), MaxLeaseTTL)}
		a.setUnversioned(mvcc.LeaseKey(l.ID), encodeLease(l))
		a.leaseChanged(l, nil)
		a.leaseChanged(l, LeaseFollower.LeaseGranted)
	}
}

// importAuth replaces all users and roles.
func (a *applier) importAuth(imported etcdsnap.Auth) error {
	next, changed, err := auth.Replace(a.cached.auth, imported.Enabled, imported.Revision, imported.Users, imported.Roles)
	if err != nil {
		return err
	}
	a.setAuth(next, changed)
	a.cached.tokens.ForgetAll()
	return nil
}
