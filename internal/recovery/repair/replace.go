package repair

import (
	"fmt"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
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
		// The state machine is about to be restored from this snapshot. Verify it again: its last check may be old.
		return d.Snapshots.Verify(snap, snapshot.FullSpeed)
	}
	return nil // if its files are damaged, the running member takes a new snapshot
}

// checkSnapshot rebuilds the member's snapshot if it is needed and damaged, or records that a peer must supply one.
func (d *Disk) checkSnapshot() error {
	cause := d.snapshotDamage()
	if !recovery.IsDamage(cause) {
		return cause
	}
	if d.Log.LastIndex() == 0 {
		// The log is empty: this member is new and never installed its first snapshot. It must rejoin under a new ID.
		return d.require(needIdentity, datadir.PartSnapshot, cause)
	}
	// The cluster's initial, empty snapshot can replace the damaged one only if the log was never compacted, and only a
	// founding member can recreate it. Otherwise another snapshot is needed.
	if !d.state.Founded || d.Log.FirstIndex() != member.GenesisIndex+1 {
		return d.require(needSnapshot, datadir.PartSnapshot, cause)
	}
	// The log holds every entry since the cluster was founded, so recreate the initial, empty snapshot.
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
	// Clear the staging directory: an interrupted repair may have left a snapshot that no longer matches the log.
	if err := d.Dir.FS().RemoveAll(d.Dir.StagingPath()); err != nil {
		return nil, err
	}
	return d.openSnapshots(d.Dir.StagingPath())
}

// replaceSnapshots moves all snapshots to the folder "damaged", and installs the one from the staging directory. After
// a crash between the two steps, the restarted node finds no snapshot and repeats the repair.
func (d *Disk) replaceSnapshots(method event.RepairMethod) error {
	return inOrder(
		func() error { return d.Repairs.Update(func(r *datadir.DamageRecord) { r.Repair.Method = method }) },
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

// replaceIdentity converts the data directory to that of a new member, which the cluster has just added.
//
// The old identity file is removed first and the new one is written last, so that neither is ever paired with the
// other's log. A node that restarts in between finds no identity file, and joins again.
//
// The state machine is open, so its files stay until the leader's snapshot replaces them. If the node restarts before
// that, DiscardMachine keeps it from using them.
func (d *Disk) replaceIdentity(id datadir.Identity, joined *wire.JoinReply) error {
	if d.Log != nil {
		_ = d.Log.Close() // its content is given up
	}
	// If the state machine has old data, make the new member wait for a snapshot that replaces it. The cluster's
	// initial, empty snapshot would leave the old data in place, and the log would be applied on top of it.
	d.Stale = d.Stale || d.Opened > 0
	d.Identity, d.Log, d.Opened, d.state = id, nil, 0, member.JoinedState(joined.Membership, id.Name)
	update := func(change func(*datadir.Repair)) func() error {
		return func() error { return d.Repairs.Update(func(r *datadir.DamageRecord) { change(&r.Repair) }) }
	}
	return inOrder(
		update(func(r *datadir.Repair) {
			r.Method, r.DiscardMachine, r.LogIncomplete = event.RepairRejoined, true, true
		}),
		// Save the state file before removing the identity file, so that the directory is still recognized as muster's
		// after a crash. Between the two steps, the flag LogIncomplete keeps the node from starting under its old ID.
		func() error { return member.SaveJoined(d.Dir, d.state, joined.Met) },
		func() error { return d.Repairs.SetAside(datadir.PartIdentity, datadir.PartLog, datadir.PartSnapshot) },
		func() error { return d.Dir.FS().RemoveAll(d.Dir.StagingPath()) },
		// Clear LogIncomplete only after the old log is gone, or the node could run on that log after a crash.
		update(func(r *datadir.Repair) { r.LogIncomplete = false }),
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
