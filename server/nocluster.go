package server

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/listener"
)

// This file handles the gRPC calls to a node that is in no cluster. Such a node can't tell whether it is about to found
// one, or is cut off from one that serves. Clients that start along with a new cluster expect to wait, and don't retry
// writes. Clients of a running cluster must move on to their next endpoint. So calls wait only briefly, unless all seeds
// respond and are about to found the cluster.

const (
	// goClientAttempts is how often etcd's Go client sends a request that was refused with notSent.
	goClientAttempts = 100
	// goClientPause is the longest time between two of these attempts.
	goClientPause = 30 * time.Millisecond
	// memberPoll is the interval at which a waiting call checks whether this node is a member.
	memberPoll = 25 * time.Millisecond
	// seedStartTime is how long a seed that was started just before a call may take to reach this node.
	seedStartTime = time.Second
	// majorityFactor is how much longer calls wait while most seeds respond and are in no cluster either. They wait no
	// longer than that, because the other seeds may belong to a cluster that serves.
	majorityFactor = 4
)

// errNoCluster is the error for a caller who may not learn what the node waits for.
var errNoCluster = status.Error(codes.Unavailable, "muster: this node is in no cluster yet")

// noClusterOptions returns the interceptors that apply [Server.awaitCluster]. They must precede those of the gate,
// which can't check a password before the node has the cluster's users.
func (s *Server) noClusterOptions() []grpc.ServerOption {
	return access.Interceptors(s.awaitCluster, refuseStream)
}

func (s *Server) isMember() bool { return !s.node.Glance().ClusterID.IsZero() }

// awaitCluster returns nil if this node is in a cluster, joins one soon, or needs none for the method. Otherwise it
// returns the error for the client.
func (s *Server) awaitCluster(ctx context.Context, method string) error {
	// Health checks, reflection and the embedding program's services need no cluster.
	if s.isMember() || strings.HasPrefix(method, "/grpc.") || s.custom.hasMethod(method) {
		return nil
	}
	refused := s.gate.AdmitCall(ctx, method)
	hasPassword := method == pb.Auth_Authenticate_FullMethodName || etcdapi.HasToken(ctx)
	if refused != nil && !hasPassword && !errors.Is(refused, muster.ErrNotMember) {
		return refused
	}
	held, cancel := s.api.WithHoldDeadline(ctx, method)
	defer cancel()
	for began := time.Now(); !s.isMember(); {
		left, retried := s.clusterWait(ctx, method, time.Since(began))
		if left > 0 && !s.redirect.sendsAway() && s.stopping.Err() == nil && wait.Sleep(held, min(left, memberPoll)) == nil {
			continue
		}
		if s.isMember() { // the node has joined since the last check
			break
		}
		if method == pb.Maintenance_Status_FullMethodName { // its response says what the node waits for
			return nil
		}
		cause := errNoCluster
		if refused == nil {
			cause = s.api.NotMember()
		}
		if retried {
			return sendAway(ctx, cause)
		}
		return cause
	}
	held, cancel = context.WithTimeout(held, 2*s.cfg.electionTimeout())
	defer cancel()
	_ = s.hasBegun(held) // for requests that don't wait for the first leader by themselves
	return nil
}

// silentSeeds returns how many seeds don't respond. It returns false if this node has another reason to wait than the
// seeds' agreement on a new cluster.
func (s *Server) silentSeeds() (n int, ok bool) {
	for _, why := range s.nodeWhy() {
		switch why.Code {
		case reasoncode.SeedUnreachable:
			n++
		case reasoncode.WaitingForCoordinator, reasoncode.WaitingForPromises, reasoncode.WaitingForAcceptance, reasoncode.CheckingTarget:
		default:
			return 0, false
		}
	}
	return n, true
}

// clusterWait returns how much longer a call may wait for this node to join a cluster, and whether the client should
// then retry it.
func (s *Server) clusterWait(ctx context.Context, method string, waited time.Duration) (left time.Duration, retried bool) {
	grace := s.cfg.RequestTimeout
	silent, founding := s.silentSeeds()
	if founding && s.cfg.Node.Expect == 0 && 2*silent < len(s.cfg.Node.Seeds) {
		grace *= majorityFactor
	}
	p, _ := peer.FromContext(ctx)
	age := listener.Age(p.LocalAddr)
	switch {
	case founding && silent == 0: // no other endpoint can serve yet
		return math.MaxInt64, false
	case p.Addr.String() == listener.MemoryAddress && !gateway.IsRelayed(ctx): // the embedding program has no other endpoint
		return math.MaxInt64, false
	case !etcdapi.IsGoClient(ctx) || method == pb.Maintenance_Status_FullMethodName:
		return max(grace-time.Since(s.started), min(seedStartTime-waited, grace-age)), false
	case method == pb.Lease_LeaseKeepAlive_FullMethodName: // the client retries it without a pause, and without a limit
		return memberPoll - waited, true
	case age >= grace:
		return 0, true
	}
	// etcd's Go client tries its endpoints in turn. If it has others, it loses only a moment here. If not, its attempts
	// together last for the whole grace period. A call that is close to its deadline doesn't wait, and its last attempt
	// learns what the node waits for.
	limit := grace / goClientAttempts
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < 4*limit {
		return 0, time.Until(deadline) > 2*goClientPause
	}
	return limit - waited, true
}
