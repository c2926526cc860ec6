package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// Reform records an operator's decision to continue a cluster with one member alone, after a majority was lost for
// good. It is saved in that member's state while its node is stopped, and then appended to the log.
type Reform struct {
	Only  cluster.Member `json:"only"`
	Index uint64         `json:"index"` // of the entry that re-forms the cluster
	Term  uint64         `json:"term"`

	Generation uint64 `json:"generation"` // the new generation of the cluster
	Unknown    uint64 `json:"unknown"`    // number of kept entries that were not known to be committed

	Command []byte            `json:"command,omitempty"` // for the state machine; its entry has the index Index-1
	Rejoin  replicated.Rejoin `json:"rejoin,omitzero"`
	Policy  map[string]string `json:"policy,omitempty"` // settings to change
}

// Kept returns the index of the last log entry from before the recovery from the lost quorum.
func (r *Reform) Kept() uint64 {
	if len(r.Command) > 0 {
		return r.Index - 2
	}
	return r.Index - 1
}

// Entries returns the log entries that make the surviving member the only voter. They begin after the index
// [Reform.Kept]. The caller appends them as committed. That also commits all earlier entries, even those that no quorum
// had stored.
//
// The last entry is a configuration change, so that raft campaigns only after all are applied.
func (r *Reform) Entries() (entries []*raftpb.Entry) {
	c := wire.Change{
		Request: fmt.Sprintf("reform-%s-%d", r.Only.ID, r.Generation), Generation: r.Generation, Rejoin: r.Rejoin,
		Steps: []wire.Step{{Op: wire.OpReform, Member: r.Only}}, Why: "the majority was lost for good",
		Policy: r.Policy,
	}
	if len(r.Command) > 0 {
		data := wire.AppendGroup([]byte{byte(wire.EntryCommands)}, wire.RequestID{}, [][]byte{r.Command})
		entries = append(entries, &raftpb.Entry{Index: new(r.Index - 1), Term: new(r.Term), Data: data})
		c.Require = &wire.Requirement{Feature: wire.FeatureRecoveryCommand}
	}
	e := encodeConfChange(&raftpb.ConfChangeV2{
		Transition: raftpb.ConfChangeTransitionJointExplicit.Enum(),
		Changes:    []*raftpb.ConfChangeSingle{confSingle(raftpb.ConfChangeAddNode, uint64(r.Only.ID))},
	}, c)
	e.Index, e.Term = new(r.Index), new(r.Term)
	return append(entries, e)
}

// reform applies the last of [Reform.Entries], which makes one member the only voter
// and removes or demotes all others. It first leaves the current joint configuration, if any, and
// then makes the change by entering and leaving a new joint configuration.
func (r *Replica) reform(index uint64, c wire.Change) {
	only := c.Steps[0].Member
	before := len(r.membership.Members)
	r.membership.Rejoin = c.Rejoin
	r.membership.Reform(only, c.Generation, index)
	r.membership.Policy, _ = r.membership.Policy.Edited(c.Policy) // package recovery has checked the settings
	leave := &raftpb.ConfChangeV2{}
	// Leave any joint configuration first. Raft can't nest them, and without a majority this one can't end normally.
	if r.joint() {
		r.conf = r.raft.ApplyConfChange(leave)
	}
	enter := &raftpb.ConfChangeV2{
		Transition: raftpb.ConfChangeTransitionJointExplicit.Enum(),
		Changes:    []*raftpb.ConfChangeSingle{confSingle(raftpb.ConfChangeAddNode, uint64(only.ID))},
	}
	for _, id := range slices.Concat(r.conf.GetVoters(), r.conf.GetLearners()) {
		if m, kept := r.membership.Member(cluster.NodeID(id)); m.Role == cluster.Learner {
			enter.Changes = append(enter.Changes, confSingle(raftpb.ConfChangeAddLearnerNode, id))
		} else if !kept {
			enter.Changes = append(enter.Changes, confSingle(raftpb.ConfChangeRemoveNode, id))
		}
	}
	// Raft needs a joint configuration to change several voters at once. Enter and leave it within this one entry, so
	// that a quorum of the old voters is never needed.
	r.raft.ApplyConfChange(enter)
	r.conf = r.raft.ApplyConfChange(leave)
	r.storage.conf = index
	lost := before - len(r.membership.Members)
	if m := &r.membership; c.Require != nil && !m.Features.Has(c.Require.Feature) {
		m.Features = append(slices.Clip(m.Features), c.Require.Feature)
	}
	r.membership.Record(replicated.Outcome{Request: c.Request, Index: index})
	r.out.MembershipChanged = true
	r.event(event.Reformed{Generation: c.Generation, Index: index, Name: only.Name, Lost: lost})
	r.changes.finish(index)
}

// Replayed is the membership at the end of a log.
type Replayed struct {
	Membership replicated.Membership
	ConfState  *raftpb.ConfState
	Joint      bool               // the log ends in a joint configuration
	Removed    *cluster.Tombstone // set if the log removes the member that it belongs to
}

// Replay returns the membership after all entries of a stopped member's log, committed or
// not. It writes nothing.
func Replay(self cluster.Member, log Log, newest *raftpb.Snapshot) (out Replayed, err error) {
	r, err := New(Config{Self: self, HeartbeatTicks: 1, ElectionTicks: 10, FirstSeq: 1}, allCommitted{log}, newest)
	if err != nil {
		return out, err
	}
	defer func() { // raft panics if it can't read a committed entry
		if p := recover(); p != nil {
			if err = r.LogError(); err == nil {
				panic(p)
			}
		}
	}()
	for {
		eff := r.Effects()
		for _, a := range eff.Append {
			if err := r.Appended(a); err != nil {
				return out, err
			}
		}
		for _, a := range eff.Apply {
			if err := r.Applied(a); err != nil {
				return out, err
			}
		}
		if eff.Removed != nil {
			out.Removed = eff.Removed
		}
		if len(eff.Append) == 0 && len(eff.Apply) == 0 {
			break
		}
	}
	out.Membership, out.ConfState, out.Joint = r.Membership(), r.conf, r.joint()
	return out, nil
}

// AdmitUnapplied updates m with the member additions in log entries [lo, hi), ignoring all other changes. Unlike
// [Replay], it may run concurrently with writes to the log.
func AdmitUnapplied(m *replicated.Membership, log Log, lo, hi uint64) error {
	for lo < hi {
		entries, err := log.Entries(lo, hi, 1<<20)
		if err != nil {
			return err
		}
		lo += uint64(len(entries))
		for _, e := range entries {
			if !isConfChange(e) {
				continue
			}
			_, c, _ := decodeConfChange(e) // a corrupt entry is reported when it is applied
			admit(m, c)
		}
	}
	return nil
}

// admit updates m with the steps of c that add a member or withdraw its approval.
func admit(m *replicated.Membership, c wire.Change) {
	for _, s := range c.Steps {
		switch _, known := m.Member(s.Member.ID); {
		case s.Op == wire.OpWithdraw:
			m.Withdraw(s.Member.ID)
		case s.Op == wire.OpAdd && !known:
			m.Admit(s.Member)
		}
	}
}

// allCommitted is a log whose entries all count as committed.
type allCommitted struct{ Log }

func (l allCommitted) HardState() *raftpb.HardState {
	last := l.LastIndex()
	hs := &raftpb.HardState{}
	if have := l.Log.HardState(); have != nil {
		hs = proto.CloneOf(have)
	}
	hs.Commit = new(last)
	if term, err := l.Term(last); err == nil && term > hs.GetTerm() {
		hs.Term = new(term)
	}
	return hs
}
