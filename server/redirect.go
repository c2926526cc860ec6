package server

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
	"github.com/musterhq/muster/server/internal/service"
)

// redirect decides whether clients are sent to other members. That happens while this member can't serve but another
// member can. If no member can, as during a long transaction, requests wait as usual.
type redirect struct {
	s       *Server
	verdict atomic.Pointer[verdict]
	due     atomic.Uint64 // the index that another member had applied MaxLag ago
	stuckAt atomic.Uint64 // the commit index, if it has not changed for MaxLag although more entries wait; otherwise 0
	wake    chan struct{}

	// Only the method run uses the following fields.
	progress []progress // of other members, oldest first
	reported progress   // the applied index that another member reported last; zero if no other member serves
	waiting  progress   // the commit index, and since when later entries have been waiting; zero if none waits
	joining  time.Time  // since when this node has known of a cluster without being a member; zero otherwise
}

// verdict says whether this member serves its clients, or redirects them to other members.
type verdict struct {
	cause error // nil: clients are served

	// replaced is a context that ends when this member starts or stops redirecting its clients to other members.
	replaced context.Context //nolint:containedctx // streams wait for it
	replace  context.CancelFunc
}

func newVerdict(cause error) *verdict {
	ctx, cancel := context.WithCancel(context.Background())
	return &verdict{cause, ctx, cancel}
}

// progress is a log index, and the time at which it was seen.
type progress struct {
	at    time.Time
	index uint64
}

// servingResponse is the response to a [service.ServingRequest].
type servingResponse struct {
	Serves  bool   `json:"serves"`
	Applied uint64 `json:"applied"`
}

func newRedirect(s *Server) *redirect {
	r := &redirect{s: s, wake: make(chan struct{}, 1)}
	r.verdict.Store(newVerdict(nil))
	return r
}

// sendsAway reports whether clients are sent to other members now.
func (r *redirect) sendsAway() bool { return r.verdict.Load().cause != nil }

func (r *redirect) service() service.Service {
	return service.Service{Run: r.run, Requests: map[byte]muster.RequestHandler{service.ServingRequest: r.answer}}
}

func (r *redirect) answer(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	g := r.s.node.Glance()
	serves := r.s.isCaughtUp() && g.Leader != 0 && r.s.obstacles().first(isLocal) == nil
	return json.Marshal(servingResponse{Serves: serves, Applied: g.Applied})
}

func isLocal(o obstacle) bool { return o.local }

func (r *redirect) run(ctx context.Context) {
	for {
		cause, last := r.decide(ctx), r.verdict.Load()
		interval := r.s.api.MaxLag() / 4
		if cause != nil {
			interval /= 2
		}
		if (cause == nil) == (last.cause == nil) {
			r.verdict.Store(&verdict{cause, last.replaced, last.replace})
		} else {
			r.verdict.Store(newVerdict(cause))
			last.replace()
			r.log(cause)
		}
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
			_ = wait.Sleep(ctx, 10*time.Millisecond) // many requests may ask for a decision
		case <-time.After(wait.UntilTick(interval)):
		}
	}
}

func (r *redirect) log(cause error) {
	if cause != nil {
		r.s.log.Warn("sending clients to other members", "why", cause)
	} else {
		r.s.log.Info("serving clients again")
	}
}

// decide returns why clients should use another member, or nil.
func (r *redirect) decide(ctx context.Context) error {
	st := r.s.services.Node.Status()
	if st.ClusterID.IsZero() {
		return r.decideOutsideCluster()
	}
	if err := r.s.api.WrongData("", route.SendAway); err != nil { // even if no other member can serve
		return err
	}
	r.watchCommits(st)
	for len(r.progress) > 0 && time.Since(r.progress[0].at) >= r.s.api.MaxLag() {
		r.due.Store(r.progress[0].index)
		r.progress = r.progress[1:]
	}
	cause := r.s.obstaclesOf(st).first(isLocal)
	askAll := cause != nil || st.Leader == 0 || st.Applied < st.Committed
	if !askAll && r.isIdle(st) {
		return nil
	}
	var members []cluster.NodeID
	for _, m := range st.Members {
		// Don't redirect clients from inside the voter zones to a member outside them, because those clients don't know
		// its address.
		usable := m.Connected && (!replicated.IsRemote(st.Policy, m.Member) || replicated.IsRemote(st.Policy, st.Self))
		if m.ID != st.Self.ID && usable && (askAll || m.ID == st.Leader) {
			members = append(members, m.ID)
		}
	}
	applied, ok := askServing(ctx, r.s.services, members)
	if !ok {
		r.progress, r.reported = nil, progress{}
		r.due.Store(0)
		return nil
	}
	r.reported = progress{time.Now(), applied}
	r.progress = append(r.progress, r.reported)
	return cause
}

// isIdle reports whether this member has nothing to catch up on: it has applied its whole log, and another member
// recently reported the same applied index.
//
// The report is needed because heartbeats don't tell a follower that it is behind: the leader caps their commit index
// at the end of the follower's log.
func (r *redirect) isIdle(st *cluster.Status) bool {
	return st.Last == st.Applied && st.Applied == r.reported.index && time.Since(r.reported.at) < 2*r.s.api.MaxLag()
}

// watchCommits notes in r.stuckAt when the commit index stops advancing.
func (r *redirect) watchCommits(st *cluster.Status) {
	switch {
	case st.Last == st.Committed, st.Degraded != nil && st.Degraded.Refused: // the entries wait for copies, not for a disk
		r.waiting = progress{}
	case st.Committed != r.waiting.index:
		r.waiting = progress{time.Now(), st.Committed}
	case time.Since(r.waiting.at) >= r.s.api.MaxLag():
		r.stuckAt.Store(st.Committed)
		return
	}
	r.stuckAt.Store(0)
}

// askServing reports whether one of the members can serve clients, and returns the applied index of that member.
func askServing(ctx context.Context, m *service.Member, members []cluster.NodeID) (applied uint64, ok bool) {
	for a := range m.AskEach(ctx, members, service.ServingRequest) {
		var resp servingResponse
		if a.Err == nil && json.Unmarshal(a.Body, &resp) == nil && resp.Serves {
			return resp.Applied, true
		}
	}
	return 0, false
}

// decideOutsideCluster decides whether to redirect clients while this node is founding, joining or being repaired. It
// redirects them once the cluster has existed for MaxLag. Until then, package etcdapi limits how long calls wait.
func (r *redirect) decideOutsideCluster() error {
	switch {
	case !clusterExists(r.s.nodeWhy()):
		r.joining = time.Time{}
	case r.joining.IsZero():
		r.joining = time.Now()
	case time.Since(r.joining) >= r.s.api.MaxLag():
		return r.s.api.NotMember()
	}
	return nil
}

// clusterExists reports whether a node with the given reasons to wait has not joined yet, and knows that its cluster is
// already founded.
func clusterExists(reasons []event.Reason) bool {
	return slices.ContainsFunc(reasons, func(why event.Reason) bool {
		switch why.Code {
		case reasoncode.JoinPending, reasoncode.JoinRefused, reasoncode.NotApproved, reasoncode.RateLimited, reasoncode.RolledBack,
			reasoncode.ClusterExists, reasoncode.ConflictTwoClusters, reasoncode.DamageNeedsQuorum, reasoncode.DamageNeedsSnapshot:
			return true
		}
		return false
	})
}
