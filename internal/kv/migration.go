package kv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// During a migration, the store copies the history of an etcd cluster and refuses the writes of clients. Copying a
// snapshot or a large revision takes many commands. They store their key versions above the current revision, where
// readers ignore them, until a final command raises the revision.

// EncodeMigration encodes a step of a migration as a command.
func EncodeMigration(step *migrationstate.Step) ([]byte, error) {
	return step.Append([]byte{opMigration})
}

// Migration returns the state of the migration from etcd. It is never nil, and must not
// be modified.
func (s *Store) Migration() *migrationstate.Record { return engineOf(s).State().Migration }

// MigratedKeys calls visit with batches of all existing keys, including those that a
// migration has not made visible yet. Each Change has only Key, ModRevision and Sub set.
func (s *Store) MigratedKeys(visit func([]etcdsnap.Change) error) error {
	return readView(s, func(v *engine.View) error {
		var batch []etcdsnap.Change
		v.Summary = nil // it may not have the newest versions yet
		err := v.Each(context.Background(), keyrange.Span{}, math.MaxInt64, mvcc.KeysOnly, func(c *mvcc.Change) (_ bool, err error) {
			batch = append(batch, etcdsnap.Change{KeyValue: &mvccpb.KeyValue{Key: bytes.Clone(c.Key), ModRevision: c.Main}, Sub: c.Sub})
			if len(batch) == 1000 {
				batch, err = nil, visit(batch)
			}
			return true, err
		})
		if err != nil {
			return err
		}
		return visit(batch)
	})
}

// MigratedVersions passes to visit, in batches, every key version that is visible at some revision in [first, last]. It
// returns [ErrCompacted] if first has been compacted.
func (s *Store) MigratedVersions(ctx context.Context, first, last int64, visit func([]etcdsnap.Change) error) error {
	return withSnapshot(s, func(_ *engine.Database, sn pebble.Reader, st *engine.State) error {
		if first < st.Compacted {
			return ErrCompacted
		}
		var batch []etcdsnap.Change
		var size int
		err := scanVersions(ctx, sn, last, first, func(c mvcc.Change, isReadable bool) (err error) {
			if !isReadable {
				return nil
			}
			batch = append(batch, etcdsnap.Change{KeyValue: c.KeyValue(), Sub: c.Sub})
			if size += len(c.Key) + len(c.Value) + kvOverhead; size >= 1<<20 {
				batch, size, err = nil, 0, visit(batch)
			}
			return err
		})
		if err != nil {
			return err
		}
		return visit(batch)
	})
}

// MigratedAuth returns all users and roles, sorted by name. They must not be modified.
func (s *Store) MigratedAuth() etcdsnap.Auth { return exportAuth(s.Auth()) }

// checkMigration returns an error if a migration forbids the command. Alarms and logins
// remain possible.
func (a *applier) checkMigration(c *command) error {
	if _, login := c.request.(*pb.InternalAuthenticateRequest); login || c.op == opAlarm || !a.migration.ReadOnly() {
		return nil
	}
	if a.migration.Phase == migrationstate.Aborted {
		return ErrMigrationAborted
	}
	return ErrMigrating
}

// errStaleStep rejects a migration command because the store or the migration has changed
// since the command was built.
var errStaleStep = errors.New("the store or the migration has changed meanwhile; try again")

// fits reports whether step can be applied, given the store's current revision and migration state.
func (a *applier) fits(step *migrationstate.Step) bool {
	r := a.migration
	switch {
	case step.Seq != r.Seq:
		return false
	case r.Phase == migrationstate.Finished && step.Control != nil && step.Control.Phase == migrationstate.Finished:
		// The migration has finished, and clients may be writing. Accept the command only if it imports no data, and
		// just updates the migration's own state (step.Control).
		return reflect.DeepEqual(step, &migrationstate.Step{Seq: step.Seq, Control: step.Control})
	case !r.ReadOnly() && (step.Control == nil || step.Control.Phase != migrationstate.Following || a.baseRevision > 1):
		return false
	case step.Control != nil && step.Control.Phase == migrationstate.Finished && (step.Revision == 0 || step.Revision < r.Last.Revision):
		return false
	case len(step.Changes) > 0 && (step.After != r.Last || step.Changes[0].ModRevision <= a.baseRevision):
		return false
	}
	return step.Revision == 0 || step.After == r.Last && step.Revision >= a.baseRevision
}

// migrate applies one command of a migration from etcd.
func (a *applier) migrate(step *migrationstate.Step) error {
	if !a.fits(step) {
		return errStaleStep
	}
	r, oldRevision, oldCompacted := *a.migration, a.baseRevision, a.Compacted
	if step.Control != nil {
		r.Copied = r.Copied && r.ReadOnly()
		r.Control, r.Seq = *step.Control, r.Seq+1
	}
	if err := a.importChanges(step.Changes); err != nil {
		return err
	}
	if n := len(step.Changes); n > 0 {
		r.Last = step.Changes[n-1].Position()
	}
	revision := cmp.Or(step.Revision, a.baseRevision)
	if len(step.Changes) > 0 || revision != a.baseRevision {
		a.spansCalls = a.spansCalls || step.After.Revision > a.baseRevision || r.Last.Revision != revision
	}
	a.baseRevision, r.Copied = revision, r.Copied || step.Revision != 0
	if step.Compacted > 0 {
		a.Compacted = max(a.Compacted, min(step.Compacted, revision))
	}
	a.importLeases(step.Leases)
	for _, id := range step.Revoked {
		a.removeLease(id)
	}
	if step.Auth != nil {
		if err := a.importAuth(*step.Auth); err != nil {
			return err
		}
	}
	changed := revision != oldRevision || a.Compacted != oldCompacted || step.Auth != nil ||
		len(step.Changes)+len(step.Leases)+len(step.Revoked) > 0
	if changed {
		a.resetQuotaCounts()
	}
	if changed && a.journal.On { // entries can't describe these changes
		a.journal.Restart(a.entry.Stamp, revision)
	}
	if step.Compared != nil {
		r.Compared = *step.Compared
	}
	r.Alarmed = r.Alarmed || step.Alarmed
	stored, err := json.Marshal(&r)
	if err != nil {
		return fmt.Errorf("encode the state of the migration: %w", err)
	}
	a.setUnversioned(engine.MigrationKey(), stored)
	a.migration = &r
	return nil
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
		a.countKey(exists, c.Version != 0)
		a.moveAttachment(c.Key, previous.Lease, c.Lease)
		// Don't count these changes towards the size limit of a Pebble batch: the size of the command bounds them.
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
		l := bulk.LimitLease(imported)
		a.setUnversioned(mvcc.LeaseKey(l.ID), mvcc.EncodeLease(l))
		a.leaseChanged(l, nil)
		a.leaseChanged(l, LeaseFollower.LeaseGranted)
	}
}

// importAuth replaces all users and roles.
func (a *applier) importAuth(imported etcdsnap.Auth) error {
	next, changed, err := auth.Replace(a.auth, imported.Enabled, imported.Revision, imported.Users, imported.Roles)
	if err != nil {
		return err
	}
	a.setAuth(next, changed)
	a.store.opt.Tokens.ForgetAll()
	return nil
}
