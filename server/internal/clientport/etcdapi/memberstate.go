package etcdapi

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// Obstacles is what the server knows about this member's ability to serve, besides the state of its node and its store.
// It must stay the same while nothing of importance happens, because each change wakes the calls that wait.
type Obstacles struct {
	Starting  bool // muster.Node.Ready has not returned yet
	LogBehind bool // its log lacks entries that another member applied more than [Server.MaxLag] ago
	Filling   bool // its disk may be full before the server next decides whether to send clients away

	// Redirect is why clients are sent to other members, or nil; its type must be comparable.
	// RedirectChanged ends when that starts or stops.
	Redirect        error
	RedirectChanged context.Context //nolint:containedctx // watches wait for it

	// These fields describe a node that is in no cluster.
	ClusterExists    bool // it knows that its cluster has been founded
	AllSeedsRespond  bool // it only waits for the seeds to found a cluster, and all of them respond
	MostSeedsRespond bool // like AllSeedsRespond, for a majority of the seeds
}

// memberState is what [Server.decide] knows about this member. Like [Obstacles], it holds no log
// index and no time.
type memberState struct {
	Obstacles

	inCluster     bool
	hasData       bool // it has applied something
	joining       bool // the cluster exists, but the node has not received its data yet
	hasLocalState bool // see [Server.hasLocalState]
	caughtUp      bool // it has applied a read index since it was started, which can precede the end of Starting
	justStarted   bool // less than leaderWait ago
	stopping      bool

	hasLeader    bool
	knowsLeader  bool // see [Server.knowsLeader]
	follows      bool // another member leads
	electing     bool // it has no leader, and an election could still be in progress
	disconnected bool // see [isDisconnected]

	authPending      bool // a root password is configured, and authentication has not been enabled yet
	authPendingAhead bool // like authPending, but false as soon as the command that enables it is committed
	jumpDue          bool // see [kv.Store.JumpDue]
	refusesWrites    bool // for lack of copies; set only with jumpDue
	migrating        bool
}

// memberState returns the current state of this member. The field disconnected is set only if withConnections is true,
// because it needs the node's full status.
func (s *Server) memberState(withConnections bool) memberState {
	m := memberState{Obstacles: s.cfg.Member.Obstacles()} // first, because ClusterExists turns false when the node joins
	g := s.cfg.Node.Glance()
	m.inCluster, m.hasData = !g.ClusterID.IsZero(), g.Applied > 0
	m.joining = !m.inCluster && m.ClusterExists || m.inCluster && !m.hasData && g.Leader != g.Self
	m.hasLocalState, m.caughtUp = s.hasLocalState(), s.caughtUp.Load()
	m.justStarted = !m.caughtUp && time.Since(s.start.at) < leaderWait
	m.stopping = wait.IsClosed(s.ending)
	m.hasLeader, m.knowsLeader, m.follows = g.Leader != 0, g.Leader != 0, g.Leader != 0 && g.Leader != g.Self
	m.electing = g.Leaderless > 0 && g.Leaderless < maxLeaderless*s.leaderCheckInterval()
	m.authPending, m.authPendingAhead = s.authPending(), s.authPendingAhead()
	m.jumpDue, m.migrating = s.cfg.Store.JumpDue(), s.cfg.Store.Migration().Incomplete()
	if withConnections || !m.hasLeader || m.jumpDue {
		st := s.cfg.Node.Status()
		m.knowsLeader = m.hasLeader || st.Leader != 0
		m.disconnected = withConnections && isDisconnected(st)
		m.refusesWrites = m.jumpDue && st.Degraded != nil && st.Degraded.Refused
	}
	return m
}

// servesWhileRedirecting reports whether this member serves a request even while it sends its clients to other members.
func (m *memberState) servesWhileRedirecting(rule route.Redirect) bool {
	switch rule {
	case route.Keep:
		return true
	case route.KeepWithData:
		return m.hasData
	case route.KeepWithLog:
		return m.hasData && m.knowsLeader && !m.LogBehind
	default:
		return false
	}
}

// MaxLag returns how long a member may be behind the others before its clients are sent to other members.
func (s *Server) MaxLag() time.Duration { return 2 * max(s.cfg.ElectionTimeout, time.Second) }

func (s *Server) isMember() bool  { return !s.cfg.Node.Glance().ClusterID.IsZero() }
func (s *Server) hasLeader() bool { return s.cfg.Node.Glance().Leader != 0 }

// knowsLeader is like hasLeader, but is also true on a follower whose disk has stalled. Such a follower can still forward
// lease renewals, which etcd's client always sends with WithRequireLeader. Glance hides that leader, so knowsLeader and
// package lessor each look it up in the full status.
func (s *Server) knowsLeader() bool { return s.hasLeader() || s.cfg.Node.Status().Leader != 0 }

// isDisconnected reports whether a member is a follower that has lost its connections to the leader, or a leader that
// has lost its connections to a quorum.
func isDisconnected(st *cluster.Status) bool {
	voters, lost := 0, 0
	for _, m := range st.Members {
		down := !m.Connected && m.Err != ""
		if m.ID == st.Leader && down {
			return true
		}
		if m.Role == cluster.Voter {
			voters++
			if down {
				lost++
			}
		}
	}
	return st.Leader == st.Self.ID && !st.Joint && lost > 0 && voters-lost <= voters/2
}
