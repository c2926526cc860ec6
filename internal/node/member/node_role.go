package member

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wording"
)

// ErrOtherRole means that the data directory belongs to a node with another [cluster.NodeRole].
var ErrOtherRole = errors.New("the data directory belongs to a node with another role")

// CheckRole returns [ErrOtherRole] unless a node with the given role may start with this state. It must be called
// before the state machine is opened.
//
// The log of a witness has no commands, so a data node would serve an empty state from it. And a witness on the
// directory of a data node would drop what the cluster counts as a copy.
func (s *State) CheckRole(role cluster.NodeRole) error {
	blank := (s.Stage == "" || s.Stage == wire.Blank) && s.Restored == nil
	if blank || s.NodeRole == role || s.NodeRole == cluster.ReadReplica && role == cluster.DataNode {
		return nil
	}
	if s.Restored != nil {
		return fmt.Errorf("%w: it was restored, but a %s must start with an empty one", ErrOtherRole, role)
	}
	return wording.Errorf("%w: %s, not %s; set {--role} to %[2]s. To change the role, remove this member from its cluster, "+
		"and let it join with an empty data directory", ErrOtherRole, s.NodeRole, role)
}

// CheckWitnessToken returns [ErrOtherRole] unless a node with the given witness token, which may be "", may start with
// this state.
func (s *State) CheckWitnessToken(id string) error {
	switch {
	case s.Stage == "" || s.Stage == wire.Blank || s.WitnessToken == id:
		return nil
	case id == "":
		return wording.Errorf("%w: a witness with the witness token %s; set {--token-file} to that token", ErrOtherRole, s.WitnessToken)
	}
	return fmt.Errorf("%w: it was not created with this witness token; start with an empty data directory", ErrOtherRole)
}

// checkSameRole returns the refusal for a node that would replace a witness by a member with data, or the reverse.
// Otherwise it returns nil. Without this check, a forgotten --witness would copy all data to the witness's machine.
func (m *Member) checkSameRole(node wire.Identity) *wire.JoinReply {
	old, ok := m.view.Membership.ByName(node.Name)
	if !ok || old.IsWitness() == node.IsWitness() {
		return nil
	}
	reason := wording.Errorf("the member %s has the role %s, and this node has the role %s; set {--role} to %[2]s, or remove that member first",
		old.Name, old.NodeRole, node.NodeRole)
	return &wire.JoinReply{Status: wire.JoinRefused, Code: "node_role", Reason: reason.Error(), Leader: m.cfg.Self.NodeID}
}

// withRole returns the state with this node's role. If this node or one of its founders is a witness or a read replica,
// it also adds the feature for that, so that an earlier release refuses the directory.
func (m *Member) withRole(s State) State {
	s.NodeRole, s.WitnessToken = m.cfg.Self.NodeRole, m.cfg.Self.WitnessToken
	needed := s.NodeRole != cluster.DataNode && s.Stage != "" && s.Stage != wire.Blank
	if s.Founded && !m.state.Founded {
		g, _ := wire.DecodeGenesis(s.Genesis) // package formation has checked it
		needed = needed || g.HasNodeRoles()
	}
	if needed && !s.Features.Has(wire.FeatureNodeRoles) {
		s.Features = append(slices.Clip(s.Features), wire.FeatureNodeRoles)
	}
	return s
}

// roleRequirement is a leader's attempt to make the cluster require [wire.FeatureNodeRoles].
type roleRequirement struct {
	running bool
	err     error // of the last attempt
}

// awaitNodeRoles returns nil if all members understand the role of a node that asks to join. Otherwise it makes the
// cluster require that, and returns the response for the node.
func (m *Member) awaitNodeRoles(node wire.Identity) *wire.JoinReply {
	if node.NodeRole == cluster.DataNode || m.view.Membership.Features.Has(wire.FeatureNodeRoles) {
		return nil
	}
	r := &m.roleRequirement
	if !r.running {
		r.running = true
		m.cfg.Require(wire.FeatureNodeRoles, func(err error) { *r = roleRequirement{err: err} })
	}
	reason := fmt.Sprintf("all members must first confirm that they support a %s", node.NodeRole)
	if r.err != nil {
		reason += ", so each must run, with a release that does: " + r.err.Error()
	}
	return &wire.JoinReply{Status: wire.JoinPending, Code: string(wire.RefusedFeature), Reason: reason, Leader: m.cfg.Self.NodeID}
}

// witnessEntryBytes is the size that an entry without commands counts towards a witness's next snapshot.
const witnessEntryBytes = 16

// storeWitnessSnapshot handles a snapshot that has arrived among other messages. It has only the membership, so it is
// useful only to a witness. Any other member would lose its data with it.
func (m *Member) storeWitnessSnapshot(x *raftpb.Message) {
	s, md := &m.snapshots, x.GetSnapshot().GetMetadata()
	meta := snapshot.Meta{Index: md.GetIndex(), Term: md.GetTerm(), ConfState: md.GetConfState()}
	if !m.cfg.Self.IsWitness() || s.storing || s.installing || json.Unmarshal(x.GetSnapshot().GetData(), &meta.Membership) != nil {
		return // the leader sends another one if it is still needed
	}
	if _, committed := m.rep.Indexes(); meta.Index <= committed {
		m.rep.Step(x) // raft only responds
		return
	}
	s.storing = true
	var stored heldSnapshot
	var err error
	m.runtime.Later(func() {
		var draft *snapshot.Draft
		if draft, err = m.disk.Snapshots.Draft(); err == nil {
			stored.snap, err = draft.Commit(meta)
		}
		if err == nil {
			stored.release = m.disk.Snapshots.Acquire(stored.snap)
		}
	}, func() {
		s.storing = false
		switch {
		case err == nil:
			m.offerSnapshot(x, stored.snap, stored.release)
		case errors.Is(err, snapshot.ErrStale):
			m.offerNewest(x)
		case errors.Is(err, snapshot.ErrStorage):
			m.fail(err)
		default:
			m.runtime.Warn("the leader's snapshot could not be stored", err)
		}
	})
}
