package member

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// Received handles a snapshot and its raft message from a peer. The snapshot is held
// until release is called.
func (s *Snapshots) Received(peer wire.Hello, snap *snapshot.Snapshot, release func(), message []byte) {
	x := s.decodeMessage(peer, message)
	meta := x.GetSnapshot().GetMetadata()
	switch {
	case x == nil || meta.GetIndex() != snap.Index || meta.GetTerm() != snap.Term ||
		!bytes.Equal(x.GetSnapshot().GetData(), sentMembership(snap)):
		// Reject a snapshot whose index, term or members differ from the message. Raft uses the message now, but the
		// stored snapshot after a restart.
		s.runtime.Warn("a received snapshot doesn't match the Raft message that announced it",
			fmt.Errorf("index %d from %s", snap.Index, peer.Self.NodeID))
		release()
	case s.rep == nil:
		release()
	default:
		x.Snapshot.Data = replica.EncodeMembership(snap.Membership)
		s.offer(x, snap, release)
	}
}

// sentMembership encodes snap's membership for the Data field of the raft snapshot message. It omits two fields, as
// release 0.6.0 does, because the receiver compares the bytes. They are sent only in the snapshot itself.
func sentMembership(snap *snapshot.Snapshot) []byte {
	all := snap.Membership
	all.Size, all.Rejoin = 0, replicated.Rejoin{}
	return replica.EncodeMembership(all)
}

// PrepareToReceive compacts the log, because a snapshot is about to arrive on a small disk. It reports whether another
// snapshot needs the space first: one that is being taken, or that was received and is not installed yet.
func (s *Snapshots) PrepareToReceive() (busy bool) {
	s.FreeSpace(math.MaxInt64, false)
	return s.taking || s.received.snap != nil
}

// Declined handles a MsgSnap whose snapshot this member declined because of another one on disk, which is newer or takes
// the space. Raft must still respond, or the leader would offer the snapshot forever. If the offered index is already
// committed here, Declined passes the message to Raft unchanged. If not, Raft may have ignored the other snapshot
// because a deposed leader sent it, so Declined installs it now.
func (s *Snapshots) Declined(peer wire.Hello, message []byte) {
	if x := s.decodeMessage(peer, message); x != nil && s.rep != nil {
		s.offerNewest(x)
	}
}

// offerNewest implements Declined for the decoded message x.
func (s *Snapshots) offerNewest(x *raftpb.Message) {
	index := x.GetSnapshot().GetMetadata().GetIndex()
	_, committed := s.rep.Indexes()
	if index <= committed {
		// This member has already committed the snapshot's index. Raft then responds to the leader without installing
		// the snapshot, so pass on the message although its files were not received.
		s.rep.Step(x)
		return
	}
	newest, release := s.disk.Snapshots.AcquireNewest()
	if newest == nil || newest.Index <= committed || newest.Term > x.GetTerm() { // in the last case, the sender is deposed
		release()
		return
	}
	// Give raft the snapshot on disk in place of the one that the leader has offered. That is safe even if it
	// came from a deposed leader, because a snapshot holds only committed entries.
	x.Snapshot = raftSnapshot(newest)
	s.offer(x, newest, release)
}

// decodeMessage decodes the message that came with a snapshot. It returns nil unless the
// message is from that peer and for this member.
func (s *Snapshots) decodeMessage(peer wire.Hello, message []byte) *raftpb.Message {
	x := &raftpb.Message{}
	if err := proto.Unmarshal(message, x); err != nil || x.GetType() != raftpb.MsgSnap ||
		x.GetFrom() != uint64(peer.Self.NodeID) || x.GetTo() != uint64(s.cfg.Self.NodeID) {
		return nil
	}
	return x
}

func (s *Snapshots) offer(x *raftpb.Message, snap *snapshot.Snapshot, release func()) {
	have := s.received.snap
	if s.installing || have != nil && snap.Index < have.Index {
		release() // if the leader still finds entries missing, it sends another snapshot
		return
	}
	s.rep.Step(x)
	// Keep the previously received snapshot unless Raft has accepted this one. Raft ignores a deposed leader's
	// snapshot, even with a higher index.
	if have != nil && (snap.Index == have.Index || !s.rep.TookSnapshot(snap.Index)) {
		release()
		return
	}
	// Hold the snapshot, so that its files aren't deleted. Raft may discard its log in order to install it.
	s.received.set(snap, release)
}

// beginInstall returns the received snapshot, which raft has decided to install. Until installed is called, the
// snapshot is neither replaced nor released, so its files can't be deleted.
func (s *Snapshots) beginInstall(index uint64) *snapshot.Snapshot {
	if s.received.snap == nil || s.received.snap.Index != index {
		panic("member: raft wants to install a snapshot that was not received")
	}
	s.installing = true
	return s.received.snap
}

// ReleaseReplaced releases the current snapshot while a newer one is installed, so that it can be deleted. Until the
// installation ends, the member has no current snapshot, like a new member, and takes none.
func (s *Snapshots) ReleaseReplaced() {
	if s.installing {
		s.current.set(nil, nil)
	}
}

// installed makes the received snapshot the current snapshot. It is called after raft,
// the log and the state machine have installed the snapshot.
func (s *Snapshots) installed() {
	// Record that the node has a log, so that a later start treats a missing log as data loss, not as a new member.
	if err := s.saveBegun(); err != nil {
		s.fail(err)
		return
	}
	s.current.set(s.received.snap, s.received.release)
	s.received, s.installing, s.loggedBytes = heldSnapshot{}, false, 0
	s.sender, _ = s.rep.Leader()
	s.prune()
}

// storeMetadataOnly handles a MsgSnap that has arrived without files, and holds only the membership. Only a member that
// stores no data accepts it: any other member would replace its data with nothing.
func (s *Snapshots) storeMetadataOnly(x *raftpb.Message) {
	md := x.GetSnapshot().GetMetadata()
	meta := snapshot.Meta{Index: md.GetIndex(), Term: md.GetTerm(), ConfState: md.GetConfState()}
	if s.cfg.Self.NodeRole.StoresData() || s.storing || s.installing ||
		json.Unmarshal(x.GetSnapshot().GetData(), &meta.Membership) != nil {
		return // the leader sends another one if it is still needed
	}
	if _, committed := s.rep.Indexes(); meta.Index <= committed {
		s.rep.Step(x) // raft only responds
		return
	}
	s.storing = true
	var stored heldSnapshot
	var err error
	s.runtime.Later(func() {
		var draft *snapshot.Draft
		if draft, err = s.disk.Snapshots.Draft(); err == nil {
			stored.snap, err = draft.Commit(meta)
		}
		if err == nil {
			stored.release = s.disk.Snapshots.Acquire(stored.snap)
		}
	}, func() {
		s.storing = false
		switch {
		case err == nil:
			s.offer(x, stored.snap, stored.release)
		case errors.Is(err, snapshot.ErrStale):
			s.offerNewest(x)
		case errors.Is(err, snapshot.ErrStorage):
			s.fail(err)
		default:
			s.runtime.Warn("the leader's snapshot could not be stored", err)
		}
	})
}
