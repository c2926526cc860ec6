package server

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/service"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/etcdapi"
)

// redirect decides whether clients are sent to other members. They are while this member has a local obstacle and
// another member has none. If all members have one, such as a transaction that takes long, requests wait as usual.
type redirect struct {
	s       *Server
	verdict atomic.Pointer[verdict]
	due     atomic.Uint64 // the index that another member had applied maxLag ago
	wake    chan struct{}

	// Only run uses these.
	progress []progress // of other members, oldest first
	joining  time.Time  // since when this node has known of a cluster without being a member; zero otherwise
}

// verdict says whether clients are sent away.
type verdict struct {
	cause error // nil: clients are served

	// replaced ends when clients are no longer served, or are served again.
	replaced context.Context //nolint:containedctx // streams wait for it
	replace  context.CancelFunc
}

func newVerdict(cause error) *verdict {
	ctx, cancel := context.WithCancel(context.Background())
	return &verdict{cause, ctx, cancel}
}

// progress is an index that another member had applied at some time.
type progress struct {
	at      time.Time
	applied uint64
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

// maxLag returns how long a member may be behind the others before its clients are sent away.
func (r *redirect) maxLag() time.Duration { return 2 * max(r.s.services.ElectionTimeout, time.Second) }

func (r *redirect) service() service.Service {
	return service.Service{Run: r.run, Requests: map[byte]muster.RequestHandler{service.ServingRequest: r.answer}}
}

func (r *redirect) answer(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	g := r.s.node.Glance()
	serves := r.s.isCaughtUp() && g.Leader != 0 && r.s.firstObstacle(isLocal) == nil
	return json.Marshal(servingResponse{Serves: serves, Applied: g.Applied})
}

func isLocal(o obstacle) bool { return o.local }

func (r *redirect) run(ctx context.Context) {
	for {
		cause, last := r.decide(ctx), r.verdict.Load()
		interval := r.maxLag() / 4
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
		case <-time.After(interval):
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
	st := r.s.node.Status()
	if st.ClusterID.IsZero() {
		return r.decideOutsideCluster()
	}
	var members []cluster.NodeID
	askAll := st.Leader == 0 || st.Applied < st.Committed || r.s.firstObstacle(isLocal) != nil
	for _, m := range st.Members {
		if m.ID != st.Self.ID && m.Connected && (askAll || m.ID == st.Leader) {
			members = append(members, m.ID)
		}
	}
	if !r.anyServes(ctx, members) {
		r.progress = nil
		r.due.Store(0)
		return nil
	}
	for len(r.progress) > 0 && time.Since(r.progress[0].at) >= r.maxLag() {
		r.due.Store(r.progress[0].applied)
		r.progress = r.progress[1:]
	}
	return r.s.firstObstacle(isLocal)
}

// anyServes reports whether one of the members can serve clients, and records its progress.
func (r *redirect) anyServes(ctx context.Context, members []cluster.NodeID) bool {
	for a := range r.s.services.AskEach(ctx, members, service.ServingRequest) {
		var resp servingResponse
		if a.Err == nil && json.Unmarshal(a.Body, &resp) == nil && resp.Serves {
			r.progress = append(r.progress, progress{time.Now(), resp.Applied})
			return true
		}
		if errors.Is(a.Err, muster.ErrRefused) { // an earlier release
			return true
		}
	}
	return false
}

// decideOutsideCluster is decide for a node that is founding, joining or being repaired. Requests wait for a
// cluster that doesn't exist yet, and for a join that is quick.
func (r *redirect) decideOutsideCluster() error {
	switch {
	case !r.clusterExists():
		r.joining = time.Time{}
	case r.joining.IsZero():
		r.joining = time.Now()
	case time.Since(r.joining) >= r.maxLag():
		return r.s.api.NotMember()
	}
	return nil
}

func (r *redirect) clusterExists() bool {
	return slices.ContainsFunc(r.s.nodeWhy(), etcdapi.ClusterExists)
}
