package member

import (
	"bytes"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// SnapshotReceived handles a snapshot and its raft message from a peer. The snapshot is held
// until release is called.
func (m *Member) SnapshotReceived(peer wire.Hello, img *snapshot.Image, release func(), message []byte) {
	x := m.snapshotMessage(peer, message)
	meta := x.GetSnapshot().GetMetadata()
	switch {
	case x == nil || meta.GetIndex() != img.Index || meta.GetTerm() != img.Term ||
		!bytes.Equal(x.GetSnapshot().GetData(), raftSnapshot(img).GetData()):
		m.runtime.Warn("a received snapshot doesn't match the Raft message that announced it", fmt.Errorf("index %d from %s", img.Index, peer.Self.NodeID))
		release()
	case m.rep == nil:
		release()
	default:
		m.offerSnapshot(x, img, release)
	}
}

// SnapshotRefused handles the raft message of a snapshot that was not received, because this
// member has a newer one. The leader has to be told, or it would offer the same snapshot for
// ever. If raft has the entries too, its response tells the leader. Otherwise the newer
// snapshot came from a leader that lost its leadership, and raft has ignored its message. Then
// the newer one is installed now.
func (m *Member) SnapshotRefused(peer wire.Hello, message []byte) {
	x := m.snapshotMessage(peer, message)
	if x == nil || m.rep == nil {
		return
	}
	index := x.GetSnapshot().GetMetadata().GetIndex()
	if _, committed := m.rep.Indexes(); index <= committed {
		m.rep.Step(x)
		return
	}
	newest, release := m.disk.Snapshots.AcquireNewest()
	if newest == nil || newest.Index < index {
		release()
		return
	}
	x.Snapshot = raftSnapshot(newest)
	m.offerSnapshot(x, newest, release)
}

// snapshotMessage decodes the message that came with a snapshot. It returns nil unless the
// message is from that peer and for this member.
func (m *Member) snapshotMessage(peer wire.Hello, message []byte) *raftpb.Message {
	x := &raftpb.Message{}
	if err := proto.Unmarshal(message, x); err != nil || x.GetType() != raftpb.MsgSnap ||
		x.GetFrom() != uint64(peer.Self.NodeID) || x.GetTo() != uint64(m.cfg.Self.NodeID) {
		return nil
	}
	return x
}

func (m *Member) offerSnapshot(x *raftpb.Message, img *snapshot.Image, release func()) {
	s := &m.snapshots
	switch have := s.received.img; {
	case s.installing || have != nil && img.Index < have.Index:
		release() // if the leader still finds entries missing, it sends another snapshot
		return
	case have != nil && img.Index == have.Index:
		release()
	default:
		s.received.set(img, release)
	}
	m.rep.Step(x)
}

// installed makes the received snapshot the current one. Raft, the log and the state machine
// have installed it.
func (m *Member) installed() {
	if err := m.saveBegun(); err != nil {
		m.fail(err)
		return
	}
	s := &m.snapshots
	s.current.set(s.received.img, s.received.release)
	s.received, s.installing, s.loggedBytes = heldSnapshot{}, false, 0
	m.prune()
}
