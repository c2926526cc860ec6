package replica

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/replicated"
)

// shared holds the state common to all components of a [Replica]: raft, the log, the membership, the clock and the
// pending effects. It has no references back to those components.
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
	membership replicated.Membership // at the applied index
	conf       *raftpb.ConfState     // at the applied index

	tick        uint64
	leaderAt    uint64 // tick at which the leader was last heard from
	leaderSince uint64 // tick at which the leader last changed or was lost
	stallTicks  uint64 // the StallLimit in ticks

	out   Effects
	sends outbox
}

// leads reports whether this member leads and has committed an entry of its term. Only
// then is its commit index up to date (Raft thesis, section 6.4).
func (s *shared) leads() bool {
	return s.termStart > 0 && s.basic.GetCommit() >= s.termStart
}

// canReadIndex reports whether a ReadIndex request can be made now, which needs a known leader. If this member leads,
// it must have committed an entry in its term, because its commit index may be behind until then. Raft checks that
// itself, except in a cluster of one member.
func (s *shared) canReadIndex() bool {
	if s.termStart > 0 {
		return s.leads()
	}
	return s.basic.Lead != raft.None && s.basic.Lead != uint64(s.cfg.Self.ID)
}

// longLeaderless reports whether this member has been without a leader for longer than elections usually take.
func (s *shared) longLeaderless() bool {
	return s.basic.Lead == raft.None && s.tick-s.leaderSince >= uint64(doubtReportTimeouts*s.cfg.ElectionTicks)
}

// propose appends an entry to the leader's log. It fails if there is too much uncommitted data or a leadership transfer
// is in progress; the caller should retry later.
func (s *shared) propose(e *raftpb.Entry) error {
	err := s.raft.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(s.cfg.Self.ID)), Entries: []*raftpb.Entry{e}})
	if err == nil {
		s.last++
	}
	return err
}

func (s *shared) joint() bool { return len(s.conf.GetVotersOutgoing()) > 0 }

// isVoter reports whether a member votes in raft's configuration, or in one half of a joint configuration.
func (s *shared) isVoter(id cluster.NodeID) bool {
	return slices.Contains(s.conf.GetVoters(), uint64(id)) || slices.Contains(s.conf.GetVotersOutgoing(), uint64(id))
}

// isRemote reports whether a member is a learner outside the zones in which the policy allows voters. It is false while
// the member still votes in one half of a joint configuration.
func (s *shared) isRemote(id cluster.NodeID) bool {
	m, _ := s.membership.Member(id)
	return replicated.IsRemote(s.membership.Policy, m) && !s.isVoter(id)
}

// isQuorum reports whether the voters for which ok returns true are a quorum.
func (s *shared) isQuorum(ok func(cluster.NodeID) bool) bool {
	// A joint configuration needs a majority of both the new and the old voters.
	for _, voters := range [][]uint64{s.conf.GetVoters(), s.conf.GetVotersOutgoing()} {
		n := 0
		for _, id := range voters {
			if ok(cluster.NodeID(id)) {
				n++
			}
		}
		if len(voters) > 0 && n <= len(voters)/2 {
			return false
		}
	}
	return true
}

// electable returns the voters whose node role allows them to lead.
func (s *shared) electable() []cluster.NodeID {
	return slices.DeleteFunc(s.membership.Voters(), func(id cluster.NodeID) bool {
		m, _ := s.membership.Member(id)
		return !m.NodeRole.MayLead()
	})
}

// votersChecksum returns a checksum of the voters' IDs. It returns 0 while the voters may be changing.
func (s *shared) votersChecksum() uint64 {
	if len(s.confs) > 0 || s.joint() {
		return 0
	}
	return encodeVoters(s.conf.GetVoters())
}

// effectivePolicy returns the cluster's policy. Settings that the cluster has not
// changed come from this member's configuration.
func (s *shared) effectivePolicy() cluster.Policy { return s.membership.Policy.Or(s.cfg.Policy) }

func (s *shared) policy() membership.Policy {
	return membership.PolicyOf(s.effectivePolicy(), s.cfg.Tick)
}

func (s *shared) event(e event.Event) { s.out.Events = append(s.out.Events, e) }

// eventAt emits e, an event about the applied entry at index. It skips entries that
// were committed before this process started, because their events were emitted before
// the restart.
func (s *shared) eventAt(index uint64, e event.Event) {
	if index > s.startCommit {
		s.event(e)
	}
}

func (s *shared) millis(ticks uint64) int64 {
	return time.Duration(int64(ticks) * int64(s.cfg.Tick)).Milliseconds()
}
