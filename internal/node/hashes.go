package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// The members compare their states in rounds. The leader appends a hash point to the log. Each
// member hashes its state when it has applied that entry, and sends the hash to all others. The
// response holds the receiver's hash if it has one, so the slower of two members completes their
// exchange.
const (
	// hashFactor is the least time between two rounds, as a multiple of the time for a hash.
	hashFactor = 100
	// idleRounds is the number of intervals between two rounds while nothing is written.
	idleRounds = 30
	// keptRounds is the number of rounds for which hashes are kept.
	keptRounds = 8
)

// hashes holds the results of the last rounds.
type hashes struct {
	newest atomic.Uint64 // index of the last hash point that was passed to the applier
	took   atomic.Int64  // time for the last hash, in nanoseconds
	inline bool          // captured states have no Hash method; owned by the applier

	mu     sync.Mutex
	rounds map[uint64]*round // by index

	reported diagnose.Comparison
}

// round holds the hashes at one index, of the members that have the same features as this one.
type round struct {
	sums   map[cluster.NodeID]uint64
	hashed time.Time // when this member finished its hash; zero if it has none
}

// compareStates begins a round at each interval while this node leads, and logs differences. It
// returns when the node ends.
func (n *Node) compareStates() {
	var logged string
	for idle := 0; wait.Sleep(n.ctx, max(n.cfg.HashInterval, hashFactor*time.Duration(n.hashes.took.Load()))) == nil; {
		v := n.live.view.Load()
		last := n.lastComparison(v)
		if r, differs := n.reportedComparison(v).Why(&v.Membership); !differs {
			logged = ""
		} else if logged != r.WayOut {
			logged = r.WayOut
			n.log.Error(r.Text, "reason", r.Code, "way_out", r.WayOut)
		}
		unchanged := last.Index == n.live.committed.Load() && len(last.Sums) == len(v.Membership.Members)
		if idle++; ledTerm(v) != 0 && (!unchanged || idle >= idleRounds) {
			idle = 0
			n.call(n.m.ProposeHashPoint)
		}
	}
}

// noteHashPoints records the last hash point of entries that the applier is about to get.
func (h *hashes) noteHashPoints(entries []*raftpb.Entry) {
	for _, e := range entries {
		if member.IsHashPoint(e) {
			h.newest.Store(e.GetIndex())
		}
	}
}

// hashState hashes the state, which is at a hash point. It is called by the applier.
func (n *Node) hashState(index uint64) error {
	machine, ok := n.cfg.Disk.Machine.(statemachine.Hasher)
	if !ok || n.cfg.HashInterval <= 0 || n.replay.closedByMachine || index < n.hashes.newest.Load() {
		return nil // a member that is catching up takes part only in the last round
	}
	capturer, ok := machine.(statemachine.Capturer)
	if !ok || n.hashes.inline {
		n.replay.unhashed = false
		return n.hash(machine, index)
	}
	if n.capturing() {
		return nil // this member misses the round
	}
	n.replay.unhashed = false
	state, err := capturer.Capture()
	if errors.Is(err, statemachine.ErrUnsavable) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("state machine: capture the state at index %d: %w", index, err)
	}
	captured, ok := state.(statemachine.Hasher)
	c := n.useCaptured(state, func(context.Context) error {
		if ok {
			if err := n.hash(captured, index); err != nil {
				n.fail(err)
			}
		}
		return nil
	})
	if !ok {
		n.hashes.inline = true
		<-c.done
		return n.hash(machine, index)
	}
	return nil
}

// hash hashes a state, and begins to exchange the result with the other members.
func (n *Node) hash(state statemachine.Hasher, index uint64) error {
	began := time.Now()
	sum, err := state.Hash()
	n.hashes.took.Store(int64(time.Since(began)))
	if errors.Is(err, statemachine.ErrUnsavable) {
		return nil // this member misses the round
	}
	if err != nil {
		return fmt.Errorf("state machine: hash the state at index %d: %w", index, err)
	}
	own := wire.StateHash{Index: index, Sum: sum}
	n.recordHash(n.cfg.Self.NodeID, own)
	for _, p := range n.tr.Peers() {
		n.spawn(func() {
			ctx, cancel := context.WithTimeout(n.ctx, member.CallTimeout)
			defer cancel()
			resp, hello, err := n.tr.Call(ctx, p.Addr, p.ID, wire.Request{Hash: &own})
			if err == nil && resp.Hash != nil && resp.Hash.Index == index && n.sameFeatures(hello) {
				n.recordHash(p.ID, *resp.Hash)
			}
		})
	}
	return nil
}

// sameFeatures reports whether a peer's hashes must equal this member's. Another version of the
// program may hash the same state differently.
func (n *Node) sameFeatures(peer wire.Hello) bool {
	return len(peer.Features.Without(n.cfg.Features)) == 0 && len(n.cfg.Features.Without(peer.Features)) == 0
}

// answerHash records a peer's hash, and responds with this member's hash at the same index.
func (n *Node) answerHash(peer wire.Hello, theirs wire.StateHash) wire.Response {
	if v := n.live.view.Load(); !v.InCluster() || peer.ClusterID != v.Status.ClusterID {
		return member.NotMemberResponse()
	}
	own := &wire.StateHash{}
	if n.sameFeatures(peer) {
		if sum, ok := n.recordHash(peer.Self.NodeID, theirs); ok {
			own.Index, own.Sum = theirs.Index, sum
		}
	}
	return wire.Response{Hash: own}
}

// recordHash records the hash of a member. It returns this member's hash at the same index.
func (n *Node) recordHash(id cluster.NodeID, x wire.StateHash) (own uint64, ok bool) {
	h := &n.hashes
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.rounds[x.Index]
	if r == nil {
		r = &round{sums: map[cluster.NodeID]uint64{}}
		h.rounds[x.Index] = r
	}
	r.sums[id] = x.Sum
	wait.Notify(n.replay.changed)
	if id == n.cfg.Self.NodeID {
		r.hashed = time.Now()
	}
	if len(h.rounds) > keptRounds {
		delete(h.rounds, slices.Min(slices.Collect(maps.Keys(h.rounds))))
	}
	own, ok = r.sums[n.cfg.Self.NodeID]
	return own, ok
}

// reportedComparison returns the round that Why reports. A difference stays until a later round
// settles it, because a member misses a round while it is down or takes a snapshot.
func (n *Node) reportedComparison(v *member.View) diagnose.Comparison {
	last, h := n.lastComparison(v), &n.hashes
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reported = h.reported.Among(&v.Membership); last.Settles(h.reported) {
		h.reported = last
	}
	return h.reported
}

// lastComparison returns the newest round in which this member has taken part, and to which the
// other members have had time to contribute.
func (n *Node) lastComparison(v *member.View) diagnose.Comparison {
	h := &n.hashes
	h.mu.Lock()
	defer h.mu.Unlock()
	newerBegan := false
	for _, index := range slices.Backward(slices.Sorted(maps.Keys(h.rounds))) {
		r := h.rounds[index]
		if r.hashed.IsZero() {
			continue
		}
		c := diagnose.Comparison{Index: index, Sums: r.sums}.Among(&v.Membership)
		if newerBegan || len(c.Sums) == len(v.Membership.Members) || time.Since(r.hashed) >= member.CallTimeout {
			return c
		}
		newerBegan = true
	}
	return diagnose.Comparison{}
}
