package sim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
)

// This file simulates clusters with witnesses (voters without data) and read replicas, and checks these invariants:
//
//   - A witness never campaigns, and gets no command.
//   - A witness gets no entry before a member with data has stored it.
//   - A leader that commits an entry on fewer disks than a quorum says that the cluster is degraded.

var (
	witnessCommitted = expect("a witness confirmed a write in place of a member with data")
	witnessJoined    = expect("a witness joined a running cluster")
	writeRefused     = expect("a write was refused for too few copies")
)

// witnessRuns sets how often the simulated cluster has a witness: once in every witnessRuns runs.
const witnessRuns = 3

// drawRoles derives each machine's role from the seed. If the run has a witness (a voter without data), it is the third
// machine, so in a three-zone run it gets a zone to itself. Machines that join later are then mostly witnesses or read
// replicas, because an ordinary node would take over the witness's vote.
func drawRoles(seed uint64, founders int) (roles [maxNodes]cluster.NodeRole) {
	r := rand.New(rand.NewPCG(seed, 5))
	if r.IntN(witnessRuns) > 0 {
		return roles
	}
	roles[2] = cluster.Witness
	later := []cluster.NodeRole{cluster.ReadReplica, cluster.ReadReplica, cluster.Witness, cluster.Witness, cluster.DataNode}
	for i := max(founders, 3); i < maxNodes; i++ {
		roles[i] = later[r.IntN(len(later))]
	}
	return roles
}

// witnessKinds lists further faults for runs with a witness.
var witnessKinds = []kind{
	{"min-copies", 5, (*World).setMinCopies},
	{"stop the site", 3, (*World).stopSite},
	{"kill a follower with data", 8, func(w *World, f Fault) {
		w.onLeader(func(leader *node) {
			if n := w.node(f.A % 2); n != leader {
				n.kill()
			}
		})
	}},
}

func (w *World) setMinCopies(f Fault) {
	w.ops.set(w.node(f.A).member(), map[string]string{"min-copies": fmt.Sprint([]int{1, 1, 2, 2, 2, 3, 4}[f.N%7])})
}

// allowFewerCopies resets the setting min-copies, as an operator would, if the cluster refuses writes because it has
// too few voters with data.
func (w *World) allowFewerCopies() {
	if l := w.leader(); l != nil && w.ops.waiting() == 0 {
		if d := l.view.Status.Degraded; d != nil && d.Refused && len(d.Lacking) == 0 {
			w.ops.set(l.node.member(), map[string]string{"min-copies": ""})
		}
	}
}

func (n *node) isWitness() bool { return n.role == cluster.Witness }

// witnessMachine is the state machine of a witness.
type witnessMachine struct{ member.WitnessMachine }

func (witnessMachine) at() uint64              { return 0 }
func (witnessMachine) differs(*checker) string { return "" }
func (witnessMachine) get(*attempt) bool       { return false }

func hasCommands(e *raftpb.Entry) bool {
	data := e.GetData()
	return e.GetType() == raftpb.EntryNormal && len(data) > 0 && wire.EntryKind(data[0]) == wire.EntryCommands
}

// copies tracks the disks that have stored a log entry.
type copies struct {
	entry *raftpb.Entry
	disks []*node // the members with data that have stored the entry
}

// stored records that entries are on the disk of p.
func (t *checker) stored(p *process, entries []*raftpb.Entry) {
	if p.node.isWitness() {
		return
	}
	for _, e := range entries {
		id := entryID{e.GetIndex(), e.GetTerm()}
		if c := t.copies[id]; !slices.Contains(c.disks, p.node) {
			t.copies[id] = copies{e, append(c.disks, p.node)}
		}
	}
}

// reopened records the entries in p's log as stored. The previous process may have died before it could record them.
func (t *checker) reopened(p *process) {
	if first, last := p.log.FirstIndex(), p.log.LastIndex(); p.node.w.plan.hasWitness() && first <= last {
		entries, _ := p.log.Entries(first, last+1, math.MaxInt32) // an injected fault ends the process anyway
		t.stored(p, entries)
	}
}

// withCommands returns entry e of p's log, including its commands. A witness stores no commands, so for a witness it
// returns the other members' copy of the entry.
func (t *checker) withCommands(p *process, e *raftpb.Entry) *raftpb.Entry {
	if !p.node.isWitness() {
		return e
	}
	switch c, ok := t.copies[entryID{e.GetIndex(), e.GetTerm()}]; {
	case len(e.GetData()) > 0 && !hasCommands(e):
	case len(e.GetData()) > 0:
		p.node.w.fail("the witness %s gets the commands of entry %d", p, e.GetIndex())
	case ok && hasCommands(c.entry):
		return c.entry
	}
	return e
}

// checkWitnessGets checks a message sent to a witness. The message must not transfer leadership or contain commands,
// and its entries must already be stored on a data member.
func (t *checker) checkWitnessGets(from *process, m *raftpb.Message) {
	w := from.node.w
	if m.GetType() == raftpb.MsgTimeoutNow {
		w.fail("%s hands the leadership to a witness", from)
	}
	for _, e := range m.GetEntries() {
		switch _, stored := t.copies[entryID{e.GetIndex(), e.GetTerm()}]; {
		case m.GetType() != raftpb.MsgApp:
		case hasCommands(e):
			w.fail("%s sends the commands of entry %d to a witness", from, e.GetIndex())
		case !stored && e.GetIndex() > m.GetCommit():
			w.fail("%s sends entry %d to a witness before a member with data has stored it", from, e.GetIndex())
		}
	}
}

// checkCopies checks that a leader reports the cluster as degraded when it commits e with fewer copies on disk than a
// quorum. p is the first member to apply e.
func (t *checker) checkCopies(p *process, e *raftpb.Entry) {
	w, s := p.node.w, &p.view.Status
	if !w.plan.hasWitness() || !p.leads() || s.Joint || e.GetTerm() != s.Term || !hasCommands(e) || t.lastConfChange > s.Applied {
		return
	}
	voters, disks := p.view.Membership.Voters(), t.copies[entryID{e.GetIndex(), e.GetTerm()}].disks
	switch {
	case len(disks) > len(voters)/2:
	case p.m.Degraded() == nil:
		w.fail("%s commits entry %d on %d disks with %d voters, and doesn't say so", p, e.GetIndex(), len(disks), len(voters))
	default:
		w.saw(witnessCommitted)
	}
}

// mayVote reports whether the nodes' roles and the cluster's policy allow a learner (in) to replace a voter (out).
func (w *World) mayVote(m *replicated.Membership, in, out cluster.Member) bool {
	if !m.Policy.VotesIn(in.Zone) {
		return false
	}
	otherWitness := func(x cluster.Member) bool { return x.IsWitness() && x.Role == cluster.Voter && x.ID != out.ID }
	keepsCopies := out.IsWitness() || len(m.Voters()) > m.Policy.Or(w.plan.policy).MinCopies
	return in.NodeRole == cluster.DataNode || in.IsWitness() && keepsCopies && !slices.ContainsFunc(m.Members, otherWitness)
}
