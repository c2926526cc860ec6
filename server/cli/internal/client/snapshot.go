package client

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// Freshness describes how up to date a member's store was just before it was read.
type Freshness struct {
	Current  bool  // the member has confirmed with a quorum that it has all acknowledged writes
	Revision int64 // 0 if unknown
}

// ReadMember connects to the best member, waits briefly for it to catch up, and runs the read callback with no time
// limit. The callback must call responded() once the member accepts its request. ReadMember gives up if the member
// takes longer than --timeout to start serving or to answer a ping.
func (c *Client) ReadMember(
	ctx context.Context, read func(ctx context.Context, member grpc.ClientConnInterface, responded func()) error,
) (f Freshness, err error) {
	conn := c.Conn()
	defer conn.Close()
	connecting, stop := c.Timeout(ctx)
	defer stop()
	if err := conn.retry(connecting, false, func(context.Context) error { return nil }); err != nil {
		return f, err
	}
	conn.silence = max(c.timeout*4/3, maxSilence) // a ping may take three quarters of this time
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timedOut := &timeoutError{c.timeout, errors.New("the member does not serve requests")}
	timer := time.AfterFunc(c.timeout, func() { cancel(timedOut) })
	defer timer.Stop()
	if f = c.freshness(ctx, conn.member); f.Revision > 0 {
		timer.Stop() // the member serves, and an earlier release may need long for its first response
	}
	err = conn.whileAlive(ctx, func(ctx context.Context) error { return read(ctx, conn.member, func() { timer.Stop() }) })
	switch _, isStatus := status.FromError(err); {
	case err == nil, !isStatus:
		return f, err
	case errors.Is(context.Cause(ctx), timedOut):
		return f, timedOut
	}
	return f, ReadError(err)
}

// freshness checks how up to date a member's store is, which takes up to three quarters of --timeout. It uses only
// requests that etcd and all muster releases support.
func (c *Client) freshness(ctx context.Context, member grpc.ClientConnInterface) Freshness {
	half, cancel := context.WithTimeout(requireLeader(ctx, nil), c.timeout/2)
	defer cancel()
	if r, err := pb.NewAuthClient(member).AuthStatus(half, &pb.AuthStatusRequest{}); err == nil { // it is linearizable
		return Freshness{Current: true, Revision: r.GetHeader().GetRevision()}
	}
	quarter, cancel := context.WithTimeout(ctx, c.timeout/4)
	defer cancel()
	r, _ := pb.NewKVClient(member).Range(quarter, &pb.RangeRequest{Key: []byte{0}, Serializable: true, CountOnly: true})
	return Freshness{Revision: r.GetHeader().GetRevision()}
}
