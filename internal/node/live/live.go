// Package live holds the state that all goroutines of one node share: the status and membership that the event loop has
// published last, and whether the node has to stop. A node's components depend on this package, not on the node.
package live

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// State is the shared state of one node. Any goroutine may use it.
type State struct {
	Config

	// Applied, Committed and Last are the node's applied index, commit index and last log index. The event loop updates
	// them more often than it publishes a [member.View].
	Applied, Committed, Last atomic.Uint64

	view    atomic.Pointer[member.View]
	changes wait.Changes // notified when view changes, and when ctx ends

	ctx    context.Context
	cancel context.CancelCauseFunc
	group  sync.WaitGroup
	owned  sync.Map // the keys are goroutine IDs
}

// Config holds the settings that most parts of a node need.
type Config struct {
	Self            cluster.NodeID
	Logger          *slog.Logger
	Heartbeat       time.Duration
	ElectionTimeout time.Duration
}

// New returns the shared state of a new node. Its View method returns nil until Publish is called.
func New(cfg Config) *State {
	s := &State{Config: cfg}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	context.AfterFunc(s.ctx, s.changes.Notify)
	return s
}

// View returns the latest published description of the node's status and membership. It must not be changed.
func (s *State) View() *member.View { return s.view.Load() }

// Publish makes v the current description of the node's status and membership, and wakes the callers of Wait whose
// condition v meets.
func (s *State) Publish(v *member.View) {
	s.view.Store(v)
	s.changes.Notify()
}

// Wait waits until ok returns true for the node's published status and membership. It returns an error if ctx ends or
// the node stops first. ok may run on the event loop, so it must be quick and must not block.
func (s *State) Wait(ctx context.Context, ok func(*member.View) bool) error {
	return s.WaitUpTo(ctx, wait.NoTimeout, ok)
}

// WaitUpTo is like Wait, but returns [context.DeadlineExceeded] after the timeout.
func (s *State) WaitUpTo(ctx context.Context, timeout time.Duration, ok func(*member.View) bool) error {
	met := false
	s.changes.Await(ctx, timeout, func() bool {
		met = ok(s.View())
		return met || s.ctx.Err() != nil
	})
	switch {
	case met:
		return nil
	case s.ctx.Err() != nil:
		return s.StoppedErr()
	}
	return cmp.Or(ctx.Err(), context.DeadlineExceeded)
}

// HasLeader reports whether the node is a member of a cluster, and knows the leader.
func HasLeader(v *member.View) bool { return v.InCluster() && v.Status.Leader != 0 }

// LedTerm returns the current term if the node is the leader, and 0 otherwise.
func LedTerm(v *member.View) uint64 {
	if v.Status.Leader == 0 || v.Status.Leader != v.Status.Self.ID {
		return 0
	}
	return v.Status.Term
}

// ForEachMember runs step for all members at the same time, and returns their errors.
func ForEachMember(ctx context.Context, v *member.View, step func(context.Context, cluster.Member) error) error {
	ctx, cancel := context.WithTimeout(ctx, member.CallTimeout)
	defer cancel()
	errs := make([]error, len(v.Membership.Members))
	wait.Each(v.Membership.Members, func(i int, m cluster.Member) {
		m.PeerAddr = v.Addr(m)
		errs[i] = step(ctx, m)
	})
	return errors.Join(errs...)
}
