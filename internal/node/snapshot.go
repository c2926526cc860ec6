package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wait"
)

// streams holds the state of snapshots that are sent to and received from other nodes.
type streams struct {
	limit *rate.Limiter

	mu         sync.Mutex
	sending    map[cluster.NodeID]progress
	receiving  progress                   // zero: no snapshot is being received
	from       cluster.NodeID             // sender of receiving
	failed     map[cluster.NodeID]failure // by receiver, if the last snapshot could not be sent
	receiveErr *failure                   // why the last snapshot could not be received; nil: it was
}

// sendAttempts is how many times this node tries to send a snapshot before reporting a failure to raft. Each attempt
// resumes where the previous one stopped.
const sendAttempts = 10

// Stream implements member.Network.
func (n runtime) Stream(to cluster.NodeID, snap *snapshot.Snapshot, m *raftpb.Message, done func(error)) {
	n.live.Go(func() {
		err := n.stream(to, snap, m)
		p, _ := n.streams.progressTo(to)
		n.streams.ended(to, snap.Index, err)
		n.emit(event.SnapshotSending{To: to, Name: n.memberName(to), Index: snap.Index, Sent: p.at, Total: snap.Size(),
			Done: err == nil, Err: errorText(err)})
		// A failure must be reported too: raft sends the follower no entries until it has the result.
		n.call(func() { done(err) })
	})
}

func (n *Node) stream(to cluster.NodeID, snap *snapshot.Snapshot, m *raftpb.Message) error {
	if err := n.CheckState(); err != nil {
		_ = wait.Sleep(n.ctx, n.live.ElectionTimeout) // raft would ask again at the next heartbeat
		return err
	}
	message, err := proto.Marshal(m)
	if err != nil {
		return fmt.Errorf("encode snapshot message: %w", err)
	}
	// Verify before sending, so that damage on this disk doesn't replace another member's state.
	if err := n.cfg.Disk.Snapshots.CheckOnce(snap, snapshot.Until(n.ctx)); err != nil {
		n.scrubber.SuspectSnapshot(err)
		return err
	}
	n.emit(event.SnapshotSending{To: to, Name: n.memberName(to), Index: snap.Index, Total: snap.Size()})
	throttle := eventThrottle{at: time.Now()}
	opt := snapshot.SendOptions{Limit: n.streams.limit, Message: message, Progress: func(sent, total int64) {
		n.streams.send(to, progress{index: snap.Index, at: sent, total: total})
		n.call(func() { n.m.Snapshots.Progress(to, sent) })
		if sent < total && throttle.due(sent, total, time.Now()) {
			n.emit(event.SnapshotSending{To: to, Name: n.memberName(to), Index: snap.Index, Sent: sent, Total: total})
		}
	}}
	for try := range sendAttempts {
		if try > 0 && wait.Sleep(n.ctx, time.Duration(try)*n.cfg.Heartbeat) != nil {
			return n.ctx.Err()
		}
		if err = n.streamOnce(to, snap, opt); err == nil || n.ctx.Err() != nil || n.scrubber.SuspectSnapshot(err) {
			return err
		}
	}
	return err
}

// memberName returns the name of a member, or "" if this node doesn't know the member.
func (n *Node) memberName(id cluster.NodeID) string {
	m, _ := n.live.View().Membership.Member(id)
	return m.Name
}

func (n *Node) streamOnce(to cluster.NodeID, snap *snapshot.Snapshot, opt snapshot.SendOptions) error {
	conn, err := n.tr.OpenSnapshot(n.ctx, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	return snapshot.Send(n.ctx, conn, snap, opt)
}

// Snapshot implements transport.Handler. It receives a snapshot and passes it to the member,
// or sends one that the peer asks for.
func (n handler) Snapshot(ctx context.Context, peer wire.Hello, conn net.Conn) {
	if peer.Purpose == wire.ForFetch {
		n.serveFetch(ctx, peer, conn)
		return
	}
	if !n.cfg.Self.NodeRole.StoresData() {
		return // its snapshots have no files, and arrive among the other messages
	}
	from := peer.Self.NodeID
	throttle, index := eventThrottle{last: -1}, uint64(0)
	received := func(meta snapshot.Meta, have, total int64) {
		n.streams.receive(from, progress{index: meta.Index, at: have, total: total})
		index = meta.Index
		if throttle.due(have, total, time.Now()) {
			n.emit(event.SnapshotReceiving{From: from, Name: peer.Self.Name, Index: meta.Index, Have: have,
				Total: total, Done: have == total})
		}
	}
	snap, message, err := n.cfg.Disk.Snapshots.Receive(ctx, conn, received)
	if err != nil {
		p := n.streams.received(from, err)
		n.emit(event.SnapshotReceiving{From: from, Name: peer.Self.Name, Index: index, Have: p.at, Total: p.total, Err: err.Error()})
		switch {
		case errors.Is(err, snapshot.ErrStorage):
			n.live.Stop(err)
		case errors.Is(err, snapshot.ErrStale), errors.Is(err, snapshot.ErrNoSpace):
			n.call(func() { n.m.Snapshots.Declined(peer, message) })
		}
		return
	}
	// Hold the snapshot, so that it is not pruned while it waits for the event loop and the applier.
	release := n.cfg.Disk.Snapshots.Acquire(snap)
	if !n.call(func() { n.m.Snapshots.Received(peer, snap, release, message) }) {
		release()
	}
	n.streams.received(from, nil) // only now, so that makeRoomToReceive can't miss the snapshot
}

func (s *streams) send(to cluster.NodeID, p progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sending[to] = p.withMarks(s.sending[to], time.Now())
}

func (s *streams) isSending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.sending) > 0
}

func (s *streams) progressTo(id cluster.NodeID) (progress, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.sending[id]
	return p, ok
}

// ended records the result of sending a snapshot.
func (s *streams) ended(to cluster.NodeID, index uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.sending, to)
	delete(s.failed, to)
	var refusal *snapshot.Refusal
	if err != nil && !(errors.As(err, &refusal) && (refusal.Code == snapshot.RefusedBusy || refusal.Code == snapshot.RefusedStale)) {
		s.failed[to] = failure{index: index, err: err, when: time.Now()}
	}
}

func (s *streams) receive(from cluster.NodeID, p progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.from != from {
		s.receiving = progress{}
	}
	s.receiving, s.from = p.withMarks(s.receiving, time.Now()), from
}

// incoming reports whether a snapshot is being received, and how many of its bytes are still to come.
func (s *streams) incoming() (toCome int64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receiving.total - s.receiving.at, s.receiving.total > 0
}

// received records the result of receiving a snapshot, and returns how much had arrived.
func (s *streams) received(from cluster.NodeID, err error) progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil:
		s.receiveErr = nil
	case !errors.Is(err, snapshot.ErrStale) && !errors.Is(err, snapshot.ErrBusy):
		s.receiveErr = &failure{err: err, when: time.Now(), from: from}
	}
	p := s.receiving
	s.receiving = progress{}
	return p
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// serveFetch sends a snapshot to a member whose own snapshot is damaged.
func (n *Node) serveFetch(ctx context.Context, peer wire.Hello, conn net.Conn) {
	serving, served := context.WithCancel(context.Background())
	defer served()
	err := snapshot.Serve(ctx, conn, func(index uint64) (*snapshot.Snapshot, error) {
		// Check that the peer is a member: a snapshot holds all data, and nodes that were never admitted can connect
		// too.
		m, ok := n.live.View().Membership.Member(peer.Self.NodeID)
		if !ok || m.Incarnation != peer.Self.Incarnation || !m.NodeRole.StoresData() {
			return nil, errors.New("only members with data may ask for a snapshot")
		}
		if err := cmp.Or(n.CheckHasData(), n.CheckState()); err != nil {
			return nil, err
		}
		snap, err := onLoop(ctx, n, func() *snapshot.Snapshot {
			snap, release := n.m.Snapshots.Acquire(index)
			if snap != nil {
				context.AfterFunc(serving, release) // at once, if the request was canceled while it waited for the event loop
			}
			return snap
		})
		if snap == nil {
			return nil, cmp.Or(err, fmt.Errorf("it has no snapshot at index %d or later yet", index))
		}
		return snap, n.cfg.Disk.Snapshots.CheckOnce(snap, snapshot.Until(ctx))
	}, snapshot.SendOptions{Limit: n.streams.limit})
	if err == nil {
		n.log.Info("sent a snapshot to a member whose data is damaged", "member", peer.Self.Name)
	}
	n.scrubber.SuspectSnapshot(err)
}
