package etcdapi

import (
	"context"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/wording"
)

const (
	// foundingPoll is the interval at which a waiting request checks whether this node is a member.
	foundingPoll = 25 * time.Millisecond
	// maxResponseTime caps the margin that is left before a client's deadline, so that the response arrives in time.
	maxResponseTime = 250 * time.Millisecond
)

// holdUntilMember delays a request until this node has joined a cluster. This mimics etcd, which doesn't serve until it
// is ready: clients that start along with their cluster expect to wait, and don't retry writes.
//
// The wait ends shortly before the client's deadline, so that the request can fail with an error that says what the
// node is waiting for.
func (s *Server) holdUntilMember(ctx context.Context, method string) {
	if s.isMember() || s.cfg.Ready == nil || strings.HasPrefix(method, "/grpc.") { // health checks and reflection
		return
	}
	ctx, cancel := s.withHoldDeadline(ctx, method)
	defer cancel()
	patience := 2 * s.cfg.ElectionTimeout
	for began := time.Now(); !s.isMember(); {
		select {
		case <-time.After(foundingPoll):
		case <-ctx.Done():
			return
		case <-s.ending:
			return
		}
		if time.Since(began) > patience && slices.ContainsFunc(s.cfg.Node.Why(), ClusterExists) {
			return // joining takes long, and the client may know a member that can serve it
		}
	}
	ctx, cancel = context.WithTimeout(ctx, patience)
	defer cancel()
	_ = s.cfg.Ready(ctx) // for requests that don't wait for the first leader by themselves
}

// holdStream delays a stream while this node is in no cluster; see holdUntilMember.
func (s *Server) holdStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if !s.cfg.Exempt(info.FullMethod) {
		s.holdUntilMember(stream.Context(), info.FullMethod)
	}
	return next(srv, stream)
}

func (s *Server) isMember() bool { return !s.cfg.Node.Glance().ClusterID.IsZero() }

// withHoldDeadline returns a context that limits how long a request waits for a cluster, a leader or memory. It expires
// shortly before the client's deadline, so that the response arrives in time. Without a client deadline, only Status is
// limited, to the request timeout: it must respond in order to explain why the node has not joined.
func (s *Server) withHoldDeadline(ctx context.Context, method string) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	switch {
	case ok:
		return context.WithDeadline(ctx, deadline.Add(-min(time.Until(deadline)/4, maxResponseTime)))
	case method == pb.Maintenance_Status_FullMethodName:
		return s.withRequestTimeout(ctx)
	}
	return context.WithCancel(ctx)
}

// ErrDuplicate means that the member refuses all requests because its cluster is an accidental duplicate, founded by a
// node that had lost its data.
var ErrDuplicate error = wording.Error("it is in a second cluster, which a node founded after losing its data; run `muster why` on it")

// ClusterExists reports whether r implies that the cluster is already founded. r is why this node hasn't joined yet.
func ClusterExists(r event.Reason) bool {
	switch r.Code {
	case event.CodeJoinPending, event.CodeJoinRefused, event.CodeNotApproved, event.CodeRateLimited, event.CodeRolledBack,
		event.CodeClusterExists, event.CodeConflictTwoClusters, event.CodeDamageNeedsQuorum, event.CodeDamageNeedsSnapshot:
		return true
	}
	return false
}
