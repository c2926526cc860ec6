package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// Effects is what the caller of a [Replica] has to carry out. The elements of each slice are in the order in which
// they must be carried out.
type Effects struct {
	Send      []Outgoing        // may be sent at once
	Append    []Append          // for the log writer
	Apply     []Apply           // for the applier
	Snapshots []*raftpb.Message // MsgSnap: send the snapshot, then call SnapshotSent
	Dropped   []Dropped         // commands that were not applied and never will be
	Unknown   []uint64          // numbers of commands that must get no result, but may be applied; handle before Apply
	Reads     []ReadDone
	Replies   []Reply
	// OwnChanges are membership changes about this member itself, to be sent to the
	// leader.
	OwnChanges []wire.Change
	Events     []event.Event

	TakeSnapshot      bool               // a follower needs a newer snapshot than the newest one
	MembershipChanged bool               // see Replica.Membership
	Removed           *cluster.Tombstone // this member was removed from the cluster
	LostEntries       *LostEntries       // this member must stop, because its disk has lost data
	Diverged          *Diverged          // the cluster must stop, because its leader has lost data
}

// LostEntries says that this member acknowledged entries that are missing from its
// log.
type LostEntries struct {
	Leader cluster.NodeID // the leader that got the acknowledgement
	Acked  uint64         // highest acknowledged index
	Last   uint64         // last index of the log, without entries that are known to differ from the leader's
}

// Outgoing is a batch of messages for one peer.
type Outgoing struct {
	To    cluster.NodeID
	Batch *wire.Batch
}

// Append is one write to the Raft log, with the messages that may be sent when it is done.
type Append struct {
	Entries   []*raftpb.Entry
	HardState *raftpb.HardState // nil if unchanged
	// Snapshot, if not nil, replaces the whole log. The caller must restore the state machine from it before passing
	// this Append to [Replica.Appended].
	Snapshot *raftpb.Snapshot
	Sync     bool       // the job must be durable before it is done
	Durable  []Outgoing // messages to send when the job is done
	EndDoubt bool       // the log must record that it is complete; see [Doubt]

	vote               bool              // contains a vote; see votesPending
	confirmsConfChange bool              // see Replica.confirmsConfChange
	self               []*raftpb.Message // messages to raft itself when the job is done
}

// Bytes returns the size of the data in a's entries.
func (a *Append) Bytes() (n int) {
	for _, e := range a.Entries {
		n += len(e.GetData())
	}
	return n
}

// Apply is a batch of committed entries to be applied to the state machine.
type Apply struct {
	Entries []*raftpb.Entry // consecutive, never empty
	self    []*raftpb.Message
}

// Through returns the index of the last entry.
func (a Apply) Through() uint64 { return a.Entries[len(a.Entries)-1].GetIndex() }

// Dropped identifies commands of this member that were not applied and never will be:
// Count commands, with sequence numbers starting at First.
type Dropped struct {
	First      uint64
	Count      uint64
	Overloaded bool // the leader had too many commands waiting

	TooFewCopies bool // the policy refuses writes; see [cluster.Policy.MinCopies]
}

// ReadDone reports that a linearizable read may proceed: the state machine has applied
// everything that was committed when the read began. Token is the number that the caller
// passed to [Replica.Read] to identify the read.
type ReadDone struct {
	Token uint64
	Index uint64 // applied index
}

// Reply is the response to a request for a membership change. Token is the number that the
// caller passed to [Replica.Change] to identify the request.
type Reply struct {
	Token  uint64
	Change wire.ChangeReply
}
