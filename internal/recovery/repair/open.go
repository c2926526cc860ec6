package repair

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/statemachine"
)

// Options configures [Open].
type Options struct {
	Dir     datadir.Options
	Log     raftlog.Options // Open sets FS and Accept
	Machine statemachine.Machine
	Server  bool // the node is that of a server

	// Accept validates the member's saved state before the log and the state machine are opened. An error aborts Open.
	Accept func(*member.State) error

	// NoScrub lets the member start on a state machine that is known to be damaged, if nothing can replace it.
	NoScrub bool
}

// need is what the repair of a data directory needs from other members.
type need int

const (
	needNothing need = iota
	needSnapshot
	needIdentity
)

// Disk is an open data directory. If [Disk.NeedsPeers] is true, its Log may be nil and its Identity
// zero, and no member may run on it until [Disk.FromPeers] has succeeded.
type Disk struct {
	member.Disk // without Pin
	Dir         *datadir.Dir
	Identity    datadir.Identity
	Repairs     *datadir.DamageTracker

	opt   Options
	state member.State
	need  need
	peers []string // addresses of the other members, as far as the disk knows them

	identityErr error // why the identity could not be read
	machineErr  error // why openMachineEarly could not open the state machine
	ownRepairs  int   // number of parts that repairFromOwnFiles has repaired
}

// Open opens the data directory at path and the state machine. It returns an error for damage
// that can't be repaired, and leaves the damaged files in place.
func Open(path string, opt Options) (*Disk, error) {
	freeFullDisk(path, cmp.Or(opt.Dir.FS, fsys.OS))
	dir, identityErr := datadir.Open(path, opt.Dir)
	// If the identity file is damaged, don't generate a new identity: the existing log belongs to the old one.
	if errors.Is(identityErr, datadir.ErrDamaged) {
		dir, _ = datadir.OpenWithoutIdentity(path, opt.Dir) // identityErr explains a failure better
	}
	if dir == nil {
		return nil, withAdvice(path, identityErr)
	}
	d := &Disk{Disk: member.Disk{State: dir}, Dir: dir, Identity: dir.Identity(), opt: opt, identityErr: identityErr}
	d.opt.Log.FS, d.opt.Log.Accept = dir.FS(), d.acceptLog
	err := d.open()
	// Start again after each repair, so that the rewritten files pass the same checks as any others.
	for errors.Is(err, errRepaired) {
		if d.Log != nil {
			_ = d.Log.Close() // nothing was appended
		}
		d.Log, d.state = nil, member.State{}
		err = d.open()
	}
	if err == nil {
		err = d.recordProgram()
	}
	if err != nil {
		_ = d.Close() // the first error is returned
		return nil, err
	}
	return d, nil
}

// Check is like [Open] for a dry run, and changes nothing. It reads only the identity and the member's state, so the
// result has no log, snapshots or state machine. It returns an error for any damage in those two files.
func Check(path string, opt Options) (*Disk, error) {
	opt.Dir.DryRun = true
	dir, err := datadir.Open(path, opt.Dir)
	if err != nil {
		return nil, withAdvice(path, err)
	}
	d := &Disk{Disk: member.Disk{State: dir}, Dir: dir, Identity: dir.Identity(), opt: opt}
	if _, err := dir.LoadState(&d.state); err != nil {
		return nil, err
	}
	return d, opt.Accept(&d.state)
}

// freeFullDisk deletes snapshots that a start doesn't need, if the disk has no room to start. A state machine that ran
// out of space in Restore leaves such a disk, and can't remove its incomplete copy until it is opened. Errors are left to
// the start, which meets them again.
func freeFullDisk(path string, fs fsys.FS) {
	if u, err := fs.Usage(path); err != nil || u.Free >= ballast.StartBytes/2 {
		return
	}
	dir, err := datadir.OpenDamaged(path, fs) // takes the lock without writing
	if err != nil {
		return
	}
	defer dir.Close()
	store, err := snapshot.Open(dir.SnapshotPath(), fs)
	if err != nil {
		return
	}
	_ = store.DiscardPartial()
	// Keep the older snapshots if they may be the only copy: the state is in memory, or the newest snapshot is damaged.
	_, older := store.Space()
	newest, onDisk := store.Newest(), fsys.TreeBytes(fs, dir.MachinePath()) > 0
	if older > 0 && newest != nil && onDisk && store.Verify(newest, snapshot.FullSpeed) == nil {
		_ = store.Prune()
	}
}

// Program returns the program that runs the node. It is unknown for a witness, which applies no commands, and may run
// in another program than the other members.
func (d *Disk) Program() filekind.Program {
	if _, witness := d.opt.Machine.(member.WitnessMachine); witness {
		return filekind.UnknownProgram
	} else if d.opt.Server {
		return filekind.ServerProgram
	}
	if t := reflect.TypeOf(d.opt.Machine); t.Kind() == reflect.Pointer && // the library doesn't import kv
		t.Elem().PkgPath()+"."+t.Elem().Name() == string(filekind.StoreProgram) {
		return filekind.StoreProgram
	}
	return filekind.LibraryProgram
}

// recordProgram records which program runs the node, so that no tool adds a command that the state machine doesn't
// know.
func (d *Disk) recordProgram() error {
	// A full disk must not prevent the start. The next start tries again.
	if err := datadir.SaveProgram(d.Dir.FS(), d.Dir.Path(), d.Program()); err != nil && !fsys.IsFull(err) {
		return fmt.Errorf("%w: record the program: %w", datadir.ErrFailed, err)
	}
	return nil
}

// NeedsPeers reports whether the disk has damage that only [Disk.FromPeers] can repair.
func (d *Disk) NeedsPeers() bool { return d.need != needNothing }

// Close closes everything that Open has opened.
func (d *Disk) Close() error {
	var errs []error
	if d.Machine != nil {
		errs = append(errs, d.Machine.Close())
	}
	if d.Log != nil {
		errs = append(errs, d.Log.Close())
	}
	return errors.Join(append(errs, d.Dir.Close())...)
}

func (d *Disk) open() (err error) {
	if d.Repairs, err = datadir.OpenDamageTracker(d.Dir); err != nil {
		return err
	}
	// Check the limit on repeated repairs first. Otherwise a node with a failing disk would restart and repair forever.
	if err := d.Repairs.CheckLimits(); err != nil {
		return err
	}
	if d.Snapshots, err = d.openSnapshots(d.Dir.SnapshotPath()); err != nil {
		return err
	}
	stateErr := d.loadState()
	if stateErr != nil && !recovery.IsDamage(stateErr) {
		return stateErr
	}
	if stateErr != nil && d.state.Stage != wire.InCluster {
		return d.require(needIdentity, datadir.PartState, stateErr)
	}
	// A program that lacks a required feature must stop before it opens the log or the state machine. It could take
	// their newer formats for damage, and replace them.
	if err := d.opt.Accept(&d.state); err != nil {
		return err
	}
	switch {
	case d.state.Emptied:
	case d.identityErr != nil:
		err = d.require(needIdentity, datadir.PartIdentity, d.identityErr)
	case stateErr != nil:
		err = d.require(needIdentity, datadir.PartState, stateErr)
	default:
		if err = d.openLog(); recovery.IsDamage(err) {
			err = d.require(needIdentity, datadir.PartLog, err)
		}
	}
	if err != nil {
		return err
	}
	if d.state.Rejoins && !d.state.Stays && !d.NeedsPeers() {
		if err := d.beginRejoin(); err != nil {
			return err
		}
	}
	if err := d.openMachine(); err != nil || d.NeedsPeers() {
		return err
	}
	if err := d.checkSnapshot(); err != nil || d.NeedsPeers() {
		return err
	}
	if err := d.checkMachine(); err != nil {
		return err
	}
	return d.checkPeersFile()
}

// beginRejoin prepares the node to join its cluster under a new ID, because the cluster was re-formed without it after
// a lost quorum; see [member.State.Rejoins].
func (d *Disk) beginRejoin() error {
	d.need = needIdentity
	d.peers, _ = member.KnownPeers(d.Identity.Incarnation.NodeID(), d.opt.Dir.Name, &d.state, d.Disk)
	return d.Repairs.Update(func(r *datadir.DamageRecord) {
		r.Repair.Rejoin = true
		r.Repair.Damage = event.DamageFound{Part: string(datadir.PartLog), Err: member.ErrOldGeneration.Error()}
	})
}

// withAdvice adds advice for the operator to an error about damage that this node can't repair. path is the data
// directory. Other errors are returned unchanged.
func withAdvice(path string, err error) error {
	if !recovery.IsDamage(err) {
		return err
	}
	return wording.Errorf("%w; this node knows no other copy to repair it from: put the file back, or %s; "+
		"if other members run, start this node with an empty data directory and {--join-only}", err, recovery.Advice(path))
}

// loadState reads the member's state file into d.state. If the file is damaged or missing, it returns that error, and
// takes the cluster's ID and members from the snapshot if there is one.
func (d *Disk) loadState() error {
	found, err := d.Dir.LoadState(&d.state)
	snap := d.Snapshots.Newest()
	// If a snapshot exists, a missing state file is damage. The member would look new, and could found a second
	// cluster.
	if err == nil && !found && (snap != nil || d.Snapshots.Unreadable() != nil) {
		err = d.Dir.Verify(datadir.PartState) // the state is saved before the first snapshot
	}
	if recovery.IsDamage(err) && snap != nil && !snap.Membership.ID.IsZero() {
		self, _ := snap.Membership.Member(d.Identity.Incarnation.NodeID()) // the member may have been renamed since
		d.state = member.JoinedState(&snap.Membership, cmp.Or(self.Name, d.opt.Dir.Name))
	}
	return err
}

// openLog opens the Raft log as d.Log. It records the number of the log's new segment, so that the next start notices
// if that file is lost.
func (d *Disk) openLog() (err error) {
	fs, path, known := d.Dir.FS(), d.Dir.LogPath(), d.Repairs.Record()
	if err := fs.MkdirAll(path, 0o700); err != nil {
		return err
	}
	if err := d.setOldLogAside(); err != nil {
		return err
	}
	// Check for a lost log segment before calling raftlog.Open, which creates a segment with the next number.
	newest, err := raftlog.NewestSegment(fs, path)
	switch {
	case err != nil:
		return err
	case known.Repair.LogIncomplete:
		return member.ErrLogIncomplete
	case d.state.Begun && newest < max(known.Segment, 1):
		// The newest segment is lost. The others would open as a valid log that lacks the latest votes and entries.
		return fmt.Errorf("%w: the newest file of the log in %s is gone", member.ErrCorrupt, path)
	}
	if d.Log, err = raftlog.Open(path, d.opt.Log); err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	d.TornLog = d.Log.Torn()
	if known.StopAfter(newest) != nil && d.Log.Doubt() != (raftlog.Doubt{}) {
		// No acknowledged entry is missing: acceptLog has found all entries that the log had at the clean shutdown.
		if err := d.Log.EndDoubt(); err != nil {
			return err
		}
	}
	// Store the number of the new log segment only after the segment exists. Otherwise, after a crash in between, the
	// segment would seem lost. Also forget where the log ended at the last clean shutdown, before new entries are
	// appended.
	return d.Repairs.Update(func(r *datadir.DamageRecord) { r.Segment, r.Stop = newest+1, nil })
}

// acceptLog returns an error if a log that ends at index last has lost entries. Without this check, raftlog.Open would
// take the short log for the result of a crash, and would go on appending to it.
func (d *Disk) acceptLog(last uint64) error {
	if d.state.Begun && last == 0 {
		return fmt.Errorf("%w: the log in %s is empty", member.ErrCorrupt, d.Dir.LogPath())
	}
	newest, err := raftlog.NewestSegment(d.Dir.FS(), d.Dir.LogPath())
	if err != nil {
		return err
	}
	if stop := d.Repairs.Record().StopAfter(newest); stop != nil && last < stop.LastIndex {
		return fmt.Errorf("%w: the log in %s had entries up to %d when the node stopped, but ends at %d",
			member.ErrCorrupt, d.Dir.LogPath(), stop.LastIndex, last)
	}
	d.openMachineEarly()
	// Entries are synced before they are applied, so a log that ends before the applied index is damaged.
	if d.Opened > last {
		return fmt.Errorf("%w: the state machine contains entries up to %d, but the log in %s ends at %d",
			member.ErrCorrupt, d.Opened, d.Dir.LogPath(), last)
	}
	return nil
}

// openMachineEarly opens the state machine to learn its index. It does nothing if opening was already attempted, or if
// the machine's files are to be discarded.
func (d *Disk) openMachineEarly() {
	if d.Machine == nil && d.machineErr == nil && !d.Repairs.Record().Repair.DiscardMachine {
		d.machineErr = d.tryOpenMachine()
	}
}

// openSnapshots opens the snapshot store. If the state machine implements Verifier, the store uses it to check
// snapshots.
func (d *Disk) openSnapshots(path string) (*snapshot.Store, error) {
	var check snapshot.Check
	if v, ok := d.opt.Machine.(statemachine.Verifier); ok {
		check = func(dir string, index uint64, files []string, pace snapshot.Pace) error {
			err := v.VerifyCheckpoint(dir, index, files, pace)
			if errors.Is(err, statemachine.ErrDamaged) {
				return fmt.Errorf("%w: %w", snapshot.ErrDamaged, err)
			}
			return err
		}
	}
	return snapshot.OpenChecked(path, d.Dir.FS(), check)
}

// openMachine opens the state machine. If its files are damaged, it moves them to the folder "damaged" and opens an
// empty state machine, which the member rebuilds from the snapshot and the log.
func (d *Disk) openMachine() error {
	if d.openMachineEarly(); !d.Repairs.Record().Repair.DiscardMachine {
		cause := d.machineErr
		if !errors.Is(cause, statemachine.ErrDamaged) {
			return cause
		}
		// Record the damage before any file is moved, so that a start after a crash continues the repair.
		if err := d.Repairs.Found(datadir.PartMachine, cause); err != nil {
			return err
		}
	}
	// Verify the snapshot before moving the state machine's files aside. If it is unusable, leave them for an operator.
	if !d.NeedsPeers() {
		if err := d.checkSnapshot(); err != nil {
			return err
		}
	}
	err := d.Repairs.Update(func(r *datadir.DamageRecord) { r.Repair.Method = cmp.Or(r.Repair.Method, event.RepairRebuilt) })
	if err != nil {
		return err
	}
	if err := d.Repairs.SetAside(datadir.PartMachine); err != nil {
		return err
	}
	return d.tryOpenMachine()
}

// checkMachine verifies the state machine if unrepaired damage was found in it before the restart. Otherwise the member
// would report itself ready and serve requests until the background check found the damage again.
func (d *Disk) checkMachine() error {
	machine, ok := d.Machine.(statemachine.Verifier)
	if !ok || d.opt.NoScrub || !d.Repairs.Record().MachineDamaged {
		return nil
	}
	cause := machine.Verify(snapshot.FullSpeed)
	if cause == nil {
		return d.Repairs.Update(func(r *datadir.DamageRecord) { r.MachineDamaged = false })
	}
	if !errors.Is(cause, statemachine.ErrDamaged) {
		return cause
	}
	if err := d.Repairs.Found(datadir.PartMachine, cause); err != nil {
		return err
	}
	// The damaged state machine is already open and can't be reopened, so only the next start can rebuild it. Check now
	// that there is a snapshot to rebuild it from, and then return an error that asks for a restart.
	d.Opened = 0
	if err := d.checkSnapshot(); err != nil && !errors.Is(err, errRepaired) {
		return err
	}
	return fmt.Errorf("%w; %w", cause, datadir.ErrNeedsRepair)
}

func (d *Disk) tryOpenMachine() error {
	if _, err := d.Dir.FS().Stat(d.Dir.MachinePath()); err != nil {
		if err := d.Dir.FS().MkdirAll(d.Dir.MachinePath(), 0o700); err != nil {
			return err
		}
		if err := fsys.SyncDir(d.Dir.FS(), d.Dir.Path()); err != nil {
			return err
		}
	}
	opened, err := d.opt.Machine.Open(d.Dir.MachinePath())
	if err != nil {
		return fmt.Errorf("open state machine: %w", err)
	}
	if d.state.DropsBackup() {
		opened = 0
	}
	d.Machine, d.Opened = d.opt.Machine, opened
	return nil
}

// checkPeersFile moves the peers file to the folder "damaged" if it is corrupt. The member rebuilds the file as the
// other members connect.
func (d *Disk) checkPeersFile() error {
	cause := d.Dir.Verify(datadir.PartPeers)
	if !recovery.IsDamage(cause) {
		return cause
	}
	if err := d.Repairs.Found(datadir.PartPeers, cause); err != nil {
		return err
	}
	return d.Repairs.SetAside(datadir.PartPeers)
}

// require arranges for a damaged part of the data directory to be repaired. If the part can be rebuilt from local
// files, require does so and returns errRepaired. Otherwise it records that the member needs n (a snapshot or a new
// identity) from its peers. If no peer can help, it returns the original error with advice for the operator.
func (d *Disk) require(n need, part datadir.Part, cause error) error {
	provenAlone, err := d.repairFromOwnFiles(part, cause)
	if err != nil {
		return err
	}
	peers, alone := member.KnownPeers(d.Identity.Incarnation.NodeID(), d.opt.Dir.Name, &d.state, d.Disk)
	// Other members can repair this one only if it still belongs to their cluster. A repair must not bring back a
	// member that was removed, runs on an old copy of its disk, or was excluded by `recover force-new`.
	excluded := d.state.Outdated != "" && !d.state.Rejoins
	if alone || provenAlone || d.state.Stage != wire.InCluster || d.state.RolledBack != "" || excluded {
		if d.Repairs.Record().Pending() {
			return errors.Join(withAdvice(d.Dir.Path(), cause), d.Repairs.Abandon())
		}
		return withAdvice(d.Dir.Path(), cause)
	}
	d.need, d.peers = n, peers
	if !d.state.NodeRole.StoresData() {
		d.need = needIdentity // the snapshots of the other members have data
	}
	return d.Repairs.Found(part, cause)
}
