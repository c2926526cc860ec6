package muster

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/recovery"
)

// Inspection describes the data directory of a stopped node. [cluster.Inspection.Compare] ranks the survivors of a
// lost majority.
type Inspection = cluster.Inspection

// Reformation is the result of [Recover] and [ForceNew].
type Reformation struct {
	Inspection                     // the data directory afterwards
	Kept       uint64              `json:"kept"`               // index of the last entry of the old cluster
	Unknown    uint64              `json:"unknown"`            // number of entries up to Kept that were not known to be committed
	Lost       []cluster.Tombstone `json:"lost"`               // the removed members, sorted by ID
	Before     bool                `json:"before"`             // an earlier call had already done it
	LostEnd    bool                `json:"lost_end,omitempty"` // LogInDoubt was true, so acknowledged writes after Kept may be lost
}

// Inspect reads the data directory of a stopped node without changing its content. It needs no
// state machine. Errors: ErrData if the directory is in use, doesn't belong to muster, or is so
// damaged that the end of the log or the membership is unknown; ErrDisk.
func Inspect(dir string) (Inspection, error) {
	r, err := recovery.Inspect(dir, recovery.Options{})
	return r, recovery.Classify(err)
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
	// KeepRevisions lets a cluster with package kv or server use the revisions of lost writes again. Clients that watch
	// then miss changes without an error. By default, such a cluster needs [RecoverOptions.Command]; see kv.EncodeBump.
	KeepRevisions bool
}

// ForceNew re-forms a cluster that has lost its majority for good. The member whose data
// directory is dir becomes the only voter when its node is started again with its usual Config.
// The node must be stopped. The member keeps everything in its log, even entries that were not
// known to be committed. All other members are removed: if they start again with their old data,
// they are refused and stop with ErrOldGeneration. With empty directories they can join.
//
// Data that only other members have is lost. So choose the remaining member whose [Inspection]
// compares highest ([cluster.Inspection.Compare]). Make sure that the other members don't run: if they
// are a majority, they continue as a second cluster. The term jumps above theirs; see [Node.Lead].
//
// The result is durable when ForceNew returns. After an error or a crash, call it again to finish
// what it began. Errors: ErrData, ErrDisk, and ErrConfig; see [ForceNewOptions.KeepRevisions].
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
	// VoterZones are the zones that vote after the recovery. The default is the zones of the survivors' region. If
	// those are unclear, Recover returns ErrConfig. VoterZones is ignored in a cluster that doesn't use
	// [cluster.Policy.VoterZones].
	VoterZones []string
	// Revision is an optional, application-defined number that identifies this member's committed state. Members
	// that the recovery has excluded report this number as [cluster.Inspection.SharedRevision].
	Revision int64
	// Command is an optional command that the state machine applies after the old cluster's last entry, and before any
	// new command. Use it to make clients notice that writes were lost.
	Command []byte
}

// Recover is like [ForceNew], with more options.
func Recover(dir string, opt RecoverOptions) (Reformation, error) {
	out, err := recovery.ForceNew(dir, recovery.Options{
		Cluster: opt.Cluster, Outdated: opt.Outdated, Now: recovery.TimeForFirstTerm(nil), Command: opt.Command, Survivors: opt.Survivors,
		VoterZones: opt.VoterZones, Revision: opt.Revision, GuardRevisions: !opt.KeepRevisions,
	})
	return Reformation(out), recovery.Classify(err)
}

// Rejoin prepares the data directory of a node that has stopped with ErrOldGeneration. When the node is next started
// with its usual Config, it joins the re-formed cluster under a new ID. It never founds a cluster.
//
// The node may hold writes that the cluster has lost, so Rejoin moves the data to a subdirectory of dir and returns the
// path. muster never deletes that subdirectory. To read the lost writes, pass the path to [OpenRemains] and replay the
// entries after [cluster.Inspection.SharedIndex]. The path is "" if the node holds no such writes and will rejoin
// automatically.
//
// After an error or a crash, call Rejoin again. Errors: ErrData, and disk errors.
func Rejoin(dir string) (kept string, err error) {
	kept, err = recovery.Rejoin(dir, recovery.Options{})
	return kept, recovery.Classify(err)
}
