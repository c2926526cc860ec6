package repair

import (
	"fmt"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/damage"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/reconstruct"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// snapshotDamage returns an error if the member can't start from its newest snapshot.
func (d *Disk) snapshotDamage() error {
	snap := d.Snapshots.Newest()
	switch {
	case d.Snapshots.Unreadable() != nil:
		return d.Snapshots.Unreadable()
	case snap == nil && d.Log.LastIndex() == 0:
		return nil // the node is new
	case snap == nil || snap.Index+1 < d.Log.FirstIndex():
		return fmt.Errorf("%w: the newest snapshot in %s is gone", member.ErrCorrupt, d.Dir.SnapshotPath())
	case d.Opened < snap.Index:
		// The state machine is about to be restored. The snapshot was verified when it was
		// written, which may be long ago.
		return d.Snapshots.Verify(snap, snapshot.FullSpeed)
	}
	return nil // if its files are damaged, the running member takes a new snapshot
}

// checkSnapshot replaces a damaged snapshot that the member needs, or requires one from a peer.
func (d *Disk) checkSnapshot() error {
	cause := d.snapshotDamage()
	if !reconstruct.IsDamage(cause) {
		return cause
	}
	if d.Log.LastIndex() == 0 {
		// The first snapshot of a new member was not installed yet.
		return d.require(needIdentity, datadir.PartSnapshot, cause)
	}
	// The empty first snapshot is a valid base only for a log that was never compacted. Only founders have the
	// genesis record from which it is built.
	if !d.state.Founded || d.Log.FirstIndex() != member.GenesisIndex+1 {
		return d.require(needSnapshot, datadir.PartSnapshot, cause)
	}
	// The log holds every entry since the cluster was founded.
	if err := d.Repairs.Found(datadir.PartSnapshot, cause); err != nil {
		return err
	}
	staged, err := d.openStaging()
	if err != nil {
		return err
	}
	if err := member.WriteGenesisSnapshot(staged, &d.state); err != nil {
		return err
	}
	return d.replaceSnapshots(event.RepairRebuilt)
}

// openStaging returns an empty store for the snapshot that replaceSnapshots installs.
func (d *Disk) openStaging() (*snapshot.Store, error) {
	// An interrupted repair may have left a snapshot here that doesn't fit the log any more.
	if err := d.Dir.FS().RemoveAll(d.Dir.StagingPath()); err != nil {
		return nil, err
	}
	return d.openSnapshots(d.Dir.StagingPath())
}

// replaceSnapshots sets all snapshots aside, and puts the staged one in their place. After a crash
// between the two steps, the next start finds no snapshot and repeats the repair.
func (d *Disk) replaceSnapshots(method event.RepairMethod) error {
	return inOrder(
		func() error { return d.Repairs.Update(func(r *damage.Record) { r.Repair.Method = method }) },
		func() error { return d.Repairs.SetAside(datadir.PartSnapshot) },
		func() error { return d.Dir.FS().Rename(d.Dir.StagingPath(), d.Dir.SnapshotPath()) },
		func() error { return fsys.SyncDir(d.Dir.FS(), d.Dir.Path()) },
		d.reopenSnapshots,
	)
}

func (d *Disk) reopenSnapshots() (err error) {
	d.Snapshots, err = d.openSnapshots(d.Dir.SnapshotPath())
	return err
}

// replaceIdentity turns the directory into that of a new member, which the cluster has just added.
//
// The old identity is removed first and the new one is written last, so that no identity ever
// meets the other's log. A start in between finds no identity, and joins once more.
//
// The state machine is open, so its files stay until the leader's snapshot replaces them. If the
// node restarts before that, DiscardMachine keeps it from using them.
func (d *Disk) replaceIdentity(id datadir.Identity, joined *wire.JoinReply) error {
	if d.Log != nil {
		_ = d.Log.Close() // its content is given up
	}
	// Stale makes the new member wait for a snapshot with data. The cluster's empty first one would leave the old
	// state in place, and the log would be applied on top of it.
	d.Stale = d.Stale || d.Opened > 0
	// This setting is not in the membership. If it were lost, this member could admit unapproved nodes as a leader.
	approval := d.state.ApprovalByDefault
	d.Identity, d.Log, d.Opened, d.state = id, nil, 0, member.JoinedState(joined.Membership, id.Name)
	d.state.ApprovalByDefault = approval
	update := func(change func(*damage.Repair)) func() error {
		return func() error { return d.Repairs.Update(func(r *damage.Record) { change(&r.Repair) }) }
	}
	return inOrder(
		update(func(r *damage.Repair) { r.Method, r.DiscardMachine, r.LogIncomplete = event.RepairRejoined, true, true }),
		// A directory without an identity is recognised by its state, so the state must be intact
		// by then. Meanwhile LogIncomplete keeps the old identity from running.
		func() error { return member.SaveJoined(d.Dir, d.state, joined.Met) },
		func() error { return d.Repairs.SetAside(datadir.PartIdentity, datadir.PartLog, datadir.PartSnapshot) },
		func() error { return d.Dir.FS().RemoveAll(d.Dir.StagingPath()) },
		// The old log is gone by now. If the mark were cleared earlier, a crash could let the old identity run on it.
		update(func(r *damage.Repair) { r.LogIncomplete = false }),
		d.openLog,
		d.reopenSnapshots,
		func() error { return d.Dir.SaveIdentity(id) },
	)
}

// inOrder calls the steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}
