package replica

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// shared is what all parts of a [Replica] work with: raft, the log, the membership, the time and the pending effects.
// It refers to none of the parts.
type shared struct {
	cfg       Config
	raft      *raft.RawNode
	basic     raft.BasicStatus // raft's hard and soft state at the last Effects
	termStart uint64           // on a leader, the index of the first entry of its term; 0 on other members
	led       uint64           // last term that this process has led; 0 if none

	storage     *storage
	last        uint64 // last index of the log, including entries that are not stored yet
	outline     outline
	confs       []uint64 // indexes of the configuration changes that are not known to be committed, ascending
	startCommit uint64   // commit index when this process started; see eventAt

	applied    uint64
	membership cluster.Membership // at the applied index
	conf       *raftpb.ConfState  // at the applied index

	tick        uint64
	leaderAt    uint64 // tick at which the leader was last heard from
	leaderSince uint64 // tick at which the leader last changed or was lost
	stallTicks  uint64 // the StallLimit in ticks

	out   Effects
	sends outbox
}
