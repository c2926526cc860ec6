package recovery

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wording"
)

// ErrUnfit is returned if a cluster can't be re-formed around a member. The error text
// gives the reason and what to do instead. Nothing was changed.
var ErrUnfit = errors.New("a cluster can't be re-formed from this directory")

// Options configures [Inspect] and [ForceNew]. The zero value is usable.
type Options struct {
	FS fsys.FS // nil: fsys.OS

	// Cluster is the expected name of the cluster. It protects against the wrong directory.
	// "" accepts any.
	Cluster string
	// Outdated allows ForceNew on a member that an earlier ForceNew has excluded from the cluster. The cluster created
	// by the earlier call is then abandoned, with all its later writes. Outdated also allows ForceNew on a member whose
	// disk was rolled back to an older state.
	Outdated   bool
	VoterZones []string // see muster.RecoverOptions
	// GuardRevisions makes ForceNew fail if a kv.Store could reuse the revisions of lost writes. A Command that raises
	// the revision avoids that failure.
	GuardRevisions bool

	member.ReformOptions // ForceNew sets Policy
}

// Outcome is the result of [ForceNew]; see muster.Reformation.
type Outcome struct {
	cluster.Inspection
	Kept, Unknown uint64
	Lost          []cluster.Tombstone
	Before        bool
	LostEnd       bool
}

// Inspect reads the data directory of a stopped member. It changes neither the state file nor the log, so that the
// member can still detect a damaged end of the log when it starts. If a crash has interrupted an operation that the
// member will finish at startup, the report shows the finished result. Inspect returns the errors of packages datadir,
// raftlog and snapshot, such as [datadir.ErrInUse] if the node is running.
func Inspect(dir string, opt Options) (cluster.Inspection, error) {
	p, err := open(dir, opt)
	if err != nil {
		return cluster.Inspection{}, err
	}
	r := p.report()
	return r, p.close()
}

// InspectRunning is like [Inspect] for the directory of a member that runs.
func InspectRunning(dir *datadir.Dir, self wire.Identity, held member.Recovered) cluster.Inspection {
	return (&stopped{dir: dir, self: self, held: held}).report()
}

// InspectDamaged is like [Inspect] for a directory whose repair is about to begin. cause is the damage.
func InspectDamaged(dir *datadir.Dir, cause error) (cluster.Inspection, error) {
	p := &stopped{dir: dir, cause: cause}
	if err := p.readRemains(); err != nil {
		return cluster.Inspection{}, err
	}
	return p.report(), nil
}

// ForceNew re-forms the cluster around a stopped member; see the package documentation.
// The caller should compare the members with [Inspect] first.
//
// The result is durable on return. If ForceNew is interrupted, either nothing has changed,
// or the next start of the member or the next call completes the change. The errors are
// [ErrUnfit] and those of Inspect.
func ForceNew(dir string, opt Options) (Outcome, error) {
	p, err := open(dir, opt)
	if err != nil {
		return Outcome{}, err
	}
	out, err := p.forceNew(opt)
	return out, cmp.Or(err, p.close())
}

// TimeForFirstTerm returns the current time, from which a restored or re-formed cluster derives its first term. It
// sleeps briefly first, so that the clock advances between two recoveries even in virtual time. Otherwise the new term
// might not exceed the terms already used.
func TimeForFirstTerm(c clock.Clock) time.Time {
	time.Sleep(time.Millisecond)
	return c.Now()
}

// stopped is the open data directory of a stopped member.
type stopped struct {
	dir  *datadir.Dir
	log  *raftlog.Log
	self wire.Identity
	held member.Recovered

	writable bool // the log is opened for writing

	// These fields are set if the directory is damaged. log is nil then.
	cause    error
	stateErr error
	damage   string // for cluster.Inspection.Damage
}

// open opens and reads a data directory. A damaged one must have enough intact files to determine the member's
// identity, last log entry and membership. Otherwise open returns the error of the damage, with advice added.
func open(path string, opt Options) (*stopped, error) {
	dir, cause := datadir.Open(path, datadir.Options{FS: opt.FS, Offline: true})
	if cause == nil {
		p := &stopped{dir: dir}
		if cause = p.read(); cause == nil {
			return p, nil
		}
		_ = p.close()
	}
	if !IsDamage(cause) {
		return nil, cause
	}
	dir, err := datadir.OpenDamaged(path, opt.FS)
	if err != nil {
		return nil, cause
	}
	p := &stopped{dir: dir, cause: cause}
	if err := p.readRemains(); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return p, nil
}

func (p *stopped) read() error {
	id := p.dir.Identity()
	p.self = wire.Identity{Incarnation: id.Incarnation, NodeID: id.Incarnation.NodeID(), Name: id.Name}
	last, err := p.checkLogComplete()
	if err != nil {
		return err
	}
	if p.log, err = raftlog.Open(p.dir.LogPath(), raftlog.Options{FS: p.dir.FS(), ReadOnly: !p.writable}); err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	snapshots, err := snapshot.Open(p.dir.SnapshotPath(), p.dir.FS())
	if err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}
	if p.log.LastIndex() < last {
		return member.ErrLogIncomplete
	}
	if snapshots.Newest() != nil { // the state is saved before the first snapshot
		if err := p.dir.Verify(datadir.PartState); err != nil {
			return err
		}
	}
	p.held, err = member.Recover(p.self, p.log, snapshots, p.dir)
	if err == nil && p.held.State.Begun && p.held.SnapshotIndex == 0 {
		return fmt.Errorf("%w: the snapshot in %s is gone", member.ErrCorrupt, p.dir.SnapshotPath())
	}
	return err
}

// checkLogComplete returns an error if the log's tail was lost. The remaining segments can't show that, so it consults
// the damage record. On success it returns the log's last index at the latest clean shutdown, or 0 if unknown.
func (p *stopped) checkLogComplete() (last uint64, err error) {
	repairs, err := datadir.OpenDamageTracker(p.dir)
	if err != nil {
		return 0, err
	}
	newest, err := raftlog.NewestSegment(p.dir.FS(), p.dir.LogPath())
	r := repairs.Record()
	if err == nil && (newest < r.Segment || r.Repair.LogIncomplete) {
		return 0, member.ErrLogIncomplete
	}
	if stop := r.StopAfter(newest); stop != nil {
		last = stop.LastIndex
	}
	return last, err
}

// reread closes the log and reads everything again.
func (p *stopped) reread() error {
	if p.cause != nil {
		return p.readRemains()
	}
	if err := p.log.Close(); err != nil {
		return err
	}
	p.log = nil
	return p.read()
}

func (p *stopped) close() error {
	var err error
	if p.log != nil {
		err = p.log.Close()
	}
	return errors.Join(err, p.dir.Close())
}

func (p *stopped) report() cluster.Inspection {
	h, id := &p.held, p.dir.Identity()
	all := &h.Replayed.Membership
	r := cluster.Inspection{
		Dir: p.dir.Path(), Name: p.self.Name, ID: p.self.NodeID, Incarnation: p.self.Incarnation, Epoch: id.Epoch,
		Cluster: all.Cluster, ClusterID: h.State.ClusterID, Generation: max(all.Generation, h.State.Generation),
		Stage: string(cmp.Or(h.State.Stage, wire.Blank)), Restored: h.State.Restored != nil, NodeRole: h.State.NodeRole,
		Term: h.Term, LastTerm: h.LastTerm, LastIndex: h.Last, First: h.First, Committed: h.Commit, Snapshot: h.SnapshotIndex,
		Members: all.Members, Removed: all.Removed, Joint: h.Replayed.Joint, Damage: p.damage, HasToken: all.Keyring != "",
		LogInDoubt: h.Doubt != raftlog.Doubt{}, Policy: all.Policy, Duplicate: h.State.IsDuplicate(), ReformedBy: all.ReformedBy,
	}
	kept := h.State.Successor.Kept
	sameHistory := kept.Generation == r.Generation && kept.ReformedBy == r.ReformedBy && len(h.State.Diverged) == 0
	if h.State.Outdated != "" && sameHistory {
		r.SharedIndex, r.SharedRevision = kept.Committed, kept.Revision
	}
	if h.State.Outdated == "" && h.State.Newer > r.Generation {
		r.MissedGenerations = h.State.Newer - r.Generation
	}
	r.Outdated = cmp.Or(h.State.Outdated, member.RolledBackCause(h.State.RolledBack))
	if keep, ok := h.State.BetterCopy(r.ID); ok && h.State.Outdated == "" {
		r.Outdated = fmt.Sprintf("the cluster has lost acknowledged writes, which %s has: keep the data directory of %[1]s", keep)
	} else if h.State.Outdated == "" {
		r.BestCopy = len(h.State.Diverged) > 0
	}
	r.CompleteAsOf = p.completeAsOf(&r)
	r.Unfit = p.unfit(&r)
	return r
}

// completeAsOf returns the time up to which the member has all acknowledged writes, or the zero time.
func (p *stopped) completeAsOf(r *cluster.Inspection) time.Time {
	lag := p.held.Lag
	if lag.Index == 0 {
		if _, err := p.dir.LoadLag(&lag); err != nil {
			return time.Time{}
		}
	}
	// Ignore the saved time if the member's ID has changed, the cluster was re-formed, or the log has lost entries.
	if lag.Index == 0 || lag.Index > r.LastIndex || lag.Self != r.ID || lag.Generation != r.Generation ||
		r.Damage != "" || r.Outdated != "" {
		return time.Time{}
	}
	return lag.AsOf
}

// unfit returns why the cluster can't be re-formed around the member, or "".
func (p *stopped) unfit(r *cluster.Inspection) string {
	h := &p.held
	_, lacksWrites := h.State.BetterCopy(r.ID)
	switch {
	case h.State.Stage == wire.Removed:
		return fmt.Sprintf("it was removed from the cluster at index %d: take another member's", h.State.Tombstone)
	case h.State.Stage != wire.InCluster:
		return "it was never a member of a cluster, so there is nothing to keep: start it anew"
	case !r.NodeRole.StoresData():
		return fmt.Sprintf("it is a %s, which has no data: take another member's", r.NodeRole)
	case h.SnapshotIndex == 0:
		return "it holds no snapshot and no log, so it knows nothing of what the cluster held: take another member's"
	case h.Replayed.Removed != nil || r.Role() == 0:
		return "its log holds its own removal: take another member's"
	case h.State.Outdated != "":
		return wording.UnfitOutdated
	case lacksWrites:
		return wording.UnfitDiverged
	case h.State.RolledBack != "":
		return wording.UnfitRolledBack
	}
	if record, _ := p.dir.LoadDiffers(r.ID, r.Generation); record.Differs {
		return wording.UnfitDiffers
	}
	return ""
}

// mayReuseRevisions reports whether the member may have a kv.Store, and may lack acknowledged writes.
func (p *stopped) mayReuseRevisions(r *cluster.Inspection) bool {
	hasAll := len(r.Members) == 1 && !r.Joint && !r.Restored && r.MissedGenerations == 0 && !r.LogInDoubt && !r.NeedsOutdated()
	return !hasAll && !filekind.ProgramOf(p.dir.FS(), p.dir.Path()).IsForeign()
}

func (p *stopped) forceNew(opt Options) (Outcome, error) {
	r := p.report()
	if opt.Outdated && r.NeedsOutdated() {
		r.Unfit = ""
	}
	name := opt.Cluster
	switch {
	case r.Unfit != "":
		return Outcome{Inspection: r}, fmt.Errorf("%w: %s", ErrUnfit, r.Unfit)
	case name != "" && name != r.Cluster:
		return Outcome{Inspection: r}, fmt.Errorf("%w: it belongs to cluster %q, not %q; check the path of the directory",
			ErrUnfit, r.Cluster, name)
	}
	if opt.GuardRevisions && len(opt.Command) == 0 && p.mayReuseRevisions(&r) {
		return Outcome{Inspection: r}, fmt.Errorf("%w: nothing was changed, because the revisions of lost writes would be used again; "+
			"run `muster recover force-new`, pass kv.EncodeBump's command to Recover, or set KeepRevisions", member.ErrConfig)
	}
	var err error
	if opt.Policy, err = recoveryPolicy(&r, opt); err != nil {
		return Outcome{Inspection: r}, err
	}
	// Open the log for writing only after all checks: doing so drops a torn record, and a refusal must change nothing.
	p.writable = true
	if err := p.reread(); err != nil {
		return Outcome{Inspection: r}, err
	}
	// A repeated call must not increment the generation (the count of recoveries) again. If two members are re-formed
	// by mistake, equal generations reveal the conflict, whereas a higher one would silently win.
	out := Outcome{Before: p.held.Reformed() && r.Outdated == "", LostEnd: r.LogInDoubt}
	if out.Before && len(opt.Command) > 0 && !bytes.Equal(opt.Command, p.held.State.Reform.Command) {
		out.Before = false // the earlier call had another command, or none
	}
	if !out.Before {
		if err := p.setDamagedStateAside(); err != nil {
			return Outcome{Inspection: r}, err
		}
		if err := p.held.DecideReform(p.self.NodeID, opt.ReformOptions, p.dir); err != nil {
			return Outcome{Inspection: r}, err
		}
	}
	index := p.held.State.Reform.Index
	out.Kept, out.Unknown = p.held.State.Reform.Kept(), p.held.State.Reform.Unknown
	// Reading an intact directory again appends the log entry of the decision, as it would after a crash.
	if err := p.reread(); err != nil {
		return Outcome{Inspection: r}, err
	}
	out.Inspection = p.report()
	for _, t := range out.Removed {
		if t.Index == index {
			out.Lost = append(out.Lost, t)
		}
	}
	return out, nil
}
