package etcdapi

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/kv"
)

// freshness is how recent the state of this member must be to check permissions.
// etcd opens its port only after it has caught up. A muster member accepts
// requests earlier. If it has just joined, it knows no users yet, and would let
// everybody in.
type freshness byte

const (
	anyState   freshness = iota
	sinceJoin            // the member has caught up at least once since it joined, and has applied its log again
	sinceStart           // the member has caught up at least once since it was started
	latest               // the member has applied everything that was committed before the request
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
	// leaderWait is how long after its start a member waits to learn from a leader whether the
	// last entries of its log were committed. The commit index on disk may be lower than the
	// index that the member had applied.
	leaderWait = time.Second
	// replayPoll is the interval at which awaitReplay reads the applied index.
	replayPoll = 5 * time.Millisecond
)

// replayed reports whether a member that has applied the given index has the state that it
// had before its start, as far as it can know.
func (s startState) replayed(applied uint64) bool {
	return applied >= s.committed && (applied >= s.last || time.Since(s.at) >= leaderWait)
}

// SetCaughtUp records that this member has caught up with a leader since it was started.
// From then on, serializable reads and watches need no quorum.
func (s *Server) SetCaughtUp() { s.caughtUp.Store(true) }

// catchUp waits until the state of this member is as recent as required. It returns the
// node's errors without converting them to gRPC errors.
func (s *Server) catchUp(ctx context.Context, required freshness) error {
	switch {
	case required == anyState, required < latest && s.caughtUp.Load():
		return nil
	case required == sinceJoin && !s.start.empty:
		return s.awaitReplay(ctx)
	}
	err := s.readIndex(ctx)
	if err == nil {
		s.caughtUp.Store(true)
	}
	return err
}

// awaitReplay waits until a restarted member has applied its log again, which needs no quorum.
// After a crash or a repair, the store begins at an earlier state, or empty. Until the replay
// ends, a backup would lack keys, and authentication might seem to be disabled.
func (s *Server) awaitReplay(ctx context.Context) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	for !s.caughtUp.Load() && !s.start.replayed(s.cfg.Node.Glance().Applied) {
		if err := wait.Sleep(ctx, replayPoll); err != nil {
			return err
		}
	}
	return nil
}

// latestAuth returns the users and roles by a linearizable read. The result is empty on a
// node that has not joined a cluster.
func (s *Server) latestAuth(ctx context.Context) (*kv.Auth, error) {
	if err := s.catchUp(ctx, latest); err != nil && !errors.Is(err, muster.ErrNotMember) {
		return nil, s.toGRPC(err)
	}
	return s.cfg.Store.Auth(), nil
}
