package etcdapi

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// This file words and times the refusals for each kind of client. No other code asks which client has sent a call. The
// JSON gateway passes a gRPC status on, and server/httpaccess.go converts it for the other HTTP routes.
//
// etcd's Go client tries its endpoints in turn, logs in before it opens a stream, and resumes its watches. It retries a
// read after any Unavailable, but a write only after [notSent]. Other clients retry no writes, and some, such as
// python-etcd3, never resume a watch.

// isGoClient reports whether etcd's Go client has sent the request of ctx.
func isGoClient(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
}

const (
	// goClientAttempts is how often etcd's Go client sends a request that was refused with notSent.
	goClientAttempts = 100
	// goClientPause is the longest time between two of these attempts.
	goClientPause = 30 * time.Millisecond
	// whyTrailer is the gRPC trailer that tells etcd's Go client why it was sent to another member.
	whyTrailer = "muster-why-bin"
)

var (
	// notSent makes etcd's Go client retry a request at its next endpoint, even if it is a write; see
	// isSafeRetryMutableRPC in that client. Closing the client's connection would do too, but would lock out the operator.
	notSent = status.Error(codes.Unavailable, "there is no connection available")

	errJoining = errors.New("it has not received the cluster's data yet")
)

// redirectError is the error of a call that has had no effect, and that its client should send to another member.
type redirectError struct{ cause error }

// RedirectError returns the error that tells a client why it should use another member.
func RedirectError(cause error) error { return redirectError{cause}.GRPCStatus().Err() }

func (e redirectError) Error() string { return e.GRPCStatus().String() }

// GRPCStatus returns the status for a client that needs no special treatment.
func (e redirectError) GRPCStatus() *status.Status {
	if errors.Is(e.cause, muster.ErrNotMember) || errors.Is(e.cause, rpctypes.ErrGRPCNoLeader) {
		return status.Convert(e.cause)
	}
	return status.Newf(codes.Unavailable, "muster: this member can't serve now: %v; ask another endpoint", e.cause)
}

// clientError returns the error that the client of a call gets for err.
func (a *admission) clientError(err error) error {
	if err == nil || !isGoClient(a.ctx) {
		return err
	}
	if e, ok := errors.AsType[redirectError](err); ok {
		if a.kind == streamCall {
			listener.RefusedStream(a.ctx, loginToken(a.ctx)) // it closes the connection of a client that keeps coming back
		}
		if a.kind == unaryCall || errors.Is(e.cause, muster.ErrNotMember) {
			_ = grpc.SetTrailer(a.ctx, metadata.Pairs(whyTrailer, e.cause.Error())) // it fails if the client has gone
			return notSent
		}
	}
	if a.method == pb.Watch_Watch_FullMethodName && !a.needsLeader && errors.Is(err, rpctypes.ErrGRPCNoLeader) {
		// After etcd's own text, the client would give its watches up instead of resuming them.
		return status.Error(codes.Unavailable, "muster: can't create a watch now: this member knows no leader")
	}
	return err
}

func isUnavailable(err error) bool { return status.Code(err) == codes.Unavailable }

// resumesWatches reports whether the client is known to log in again and resume its watches after their stream has ended.
func resumesWatches(ctx context.Context) bool { return isGoClient(ctx) }

// noCluster returns the error of a node that is in no cluster. If retry is set, the client tries its next endpoint.
func (s *Server) noCluster(a *admission, retry bool) (err error) {
	if a.unknownCaller {
		err = nodeError{status.New(codes.Unavailable, "muster: this node is in no cluster yet"), muster.ErrNotMember}
	} else {
		err = s.NotMember()
	}
	if retry {
		return redirectError{err}
	}
	return err
}

// clusterWait returns how much longer a call may wait for this node to join a cluster, and whether the client should
// then retry it.
//
// The node can't tell whether it is about to found a cluster, or is cut off from one that serves. Clients that start
// along with a new cluster expect to wait, and don't retry writes. Clients of a running cluster must move on to their
// next endpoint. So calls wait only briefly, unless all seeds respond and are about to found the cluster. On etcd they
// would wait until their deadline.
func (s *Server) clusterWait(m *memberState, a *admission) (left time.Duration, retry bool) {
	// seedStartTime is how long a seed that was started just before a call may take to reach this node.
	const seedStartTime = time.Second
	grace, waited := s.cfg.RequestTimeout, time.Since(a.since)
	if m.MostSeedsRespond {
		grace *= 4 // and no longer, because the other seeds may belong to a cluster that serves
	}
	p, _ := peer.FromContext(a.ctx)
	age := listener.Age(p.LocalAddr)
	switch {
	case m.AllSeedsRespond: // no other endpoint can serve yet
		return wait.NoTimeout, false
	case p.Addr.String() == listener.MemoryAddress && !gateway.IsRelayed(a.ctx): // the embedding program has no other endpoint
		return wait.NoTimeout, false
	case !isGoClient(a.ctx) || a.method == pb.Maintenance_Status_FullMethodName:
		return max(grace-time.Since(s.start.at), min(seedStartTime-waited, grace-age)), false
	case a.isRenewal(): // the client retries it without a pause, and without a limit
		return goClientPause - waited, true
	case age >= grace:
		return 0, true
	}
	// If etcd's Go client has other endpoints, it loses only a moment here. If not, its attempts together last for the
	// whole grace period. A call that is close to its deadline doesn't wait, and its last attempt learns what the node
	// waits for. The node can't see the client's endpoints, so each attempt costs it the CPU time of a call.
	limit := grace / goClientAttempts
	if deadline, ok := a.ctx.Deadline(); ok && time.Until(deadline) < 4*limit {
		return 0, time.Until(deadline) > 2*goClientPause
	}
	return limit - waited, true
}

// awaitMove is called when this member has begun to send its clients away. It returns the error that ends a watch
// stream, or nil if ctx ends first.
//
// Unless the client resumes its watches, awaitMove first gives this member some time to recover.
func (s *Server) awaitMove(ctx context.Context) error {
	o := s.cfg.Member.Obstacles()
	for ; !resumesWatches(ctx) && s.WrongData("", route.SendAway) == nil; o = s.cfg.Member.Obstacles() {
		var lasted <-chan time.Time
		if o.Redirect != nil {
			lasted = time.After(5 * s.MaxLag())
		}
		select {
		case <-o.RedirectChanged.Done():
		case <-lasted:
			return redirectError{o.Redirect}
		case <-ctx.Done():
			return nil
		}
	}
	if o.Redirect == nil {
		return redirectError{errors.New("it was behind the others")}
	}
	return redirectError{o.Redirect}
}

// endsForRetry reports whether a watch that can't be created because of err ends its stream, so that the client tries
// again. Clients give a refused watch up for good. The stream may end only if its other watches survive that.
func (ws *watchStream) endsForRetry(ctx context.Context, err error) bool {
	mayEnd := len(ws.watches) == 0 || resumesWatches(ctx) || ctx.Err() != nil
	return mayEnd && isUnavailable(err) || len(ws.watches) == 0 && ws.awaitNewLogin(ctx, err)
}

// awaitNewLogin reports whether a stream that has met err should end with Unavailable, so that its client logs in again.
// It pauses before it returns true, because the client may retry at once.
//
// etcd's Go client logs in for each stream. That helps if users or roles changed just after its login, or if another
// member has issued a local token. A client with a fixed token would retry for ever, so only a recent token counts.
func (s *Server) awaitNewLogin(ctx context.Context, err error) bool {
	switch jwt, token := s.cfg.Auth.JWT, loginToken(ctx); {
	case !isGoClient(ctx):
		return false
	case jwt != nil:
		return errors.Is(err, kv.ErrAuthOldRevision) && jwt.issuedWithin(token, s.cfg.RequestTimeout) &&
			wait.Sleep(ctx, undecidedRetry) == nil
	default:
		// The client may take turns between two members until writes resume, and each login costs a bcrypt hash.
		return errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) && isRecentLocalToken(token) && wait.Sleep(ctx, time.Second) == nil
	}
}

// reopenError ends a stream so that its client opens a new one, after a change of permissions or a timeout. The client
// gets the code Unavailable, after which etcd's Go client logs in again.
type reopenError struct {
	text  string
	cause error
}

func (e reopenError) Error() string { return e.GRPCStatus().String() }

// GRPCStatus returns the status for the client.
func (e reopenError) GRPCStatus() *status.Status {
	return status.Newf(codes.Unavailable, "muster: %s: %s", e.text, status.Convert(e.cause).Message())
}

// CountedCode returns the code for the metrics, in which Unavailable would raise an alert.
func (e reopenError) CountedCode() codes.Code { return status.Code(e.cause) }
