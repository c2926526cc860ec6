package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// applyEntry applies the membership change in an entry, if there is one. The result
// depends on the log only, so it is the same on every member.
func (r *Replica) applyEntry(e *raftpb.Entry) error {
	switch e.GetType() {
	case raftpb.EntryConfChangeV2:
		return r.applyConf(e)
	case raftpb.EntryNormal:
		if d := e.GetData(); len(d) > 0 && wire.EntryKind(d[0]) == wire.EntryUpdate {
			c, err := wire.DecodeUpdate(d)
			if err != nil {
				return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
			}
			r.applyChange(e.GetIndex(), c)
		}
	default:
		return fmt.Errorf("entry %d: unexpected type %v", e.GetIndex(), e.GetType())
	}
	r.changes.finish(e.GetIndex())
	return nil
}

func (r *Replica) applyConf(e *raftpb.Entry) error {
	r.copies.dropEarlyJoiners()
	cc, c, err := decodeConfChange(e)
	if err != nil {
		return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
	}
	if !cc.LeaveJoint() {
		if len(c.Steps) == 1 && c.Steps[0].Op == wire.OpReform {
			// This entry recovers the cluster from a lost quorum, and skips the checks of applyChange. It must take
			// effect whatever the membership is, because no quorum is left that could commit another change.
			r.reform(e.GetIndex(), c)
			return nil
		}
		if !r.applyChange(e.GetIndex(), c) {
			r.changes.finish(e.GetIndex())
			return nil // raft must not apply a change that was refused or is a duplicate
		}
	}
	// Change raft's configuration at the same index as the membership, so that both agree in every snapshot.
	r.conf = r.raft.ApplyConfChange(cc)
	// Record the index of this configuration change for storage.Snapshot. An older snapshot doesn't list a member that
	// the change has added, and raft ignores a snapshot that doesn't list its receiver.
	r.storage.conf = e.GetIndex()
	r.finishRemovals()
	r.changes.finish(e.GetIndex())
	r.degraded.update()
	return nil
}

// applyChange applies a change to the membership, or records why it is refused. It
// reports whether the change was applied.
func (r *Replica) applyChange(index uint64, c wire.Change) bool {
	m := &r.membership
	// Retries can put a change in the log twice. Skip the duplicate, which could undo an intervening change. Validate a
	// new change against the current membership, because an invalid configuration would make raft panic on every
	// member.
	if _, ok := m.Outcome(c.Request); ok {
		return false
	}
	if _, why := check(m, c); why != "" {
		m.Record(replicated.Outcome{Request: c.Request, Index: index, Refused: why})
		return false
	}
	for _, s := range c.Steps {
		r.applyStep(index, s)
	}
	if c.Require != nil {
		r.applyRequirement(index, c.Require.Feature)
	}
	if c.Keyring != nil {
		// Require a cluster token of all members in the same entry that stores the tokens.
		r.applyRequirement(index, wire.FeatureToken)
		m.Keyring, m.KeyringVersion = c.Keyring.Sealed, c.Keyring.Version
	}
	if len(c.Policy) > 0 {
		m.Policy, _ = m.Policy.Edited(c.Policy) // check has made sure that it is valid
		r.eventAt(index, event.PolicyChanged{Settings: c.Policy, Why: c.Why, Index: index})
		r.degraded.update() // min-copies must hold for the next write
	}
	m.Record(replicated.Outcome{Request: c.Request, Index: index})
	r.out.MembershipChanged = true
	return true
}

func (r *Replica) applyStep(index uint64, s wire.Step) {
	m := &r.membership
	have, _ := m.Member(s.Member.ID)
	switch s.Op {
	case wire.OpAdd:
		s.Member = m.Admit(s.Member)
		m.Size = cmp.Or(m.Size, s.Size)
		r.witnesses.noteMembers()
		// If this member leads, record when it added the new member, so that it can remove a new member that never
		// responds. A later leader can't tell whether the member has ever responded, and must assume that it holds
		// data.
		if r.termStart > 0 {
			r.peers.added[s.Member.ID] = r.tick
		}
		r.eventAt(index, event.MemberAdded{Member: s.Member, Namesake: r.sharesName(s.Member), Index: index})
	case wire.OpPromote:
		have.Role = cluster.Voter
		if have.Wanted == cluster.Learner {
			have.Wanted = cluster.Voter // the promotion was requested by name
		}
		m.Put(have)
		r.eventAt(index, event.Promoted{ID: have.ID, Name: have.Name, Namesake: r.sharesName(have), Index: index})
	case wire.OpDemote:
		have.Role = cluster.Learner
		m.Put(have)
		r.eventAt(index, event.Demoted{ID: have.ID, Name: have.Name, Namesake: r.sharesName(have), Index: index})
	case wire.OpRemove:
		// Remove leaves a tombstone, so the member can't return with its old log and its old vote.
		m.Remove(have.ID, index)
		for i := range m.Members {
			if o := &m.Members[i]; o.Replaces == have.ID {
				o.Replaces = 0
			}
		}
		r.eventAt(index, event.MemberRemoved{ID: have.ID, Name: have.Name, Namesake: r.sharesName(have), Index: index})
	case wire.OpUpdate:
		m.Put(replicated.Renewed(have, s.Member))
	case wire.OpWant:
		have.Wanted = s.Member.Wanted
		m.Put(have)
		// Drop the planner's outdated explanations about this member. The next plan replaces them.
		r.planner.why = slices.DeleteFunc(slices.Clone(r.planner.why), func(x event.Reason) bool { return x.Peer == have.ID })
	case wire.OpAnnounce:
		a := *s.Announced
		a.ID, a.Index = s.Member.ID, index
		m.Announce(a)
		r.eventAt(index, event.MemberAnnounced{Announced: a})
	case wire.OpWithdraw:
		a, _ := m.Announcement(s.Member.ID)
		m.Withdraw(a.ID)
		r.eventAt(index, event.AnnouncementWithdrawn{Announced: a, Withdrawn: index})
	case wire.OpReaddress:
		if a, ok := m.Announcement(s.Member.ID); ok {
			a.PeerURLs = s.Announced.PeerURLs
			m.Announce(a)
			return
		}
		have.MovesTo = s.Announced.Addrs()[0]
		have.HTTPS = strings.HasPrefix(s.Announced.PeerURLs[0], "https://")
		m.Put(replicated.Renewed(have, have)) // Renewed clears MovesTo if the member is already there
	}
}

// sharesName reports whether another member has mem's name. That happens when a node
// has rejoined with a new disk and its old member is not removed yet.
func (r *Replica) sharesName(mem cluster.Member) bool {
	return slices.ContainsFunc(r.membership.Members, func(o cluster.Member) bool { return o.Name == mem.Name && o.ID != mem.ID })
}

// finishRemovals drops a member from the membership's Leaving list once raft's
// configuration no longer contains the member. For a voter, that happens when joint
// consensus ends.
func (r *Replica) finishRemovals() {
	var kept []cluster.Member
	for _, m := range r.membership.Leaving {
		if slices.Contains(slices.Concat(r.conf.GetVoters(), r.conf.GetVotersOutgoing(), r.conf.GetLearners()), uint64(m.ID)) {
			// The removed member is still in raft's configuration, so keep it running and reachable. During joint
			// consensus, commits also need a quorum of the old voters, which may depend on this member.
			kept = append(kept, m)
			continue
		}
		r.out.MembershipChanged = true
		if t, ok := r.membership.Tombstone(m.ID); ok && m.ID == r.cfg.Self.ID {
			r.out.Removed = &t
		}
	}
	r.membership.Leaving = kept
}

// Membership returns a copy of the membership at the applied index.
func (r *Replica) Membership() replicated.Membership { return r.membership.Clone() }
