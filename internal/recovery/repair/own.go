package repair

import (
	"crypto/rand"
	"errors"
	"path/filepath"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// This file repairs one part of the directory from the member's other files.

var (
	// errRepaired means that a part of the directory was repaired, and that Open must begin again.
	errRepaired = errors.New("a part of the data directory was repaired")
	// errNotEnough means that the member's other files can't replace the damaged part.
	errNotEnough = errors.New("the intact files don't suffice")
)

// maxOwnRepairs limits how many parts of the data directory one call of Open repairs without other members. There are
// five such parts: identity, state, log, manifest and snapshot.
const maxOwnRepairs = 5

// repairFromOwnFiles tries to rebuild the damaged part from the member's other files. It returns errRepaired on
// success, and nil if the files don't suffice. alone reports whether they show that this is the only member.
func (d *Disk) repairFromOwnFiles(part datadir.Part, cause error) (alone bool, err error) {
	r, err := recovery.ReadRemains(d.Dir)
	if recovery.IsDamage(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer r.Close()
	// begin records on disk that a repair has started. Each repair below calls it after checking that it can succeed,
	// and before replacing any file. So an impossible repair changes nothing, and the next start can tell that a repair
	// was interrupted.
	begin := func() error {
		return inOrder(
			func() error { return d.Repairs.Found(part, cause) },
			func() error {
				return d.Repairs.Update(func(r *datadir.DamageRecord) { r.Repair.Method = event.RepairRebuilt })
			},
		)
	}
	switch {
	case !r.IsMember() || !r.State.Begun || d.ownRepairs == maxOwnRepairs:
		err = errNotEnough
	case part == datadir.PartLog:
		err = d.rewriteLog(r, begin)
	case !r.Alone:
		// If there are other members, leave the repair to them. They can send a snapshot, and only they can tell
		// whether a disk without its identity or state file is an old copy, or belongs to a removed member.
		err = errNotEnough
	case part == datadir.PartSnapshot:
		err = d.rewriteSnapshot(r, begin)
	case part == datadir.PartIdentity:
		err = d.rewriteIdentity(r, begin)
	case part == datadir.PartState:
		err = inOrder(begin,
			func() error { return d.Repairs.SetAside(datadir.PartState) },
			func() error { return d.Dir.SaveState(r.State) })
	}
	switch {
	case err == nil:
		d.ownRepairs++
		return r.Alone, errRepaired
	case errors.Is(err, errNotEnough), recovery.IsDamage(err), errors.Is(err, statemachine.ErrDamaged):
		return r.Alone, nil
	}
	return r.Alone, err
}

// rewriteIdentity rebuilds the identity file of a cluster's only member from its entry in the membership.
func (d *Disk) rewriteIdentity(r *recovery.Remains, begin func() error) error {
	self, ok := r.Self()
	if name := d.opt.Dir.Name; !ok || name != "" && name != self.Name {
		return errNotEnough
	}
	// Request IDs contain the number of times that the member has started, so the new identity file must not repeat an
	// earlier count. Otherwise a command replayed from the log could give its result to the caller of a new command.
	starts, err := r.Starts(self.ID)
	if err != nil {
		return err
	}
	id := datadir.Identity{Incarnation: self.Incarnation, Name: self.Name, Epoch: starts + 1, Boots: []string{rand.Text()}}
	err = inOrder(begin,
		func() error { return d.Repairs.SetAside(datadir.PartIdentity) },
		func() error { return d.Dir.SaveIdentity(id) })
	if err == nil {
		d.Identity, d.identityErr = id, nil
	}
	return err
}

// rewriteSnapshot restores the manifest of the newest snapshot from its copy, or else takes a new snapshot.
func (d *Disk) rewriteSnapshot(r *recovery.Remains, begin func() error) error {
	if len(r.Snapshots) > 0 && r.Snapshots[0].ManifestErr != nil && r.Snapshots[0].Snapshot != nil {
		setAside := func(path string) error { return d.Repairs.SetFileAside(path, filepath.Base(path)) }
		return inOrder(begin, func() error { return r.Snapshots[0].RestoreManifest(setAside) })
	}
	// There must be no gap between the new snapshot and the log, or the missing entries would never be applied.
	if d.Opened+1 < d.Log.FirstIndex() {
		return errNotEnough
	}
	_, err := d.snapshotMachine(r, begin)
	return err
}

// snapshotMachine replaces all snapshots with a new snapshot of the state machine, at the index at which it was opened.
func (d *Disk) snapshotMachine(r *recovery.Remains, begin func() error) (snapshot.Meta, error) {
	meta, exact, err := r.MetaAt(d.Opened)
	if err != nil {
		return meta, err
	}
	// The snapshot needs the exact term and membership. With a guess, this member could disagree about the quorum.
	if d.Machine == nil || !exact {
		return meta, errNotEnough
	}
	// The new snapshot is built beside the old ones, which stay until it is verified and durable.
	staged, err := d.openStaging()
	if err != nil {
		return meta, err
	}
	draft, err := staged.Draft()
	if err != nil {
		return meta, err
	}
	defer draft.Abort()
	if err := d.Machine.Checkpoint(draft.Dir()); err != nil {
		return meta, err
	}
	if _, err := draft.Commit(meta); err != nil { // verifies the files
		return meta, err
	}
	return meta, inOrder(begin,
		// Copy the membership to the repairs file first. The old snapshot may hold the only other copy, which a crash
		// during the replacement would lose.
		func() error { return d.Repairs.Update(func(r *datadir.DamageRecord) { r.Membership = &meta }) },
		func() error { return d.replaceSnapshots(event.RepairRebuilt) })
}

// rewriteLog replaces the log with its intact suffix, if a snapshot or the state machine covers all earlier entries.
func (d *Disk) rewriteLog(r *recovery.Remains, begin func() error) error {
	// Give up if the end of the log may be lost. A member with peers must never forget a vote or an acknowledged entry.
	if r.OpenEnd || !r.Alone && (r.LostEnd || r.Log.StaleHard || r.Log.Torn) {
		return errNotEnough
	}
	d.openMachineEarly()
	if d.machineErr != nil && !errors.Is(d.machineErr, statemachine.ErrDamaged) {
		return d.machineErr
	}
	// continues reports whether the log is intact after index, so that it can be replayed onto a snapshot at index.
	continues := func(index uint64) bool { return r.Log.Reach(index, raftlog.Intact) >= r.Last }
	var base snapshot.Meta
	var err error
	switch {
	case d.Opened > r.Last: // the end of the log is lost, although its files don't show that
		return errNotEnough
	case len(r.Snapshots) > 0 && continues(r.Snapshots[0].Index) && d.canStartFrom(r.Snapshots[0]):
		base, err = r.Snapshots[0].Snapshot.Meta, begin()
	case continues(d.Opened):
		base, err = d.snapshotMachine(r, begin)
	default:
		return errNotEnough
	}
	if err != nil {
		return err
	}
	// Don't reuse the number of a lost log segment, because an operator may put that file back.
	number := max(r.Log.Segment, d.Repairs.Record().Segment) + 1
	// Save the number of the new log segment before creating it. After a crash, setOldLogAside needs that number to
	// move the damaged segments to safety; otherwise raftlog.Open would delete them.
	if err := d.Repairs.Update(func(r *datadir.DamageRecord) { r.Repair.NewSegment = number }); err != nil {
		return err
	}
	return r.Log.Rewrite(number, raftlog.Mark{Index: base.Index, Term: base.Term}, r.Last, r.HardState())
}

// canStartFrom reports whether a snapshot is intact enough for the member to start from it.
func (d *Disk) canStartFrom(s snapshot.Remains) bool {
	return s.Snapshot != nil && (d.Opened >= s.Index || s.Verify(snapshot.FullSpeed) == nil)
}

// setOldLogAside moves the damaged log segments to the "damaged" folder after rewriteLog has replaced them. Otherwise
// raftlog.Open would delete them.
func (d *Disk) setOldLogAside() error {
	names, err := raftlog.SegmentsBefore(d.Dir.FS(), d.Dir.LogPath(), d.Repairs.Record().Repair.NewSegment)
	for _, name := range names {
		if err == nil {
			err = d.Repairs.SetFileAside(filepath.Join(d.Dir.LogPath(), name), filepath.Join(string(datadir.PartLog), name))
		}
	}
	return err
}
