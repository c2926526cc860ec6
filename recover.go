package muster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Inspection describes the data directory of a stopped node.
type Inspection struct {
	Dir         string              `json:"dir"`
	Name        string              `json:"name"`
	ID          cluster.NodeID      `json:"id"`
	Incarnation cluster.Incarnation `json:"incarnation"`
	Epoch       uint64              `json:"epoch"` // number of starts

	Cluster    string            `json:"cluster,omitempty"` // its name; "" if the node doesn't know one yet
	ClusterID  cluster.ClusterID `json:"cluster_id"`
	Generation uint64            `json:"generation"`
	ReformedBy cluster.NodeID    `json:"reformed_by,omitempty"` // see [replicated.Membership.ReformedBy]
	Stage      string            `json:"stage"`                 // blank, promised, accepted, member or removed

	// Restored is true if a restore has created the directory, and the node has not yet founded or
	// joined a cluster.
	Restored bool `json:"restored,omitempty"`
	// NodeRole is the role with which the node runs. The log of a witness has no data.
	NodeRole cluster.NodeRole `json:"node_role,omitempty"`

	Term      uint64 `json:"term"` // the highest known term
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
	First     uint64 `json:"first_index"` // of the log; earlier entries are in the snapshot
	Committed uint64 `json:"committed"`   // as far as this member knows; later entries may have been committed too
	Snapshot  uint64 `json:"snapshot"`    // index of the newest snapshot; 0: none

	// Members is the membership as of the last log entry, even if that entry is not
	// committed.
	Members []cluster.Member       `json:"members"`
	Removed []replicated.Tombstone `json:"removed,omitempty"`
	Joint   bool                   `json:"joint"` // the log ends in a joint configuration
	Policy  cluster.Policy         `json:"policy,omitzero"`

	// SharedIndex is the last log index that this member is known to share with a cluster that [Recover] rebuilt
	// without it. The new cluster may lack all later entries. SharedRevision is that recovery's
	// [RecoverOptions.Revision]. Each is 0 if unknown or if there was no such recovery.
	SharedIndex    uint64 `json:"shared_index,omitempty"`
	SharedRevision int64  `json:"shared_revision,omitempty"`

	// MissedGenerations is the number of recoveries from a lost quorum that this member has heard of, but that its log
	// doesn't contain yet. If it is above 0, Members is outdated, and the voters listed there can't elect a leader.
	MissedGenerations uint64 `json:"missed_generations,omitempty"`

	// Outdated, if not empty, explains why this member appears outdated: either ForceNew on another member excluded it
	// from the cluster, or its disk was rolled back.
	Outdated string `json:"outdated,omitempty"`
	Unfit    string `json:"unfit,omitempty"` // why no cluster can be re-formed around this member; "" if one can

	// Damage describes any corruption found in the data directory. The member repairs it when it starts after ForceNew.
	// Start fails if the repair needs entries that are missing from the state machine; see [OpenRemains].
	Damage string `json:"damage,omitempty"`

	// LogInDoubt is true if the end of the log was incomplete or damaged. The member may have acknowledged writes
	// after LastIndex, which only other members still have.
	LogInDoubt bool `json:"log_in_doubt,omitempty"`

	// BestCopy is true if the cluster has stopped because other members have lost acknowledged writes, and should be
	// recovered from this member's data.
	BestCopy bool `json:"best_copy,omitempty"`

	// Duplicate is true if the member has stopped serving because its cluster was founded by mistake, beside an existing
	// one. Re-forming the cluster from this member keeps the duplicate instead of the original.
	Duplicate bool `json:"duplicate,omitempty"`

	// CompleteAsOf is a time on this member's clock. The member has every write acknowledged before then, so a recovery
	// from it can lose only later writes. The time is measured while Policy.VoterZones is set, and is zero if unknown.
	CompleteAsOf time.Time `json:"complete_as_of,omitzero"`
}

// Role returns the role of this member at the end of the log, or 0 if it is no member.
func (r *Inspection) Role() cluster.Role { return (*recovery.Report)(r).Role() }

// NeedsOutdated reports whether [ForceNew] would refuse this directory unless [ForceNewOptions.Outdated] is set. If so,
// r.Unfit gives the reason.
func (r *Inspection) NeedsOutdated() bool { return (*recovery.Report)(r).NeedsOutdated() }

// LacksWrites reports whether the cluster has stopped because this member lacks acknowledged writes that another
// member has. Outdated names that member.
func (r *Inspection) LacksWrites() bool { return (*recovery.Report)(r).LacksWrites() }

// Compare returns a positive number if r is the better member to re-form the cluster around. It is the only place
// where survivors are ranked. The first of these that differs decides:
//
//  1. A member whose role stores no data is worse than any other.
//  2. The higher generation is better.
//  3. BestCopy is better, and LacksWrites is worse.
//  4. The log that is more up to date is better (Raft thesis, section 3.6.1), even that of a learner or a damaged one.
//  5. A member that is not Unfit is better, then one without Damage, one without LogInDoubt, and a voter.
func (r *Inspection) Compare(o *Inspection) int {
	prefer := func(is func(*Inspection) bool) int {
		switch {
		case is(r) == is(o):
			return 0
		case is(r):
			return 1
		}
		return -1
	}
	return cmp.Or(
		prefer(func(x *Inspection) bool { return x.NodeRole.StoresData() }),
		cmp.Compare(r.Generation, o.Generation),
		prefer(func(x *Inspection) bool { return x.BestCopy }),
		prefer(func(x *Inspection) bool { return !x.LacksWrites() }),
		r.CompareLog(o),
		prefer(func(x *Inspection) bool { return x.Unfit == "" }),
		prefer(func(x *Inspection) bool { return x.Damage == "" }),
		prefer(func(x *Inspection) bool { return !x.LogInDoubt }),
		prefer(func(x *Inspection) bool { return x.Role() == cluster.Voter }),
	)
}

// CompareLog is like Compare, but compares only the logs: by number of quorum recoveries, last term and last index.
func (r *Inspection) CompareLog(o *Inspection) int {
	end := replicated.LogEnd{Generation: r.Generation, Term: r.LastTerm, Index: r.LastIndex}
	return end.Compare(replicated.LogEnd{Generation: o.Generation, Term: o.LastTerm, Index: o.LastIndex})
}

// VoterZonesAfter returns the voter zones that would result from calling [Recover] with opt on this member, or nil if
// the cluster has none. It returns ErrConfig if opt.VoterZones is invalid, or is required but not set.
func (r *Inspection) VoterZonesAfter(opt RecoverOptions) ([]string, error) {
	zones, err := (*recovery.Report)(r).VoterZonesAfter(opt.Survivors, opt.VoterZones)
	return zones, classify(err)
}

// Report is the name under which [Reformation] embeds an [Inspection].
type Report = Inspection

// Reformation is the result of ForceNew.
type Reformation struct {
	Report                         // the data directory afterwards
	Kept    uint64                 `json:"kept"`               // index of the last entry of the old cluster
	Unknown uint64                 `json:"unknown"`            // number of entries up to Kept that were not known to be committed
	Lost    []replicated.Tombstone `json:"lost"`               // the removed members, sorted by ID
	Before  bool                   `json:"before"`             // an earlier call had already done it
	LostEnd bool                   `json:"lost_end,omitempty"` // LogInDoubt was true, so acknowledged writes after Kept may be lost
}

// Inspect reads the data directory of a stopped node without changing its content. It needs no
// state machine. Errors: ErrData if the directory is in use, doesn't belong to muster, or is so
// damaged that the end of the log or the membership is unknown; ErrDisk.
func Inspect(dir string) (Inspection, error) {
	r, err := recovery.Inspect(dir, recovery.Options{})
	return Inspection(r), classify(err)
}

// inspect is like the function [Inspect], but for a node that is running or awaiting repair. Members and Committed
// reflect the last applied entry, except that Members includes nodes added by later entries. Errors: ErrData,
// ErrStopped.
func (n *Node) inspect(ctx context.Context) (Inspection, error) {
	if n.run.inspectDamaged != nil && n.run.second.Load() == nil {
		r, err := n.run.inspectDamaged()
		if err != nil {
			return Inspection{}, fmt.Errorf("%w: %w", ErrData, err)
		}
		return Inspection(r), nil
	}
	held, err := n.node().Recovered(ctx)
	if err != nil {
		return Inspection{}, classify(err)
	}
	self := n.Status().Self // a repair may have replaced the identity with which the directory was opened
	id := wire.Identity{Incarnation: self.Incarnation, NodeID: self.ID, Name: self.Name}
	return Inspection(recovery.InspectRunning(n.run.dir, id, held)), nil
}

// ForceNewOptions are the options of ForceNew. The zero value is valid.
type ForceNewOptions struct {
	// Cluster is the expected name of the cluster, which protects against a wrong directory.
	// Default: any.
	Cluster string
	// Outdated lets ForceNew use a member that an earlier ForceNew excluded (see ErrOldGeneration). Set it if the
	// earlier call kept the wrong member; the wrongly kept member is then excluded in turn. Outdated also allows a
	// rolled-back disk (see ErrRolledBack), which is useful when no other member has more data, and a member whose
	// state differs from the majority's (see ErrStateDiffers).
	Outdated bool
}

// ForceNew re-forms a cluster that has lost its majority for good. The member whose data
// directory is dir becomes the only voter when its node is started again with its usual Config.
// The node must be stopped. The member keeps everything in its log, even entries that were not
// known to be committed. All other members are removed: if they start again with their old data,
// they are refused and stop with ErrOldGeneration. With empty directories they can join.
//
// Data that only other members have is lost. So choose the remaining member whose [Inspection]
// compares highest ([Inspection.Compare]). Make sure that the other members don't run: if they
// are a majority, they continue as a second cluster. The term jumps above theirs; see [Node.Lead].
//
// The result is durable when ForceNew returns. After an error or a crash, call it again to finish
// what it began. Errors: ErrData, ErrDisk.
func ForceNew(dir string, opt ForceNewOptions) (Reformation, error) {
	return Recover(dir, RecoverOptions{ForceNewOptions: opt})
}

// RecoverOptions are the options of [Recover].
type RecoverOptions struct {
	ForceNewOptions
	// Survivors lists the surviving members from which this one was chosen, with Name and PeerAddr set. They need no
	// approval to join.
	//
	// If Survivors is not empty, the other members rejoin automatically. Each one stops with ErrNeedsRepair, joins as a
	// new member at its next start, and only then sets its old files aside. A member stops with ErrOldGeneration
	// instead if its log is ahead of this member's, or has committed entries that this member lacks.
	//
	// In a cluster with [cluster.Policy.VoterZones], no member is removed. Members that stop with ErrNeedsRepair keep
	// their ID and data, and are promoted if they are in VoterZones. A paused policy is resumed.
	Survivors []cluster.Member
	// VoterZones are the zones that vote after the recovery. The default is the zones of the survivors' region; see
	// [Inspection.VoterZonesAfter]. It is ignored in a cluster that doesn't use [cluster.Policy.VoterZones].
	VoterZones []string
	// Revision is an optional, application-defined number that identifies this member's committed state. Members
	// that the recovery has excluded report this number as [Inspection.SharedRevision].
	Revision int64
	// Command is an optional command that the state machine applies after the old cluster's last entry, and before any
	// new command. Use it to make clients notice that writes were lost. If it is set, releases before 0.5.0 can't run
	// in the cluster afterwards.
	Command []byte
}

// Recover is like [ForceNew], with more options.
func Recover(dir string, opt RecoverOptions) (Reformation, error) {
	out, err := recovery.ForceNew(dir, recovery.Options{
		Cluster: opt.Cluster, Outdated: opt.Outdated, Now: recoveryTime(nil), Command: opt.Command, Survivors: opt.Survivors,
		VoterZones: opt.VoterZones, Revision: opt.Revision,
	})
	return Reformation{Inspection(out.Report), out.Kept, out.Unknown, out.Lost, out.Before, out.LostEnd}, classify(err)
}

// Rejoin prepares the data directory of a node that has stopped with ErrOldGeneration. When the node is next started
// with its usual Config, it joins the re-formed cluster under a new ID. It never founds a cluster.
//
// The node may hold writes that the cluster has lost, so Rejoin moves the data to a subdirectory of dir and returns the
// path. muster never deletes that subdirectory. To read the lost writes, pass the path to [OpenRemains] and replay the
// entries after [Inspection.SharedIndex]. The path is "" if the node holds no such writes and will rejoin
// automatically.
//
// After an error or a crash, call Rejoin again. Errors: ErrData, and disk errors.
func Rejoin(dir string) (kept string, err error) {
	kept, err = recovery.Rejoin(dir, recovery.Options{})
	return kept, classify(err)
}

// recoveryTime returns the current time, from which a restored or re-formed cluster derives its first Raft term. It
// sleeps briefly first, so that the clock advances between two recoveries even in virtual time. Otherwise the new term
// might not exceed the terms already used.
func recoveryTime(c clock.Clock) time.Time {
	time.Sleep(time.Millisecond)
	return c.Now()
}

// LastStart returns the time at which the node in dir was last started, or was restored if it has not
// run yet. It returns the zero time if dir has no node or can't be read. Unlike [Inspect], it opens no
// file, so it also works if the node runs or is damaged.
//
// Deprecated: Only muster itself needs it, to choose between its own files and etcd's in a data directory.
func LastStart(dir string) time.Time {
	t, _, _ := datadir.LastStart(fsys.OS, dir)
	return t
}
