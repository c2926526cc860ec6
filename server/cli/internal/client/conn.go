package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// retryInterval is the first pause between two attempts. It grows to maxRetryInterval.
	retryInterval    = 50 * time.Millisecond
	maxRetryInterval = 400 * time.Millisecond
	// maxSilence is the default time after which a member that doesn't respond to a ping counts as lost.
	maxSilence = 2 * time.Second
)

// Conn sends etcd API requests to the cluster. It connects and logs in on first use, and fails over between members. It
// retries reads and refused writes, but by default not writes whose outcome is unknown. Its errors are worded for the
// user and carry an exit code.
//
// Pass a Conn to the client constructors in package etcdserverpb. It serves one request at a time.
type Conn struct {
	// Warn, if not nil, receives the error when Watch or KeepAlive can't find an available member.
	Warn func(error)
	// RepeatWrites makes the Conn also retry writes whose outcome is unknown. Set it only if every write can safely be
	// applied twice and out of order.
	RepeatWrites bool

	client    *Client
	endpoints []string // an endpoint that has failed is moved to the end
	silence   time.Duration
	endpoint  string
	member    *grpc.ClientConn // to endpoint, or nil
}

// Conn returns a new connection to the cluster's etcd API. The caller must close it.
func (c *Client) Conn() *Conn {
	return &Conn{client: c, endpoints: slices.Clone(c.Endpoints), silence: maxSilence}
}

// Close closes the connection to the member. A later request connects again.
func (c *Conn) Close() {
	if c.member != nil {
		_ = c.member.Close() // fails only if it is closed already
		c.member = nil
	}
}

// Invoke implements grpc.ClientConnInterface. The request ends after --timeout.
func (c *Conn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	ctx, cancel := c.client.Timeout(requireLeader(ctx, req))
	defer cancel()
	write := !c.RepeatWrites && !onlyReads(req)
	return c.retry(ctx, write, func(ctx context.Context) error {
		var sentTo peer.Peer
		err := c.member.Invoke(ctx, method, req, reply, append(slices.Clip(opts), grpc.Peer(&sentTo))...)
		if sentTo.Addr == nil && status.Code(err) == codes.Unavailable { // the connection broke while it was idle
			return status.Error(codes.Unavailable, "muster: the connection to "+c.endpoint+" was lost")
		}
		return err
	})
}

// NewStream implements grpc.ClientConnInterface, and returns an error. Only the caller knows how to
// continue a stream on another member, so each kind of stream has its own method.
func (c *Conn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.ErrUnsupported
}

// requireLeader returns a context that makes a leaderless member refuse req at once, if req needs a leader. Otherwise
// the member would hold the request until the timeout, and the outcome of a write would be unknown.
func requireLeader(ctx context.Context, req any) context.Context {
	if r, ok := req.(*pb.RangeRequest); ok && r.GetSerializable() {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// onlyReads reports whether the request req changes nothing.
func onlyReads(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest, *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest, *pb.AuthStatusRequest, *pb.StatusRequest,
		*pb.AuthUserGetRequest, *pb.AuthUserListRequest, *pb.AuthRoleGetRequest, *pb.AuthRoleListRequest:
		return true
	case *pb.AlarmRequest:
		return r.GetAction() == pb.AlarmRequest_GET
	case *pb.TxnRequest:
		writes := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }
		return !slices.ContainsFunc(r.GetSuccess(), writes) && !slices.ContainsFunc(r.GetFailure(), writes)
	}
	return false
}

// retry connects to a member and calls send, until send succeeds, fails for good, or ctx ends.
func (c *Conn) retry(ctx context.Context, write bool, send func(context.Context) error) error {
	var last error // why the previous attempt has failed
	leaderless := false
	for pause := retryInterval; ; pause = wait.Backoff(pause, retryInterval, maxRetryInterval) {
		err := c.connect(ctx)
		if err == nil && write && leaderless {
			err = c.whileAlive(ctx, c.checkQuorum)
		}
		sent := err == nil
		if sent && write {
			err = send(ctx) // a write can't be repeated, so wait for the response even if the member is silent
		} else if sent {
			err = c.whileAlive(ctx, send)
		}
		if err == nil {
			return nil
		}
		leaderless = leaderless || errors.Is(err, rpctypes.ErrGRPCNoLeader)
		s, isStatus := status.FromError(err)
		switch unconnected := errors.As(err, new(connectError)); {
		case unconnected && !ended(ctx) && !mayConnectLater(err):
			return withConnectHint(err)
		case unconnected:
			if last == nil || !ended(ctx) { // after the timeout, the previous error is the reason
				last = err
			}
		case !isStatus:
			return err
		case sent && write && !failed(s):
			if c.leaveMember(); ended(ctx) {
				return unknownOutcome(c.endError(ctx, nil))
			}
			return unknownOutcome(statusError{err})
		case s.Code() == codes.Unavailable, needsLogin(err) && c.client.User != "":
			last = statusError{err}
		case failed(s) || !ended(ctx):
			return ReadError(err)
		}
		c.leaveMember()
		// Don't retry just before the deadline: if the response came too late, the outcome of a write would be unknown.
		deadline, limited := ctx.Deadline()
		if limited && time.Until(deadline) < pause+min(c.client.timeout/5, maxRetryInterval) || wait.Sleep(ctx, pause) != nil {
			return c.endError(ctx, last)
		}
	}
}

// checkQuorum sends a read, and returns an error if the member is unavailable. After a write was refused with "no
// leader", the client polls with this read before it sends the write again. A read that times out is harmless, whereas
// a write that times out has an unknown outcome.
func (c *Conn) checkQuorum(ctx context.Context) error {
	_, err := pb.NewAuthClient(c.member).AuthStatus(ctx, &pb.AuthStatusRequest{})
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled {
		return err
	}
	return nil
}

// ended reports whether ctx is done or past its deadline. The server can report a timeout before ctx.Err is set.
func ended(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	return ctx.Err() != nil || limited && time.Until(deadline) <= 0
}

// endError returns the error for a cancelled or timed-out request. last is the last attempt's error, or nil.
func (c *Conn) endError(ctx context.Context, last error) error {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	if errors.As(last, new(*unreachableError)) {
		return withConnectHint(last)
	}
	return &timeoutError{c.client.timeout, last}
}

// connectError reports that no connection could be made, so the request was not sent.
type connectError struct{ error }

func (e connectError) Unwrap() error { return e.error }

// mayConnectLater reports whether err is typical of a member that is starting or stopping.
func mayConnectLater(err error) bool {
	return errors.Is(err, address.ErrRefused) || errors.Is(err, errOnlyHTTP) || errors.Is(err, errSilent) ||
		errors.Is(err, errNoResponse)
}

// connect chooses a member, connects to it and logs in. It does nothing if c is already connected.
func (c *Conn) connect(ctx context.Context) (err error) {
	if c.member != nil {
		return nil
	}
	limited := ctx
	if len(c.endpoints) > 1 { // leave time for another round, because a member that was down may be back
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, max(c.client.timeout/2, time.Second))
		defer cancel()
	}
	if c.endpoint, err = c.client.choose(limited, c.endpoints); err != nil {
		return connectError{err}
	}
	token := &loginToken{c.client.etcdctl.loginToken}
	if c.member, err = c.client.connect(limited, c.endpoint, token); err != nil {
		return connectError{err}
	}
	if c.client.User == "" {
		return nil
	}
	var value string
	err = c.whileAlive(ctx, func(ctx context.Context) (err error) {
		value, err = c.client.authenticate(ctx, c.member)
		return err
	})
	if token.value = value; err != nil {
		c.Close()
	}
	return err
}

// leaveMember closes the connection, and moves its endpoint to the end of the list.
func (c *Conn) leaveMember() {
	c.Close()
	if i := slices.Index(c.endpoints, c.endpoint); i >= 0 {
		c.endpoints = append(slices.Delete(c.endpoints, i, i+1), c.endpoint)
	}
}

// whileAlive calls f, and cancels it if the member stops responding to pings. The keepalive of gRPC can't
// do that: it waits for at least ten seconds, in which a lease may expire.
func (c *Conn) whileAlive(ctx context.Context, f func(context.Context) error) error {
	health := healthpb.NewHealthClient(c.member)
	ctx, stop := untilSilent(ctx, c.silence, func(ctx context.Context) { _, _ = health.Check(ctx, &healthpb.HealthCheckRequest{}) })
	defer stop()
	err := f(ctx)
	if status.Code(err) == codes.Canceled && errors.Is(context.Cause(ctx), errSilent) {
		return status.Errorf(codes.Unavailable, "the member at %s does not respond", c.endpoint)
	}
	return err
}

// untilSilent calls ping repeatedly until stop is called. The returned context ends with errSilent if a call takes
// three quarters of silence. An error is a response too, so ping returns none.
func untilSilent(ctx context.Context, silence time.Duration, ping func(context.Context)) (_ context.Context, stop func()) {
	var pings sync.WaitGroup
	ctx, cancel := context.WithCancelCause(ctx)
	pings.Go(func() {
		for wait.Sleep(ctx, silence/4) == nil {
			timer := time.AfterFunc(silence*3/4, func() { cancel(errSilent) })
			ping(ctx)
			timer.Stop()
		}
	})
	return ctx, func() { cancel(nil); pings.Wait() }
}
