package etcdapi

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster"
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

// leaderWait is how long a member that has just started waits for a leader before it relies on its own state. Only a
// leader knows whether the member's last log entries were committed, and what was committed after them.
const leaderWait = time.Second

// replayed reports whether a restarted member has reapplied its log. At first it requires every entry that was in the
// log at startup. After leaderWait, the entries known to be committed at startup are enough.
func (s startState) replayed(applied uint64) bool {
	return applied >= s.committed && (applied >= s.last || time.Since(s.at) >= leaderWait)
}

// SetCaughtUp records that this member has caught up with a leader since it was started.
// From then on, serializable reads and watches need no quorum.
func (s *Server) SetCaughtUp() { s.caughtUp.Store(true) }

// catchUp asks the leader until the state of this member is as recent as required; step 9 of [Server.decide] says when
// that is needed. It returns the node's errors without converting them to gRPC errors.
func (s *Server) catchUp(ctx context.Context, required route.State) error {
	switch {
	case required == route.LatestOrRefusing:
		return s.catchUpUnlessRefusing(ctx)
	case required == route.Predicted:
		ctx, cancel := s.withRenewalDelay(ctx)
		defer cancel()
		return s.catchUpAhead(ctx, route.SinceJoin)
	case (required == route.SinceJoin || required == route.SinceJoinOrCertificate) && !s.start.empty:
		if s.cfg.Member.LeaderAgrees(ctx) {
			s.confirmed.Store(true)
			return nil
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
