package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// These tests check what encoding.go assumes about go.etcd.io/raft. If one fails after an upgrade of raft, the new
// version may misread the messages of released members.

// borrowed lists the fields of each type of message that encoding.go gives a meaning.
var borrowed = map[raftpb.MessageType][]protoreflect.Name{
	raftpb.MsgApp:           {"rejectHint", "context"},
	raftpb.MsgAppResp:       {"commit"},
	raftpb.MsgSnap:          {"context"},
	raftpb.MsgHeartbeat:     {"rejectHint"},
	raftpb.MsgHeartbeatResp: {"index", "rejectHint", "commit"},
	raftpb.MsgPreVote:       {"context", "rejectHint"},
	raftpb.MsgPreVoteResp:   {"context", "index", "logTerm", "rejectHint", "commit", "entries"},
	raftpb.MsgVoteResp:      {"context", "commit"},
	raftpb.MsgReadIndexResp: {"context"}, // never set, but would be taken for a log summary
}

// plainRaft is a cluster of three RawNodes without a Replica. Only leaders get ticks, so nothing is random.
type plainRaft struct {
	t     *testing.T
	nodes [4]*raft.RawNode // by ID
	logs  [4]*raft.MemoryStorage
	cut   uint64          // the node whose messages are lost, or 0
	fill  *raftpb.Message // has the values that the borrowed fields get on delivery
	trace []string        // all output and all states of the nodes
	seen  map[string]bool // kinds of delivered messages, and completed reads
}

var threeVoters = &raftpb.ConfState{Voters: []uint64{1, 2, 3}}

func newPlainRaft(t *testing.T, fill *raftpb.Message) *plainRaft {
	c := &plainRaft{t: t, fill: fill, seen: map[string]bool{}}
	for _, id := range threeVoters.Voters {
		c.logs[id] = raft.NewMemoryStorage()
		meta := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: threeVoters}
		c.must(c.logs[id].ApplySnapshot(&raftpb.Snapshot{Metadata: meta}))
		c.must(c.logs[id].SetHardState(hardState(1, 0, 1)))
		cfg := Config{HeartbeatTicks: 1, ElectionTicks: 100}
		rc := cfg.raftConfig(c.logs[id], 1)
		rc.ID = id
		node, err := raft.NewRawNode(rc)
		c.must(err)
		c.nodes[id] = node
	}
	return c
}

func (c *plainRaft) must(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

// settle delivers messages until no node has anything to do.
func (c *plainRaft) settle() {
	for slices.ContainsFunc(c.nodes[1:], (*raft.RawNode).HasReady) {
		var round []*raftpb.Message
		for _, id := range threeVoters.Voters {
			rd := c.nodes[id].Ready()
			for _, s := range rd.ReadStates {
				c.seen[fmt.Sprintf("read %x on %d", s.RequestCtx, id)] = true
				c.trace = append(c.trace, fmt.Sprint(id, s))
			}
			round = append(round, rd.Messages...)
		}
		for _, m := range round {
			c.deliver(m)
		}
	}
}

func (c *plainRaft) deliver(m *raftpb.Message) {
	c.trace = append(c.trace, m.String())
	if m.GetTo() == raft.LocalAppendThread {
		if m.Snapshot != nil {
			c.must(c.logs[m.GetFrom()].ApplySnapshot(m.Snapshot))
		}
		c.must(c.logs[m.GetFrom()].Append(m.Entries))
	}
	for _, resp := range m.Responses {
		c.deliver(resp)
	}
	local := m.GetFrom() == m.GetTo() || raft.IsLocalMsgTarget(m.GetFrom())
	if raft.IsLocalMsgTarget(m.GetTo()) || !local && (m.GetFrom() == c.cut || m.GetTo() == c.cut) {
		return
	}
	c.seen[kindOf(m)] = true
	m = proto.CloneOf(m)
	msg, fill := m.ProtoReflect(), proto.CloneOf(c.fill).ProtoReflect()
	for _, name := range borrowed[m.GetType()] {
		field := msg.Descriptor().Fields().ByName(name)
		if msg.Has(field) {
			c.t.Fatalf("raft sets the field %s in %v", name, m)
		}
		if fill.Has(field) {
			msg.Set(field, fill.Get(field))
		}
	}
	c.must(c.nodes[m.GetTo()].Step(m))
	s := c.nodes[m.GetTo()].Status()
	c.trace = append(c.trace, fmt.Sprint(s.ID, s.HardState, s.SoftState, s.Applied, s.LeadTransferee))
	for _, id := range threeVoters.Voters {
		if pr, ok := s.Progress[id]; ok {
			c.trace = append(c.trace, pr.String())
		}
	}
}

func kindOf(m *raftpb.Message) string {
	switch typ := m.GetType(); {
	case m.GetReject():
		return typ.String() + " rejects"
	case typ == raftpb.MsgVote && isTransferVote(m):
		return "vote request after a transfer"
	case typ == raftpb.MsgHeartbeatResp && ConfirmsReads(m) && validHeartbeatContext(m):
		return "confirmation of reads"
	case typ == raftpb.MsgApp && len(m.Entries) == 0 && m.GetCommit() == m.GetIndex():
		return "commit notice"
	}
	return m.GetType().String()
}

// write commits an entry that the node cut doesn't get.
func (c *plainRaft) write(leader, cut uint64) {
	c.cut = cut
	c.must(c.nodes[leader].Propose([]byte("x")))
	c.settle()
	c.cut = 0
}

func (c *plainRaft) heartbeat(leader uint64) {
	c.nodes[leader].Tick()
	c.settle()
}

// exercise makes the nodes exchange every type of message, and returns the trace.
func (c *plainRaft) exercise() []string {
	// Two candidates reject each other, and node 3 elects node 1.
	c.must(c.nodes[1].Campaign())
	c.must(c.nodes[2].Campaign())
	c.settle()
	c.nodes[1].TransferLeader(3)
	c.settle()
	c.nodes[3].TransferLeader(1)
	c.settle()

	// Node 3 misses an entry, loses a pre-vote, and rejects the next append.
	c.write(1, 3)
	c.must(c.nodes[2].ForgetLeader())
	c.must(c.nodes[3].Campaign())
	c.settle()
	c.write(1, 0)
	c.heartbeat(1)

	// The context of a read doesn't name its sender, so raft must serve equal contexts of several nodes.
	for _, node := range c.nodes[1:] {
		node.ReadIndex([]byte{0xff})
	}
	c.settle()

	// Node 3 needs a snapshot.
	c.write(1, 3)
	c.write(1, 3)
	last, _ := c.logs[1].LastIndex()
	_, err := c.logs[1].CreateSnapshot(last, threeVoters, nil)
	c.must(err)
	c.must(c.logs[1].Compact(last))
	c.heartbeat(1)

	// Node 1 misses an election, and gets responses of a later term to its heartbeats.
	c.cut = 1
	c.must(c.nodes[3].ForgetLeader())
	c.must(c.nodes[2].Campaign())
	c.settle()
	c.cut = 0
	c.heartbeat(1)
	c.heartbeat(2)
	c.write(2, 0)
	return c.trace
}

func TestRaftIgnoresBorrowedFields(t *testing.T) {
	plain := newPlainRaft(t, &raftpb.Message{})
	want := plain.exercise()
	kinds := []string{
		"MsgAppResp rejects", "MsgPreVoteResp rejects", "MsgVoteResp rejects", "vote request after a transfer",
		"confirmation of reads", "commit notice", "read ff on 1", "read ff on 2", "read ff on 3",
	}
	for typ := range borrowed {
		kinds = append(kinds, typ.String())
	}
	for _, kind := range kinds {
		if !plain.seen[kind] {
			t.Errorf("never happened: %s", kind)
		}
	}
	// The numbers are below, within and above the terms and indexes of the logs.
	for n, context := range map[uint64]voteMark{1: tornVote, 3: damagedVote, 6: "\x07\x01\x08\x03\x09", 1 << 40: "8 bytes."} {
		fill := &raftpb.Message{Index: &n, LogTerm: &n, Commit: &n, RejectHint: &n, Context: []byte(context), Entries: emptyEntries}
		if got := newPlainRaft(t, fill).exercise(); !slices.Equal(got, want) {
			i := 0
			for i < min(len(got), len(want))-1 && got[i] == want[i] {
				i++
			}
			t.Errorf("raft reads a field of %v: step %d is\n%s\nbut without the fields it is\n%s", fill, i, got[i], want[i])
		}
	}
}

func TestRaftStepsDownForBuiltMessage(t *testing.T) {
	c := newPlainRaft(t, &raftpb.Message{})
	node := c.nodes[1]
	for _, state := range []raft.StateType{raft.StatePreCandidate, raft.StateLeader} {
		if c.must(node.Campaign()); state == raft.StateLeader {
			c.settle()
		}
		was := node.BasicStatus()
		c.must(node.Step(stepDownMessage(1, was.GetTerm())))
		if now := node.BasicStatus(); was.RaftState != state || now.RaftState != raft.StateFollower || now.Lead != raft.None {
			t.Errorf("as %v: went from %v to %v", state, was.SoftState, now.SoftState)
		}
	}
}

// The messages and entries that encoding.go builds or copies would lack a new field, and a witness could set it
// unchecked.
func TestRaftHasNoNewFields(t *testing.T) {
	for want, m := range map[string]proto.Message{
		"type to from term logTerm index entries commit vote snapshot reject rejectHint context responses": &raftpb.Message{},

		"Term Index Type Data":  &raftpb.Entry{},
		"data metadata":         &raftpb.Snapshot{},
		"conf_state index term": &raftpb.SnapshotMetadata{},
	} {
		var names []string
		fields := m.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			names = append(names, string(fields.Get(i).Name()))
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%T has the fields %q, want %q", m, got, want)
		}
	}
	if n := len(raftpb.MessageType_name); n != 24 {
		t.Errorf("raft has %d types of messages, want 24", n)
	}
}
