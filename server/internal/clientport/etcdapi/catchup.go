package etcdapi

import (
	"context"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// startState is the state of the node when the Server was created.
type startState struct {
	at              time.Time
	empty           bool   // the node had not joined a cluster, or had received nothing since it was added
	committed, last uint64 // indexes of its log
}

func newStartState(st *cluster.Status) startState {
	return startState{at: time.Now(), empty: st.ClusterID.IsZero() || st.Applied == 0, committed: st.Committed, last: st.Last}
}

const (
	// leaderWait is how long a member that has just started waits for a leader before it relies on its own state. Only
	// a leader knows whether the member's last log entries were committed, and what was committed after them.
	leaderWait = time.Second
	// replayPoll is how often a request checks whether the member has finished catching up.
	replayPoll = 5 * time.Millisecond
)

// replayed reports whether a restarted member has reapplied its log. At first it requires every entry that was in the
// log at startup. After leaderWait, the entries known to be committed at startup are enough.
func (s startState) replayed(applied uint64) bool {
	return applied >= s.committed && (applied >= s.last || time.Since(s.at) >= leaderWait)
}

func (s *Server) isMember() bool { return !s.cfg.Node.Glance().ClusterID.IsZero() }

// SetCaughtUp records that this member has caught up with a leader since it was started.
// From then on, serializable reads and watches need no quorum.
func (s *Server) SetCaughtUp() { s.caughtUp.Store(true) }

// catchUp waits until the state of this member is as recent as required. It returns the
// node's errors without converting them to gRPC errors.
func (s *Server) catchUp(ctx context.Context, required route.State) error {
	switch {
	case required == route.LatestOrRefusing:
		return s.catchUpUnlessRefusing(ctx)
	case required == route.AnyState, required != route.Latest && s.caughtUp.Load():
		return nil
	case required == route.LocalOrNoCluster && !s.isMember():
		return nil
	case required == route.Local && !s.isMember():
		return muster.ErrNotMember
	case required == route.Local, required == route.LocalOrNoCluster:
		return s.await(ctx, s.hasLocalState)
	case (required == route.SinceJoin || required == route.SinceJoinOrCertificate) && !s.start.empty:
		if ok, err := s.mayUseOwnState(ctx); ok || err != nil {
			return err
		}
		if g := s.cfg.Node.Glance(); g.Leader == g.Self { // its log has every committed change of the users
			return s.catchUpUnlessRefusing(ctx)
		}
	}
	err := s.readIndex(ctx)
	if err == nil {
		s.caughtUp.Store(true)
	}
	return err
}

// catchUpUnlessRefusing implements [route.LatestOrRefusing].
func (s *Server) catchUpUnlessRefusing(ctx context.Context) error {
	refusing := func() bool {
		st := s.cfg.Node.Status()
		current := st.Self.Role == cluster.Voter && !st.Degraded.Lacks(st.Self.ID) && st.Applied == st.Committed
		return st.Degraded != nil && st.Degraded.Refused && current && s.hasLocalState()
	}
	if refusing() {
		brief, cancel := context.WithTimeout(ctx, leaderWait)
		defer cancel()
		if s.catchUp(brief, route.Latest) == nil || refusing() {
			return nil
		}
	}
	return s.catchUp(ctx, route.Latest)
}

// mayUseOwnState reports whether a restarted member may check permissions against its own store before it has caught
// up. The risk is that authentication was enabled while the member was stopped. So the result is true only if the
// member finds no leader to ask, or if the leader confirms that both have the same users.
func (s *Server) mayUseOwnState(ctx context.Context) (bool, error) {
	if s.confirmed.Load() {
		return true, nil
	}
	if err := s.await(ctx, func() bool {
		return s.hasLocalState() && (s.hasLeader() || time.Since(s.start.at) >= leaderWait)
	}); err != nil {
		return false, err
	}
	if !s.hasLeader() {
		return true, nil
	}
	if s.cfg.LeaderAgrees(ctx) {
		s.confirmed.Store(true)
	}
	return s.confirmed.Load(), nil
}

// hasLocalState reports whether the store has the cluster's data and has regained its state from before the last
// restart. It is false until a new member has installed its first snapshot, or a crashed or repaired member has
// replayed its log. Until then the store is stale or empty: a backup would miss keys, and authentication might appear
// disabled.
func (s *Server) hasLocalState() bool {
	if s.caughtUp.Load() {
		return true
	}
	g := s.cfg.Node.Glance()
	return !g.ClusterID.IsZero() && g.Applied > 0 && s.start.replayed(g.Applied)
}

// await waits until done returns true, for at most the request timeout.
func (s *Server) await(ctx context.Context, done func() bool) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	for !done() {
		if err := wait.Sleep(ctx, replayPoll); err != nil {
			return err
		}
	}
	return nil
}

// awaitJump holds a request back until a restored cluster has raised its revision, so that no client sees a revision
// from before the jump. required is the state that the request needs. The error is [kv.ErrJumpDue].
//
// The jump is a write. So the requests with which an operator lets the cluster write again don't depend on it.
func (s *Server) awaitJump(ctx context.Context, required route.State) error {
	jumped := func() bool { return !s.cfg.Store.JumpDue() }
	if jumped() {
		return nil
	}
	done := jumped
	switch required {
	case route.AnyState, route.SinceJoinOrCertificate:
		return nil
	case route.Local, route.LocalOrNoCluster:
		// The status also serves to find out why there is no jump. Until the jump, its header has no revision.
		brief, cancel := context.WithTimeout(ctx, leaderWait)
		defer cancel()
		_ = s.await(brief, func() bool { return jumped() || !s.hasLeader() })
		return nil
	case route.Latest, route.LatestOrRefusing: // changes of the membership, the policy and the trust
		done = func() bool {
			degraded := s.cfg.Node.Status().Degraded
			return jumped() || degraded != nil && degraded.Refused
		}
	}
	if s.await(ctx, done) != nil {
		return kv.ErrJumpDue
	}
	return nil
}
