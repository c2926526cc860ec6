package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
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
	ctx context.Context, read func(ctx context.Context, member grpc.ClientConnInterface, f Freshness, responded func()) error,
) error {
	conn := c.Conn()
	defer conn.Close()
	connecting, stop := c.Timeout(ctx)
	defer stop()
	if err := conn.retry(connecting, false, func(context.Context) error { return nil }); err != nil {
		return err
	}
	conn.silence = c.transferSilence()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timedOut := &timeoutError{c.timeout, errors.New("the member does not serve requests")}
	timer := time.AfterFunc(c.timeout, func() { cancel(timedOut) })
	defer timer.Stop()
	f := c.freshness(ctx, conn.member)
	if f.Revision > 0 {
		timer.Stop() // the member serves, and etcd sends no progress before its first response
	}
	err := conn.whileAlive(ctx, func(ctx context.Context) error { return read(ctx, conn.member, f, func() { timer.Stop() }) })
	switch _, isStatus := status.FromError(err); {
	case err == nil, !isStatus:
		return err
	case errors.Is(context.Cause(ctx), timedOut):
		return timedOut
	}
	return ReadError(err)
}

// transferSilence returns the argument of untilSilent with which a ping may take --timeout.
func (c *Client) transferSilence() time.Duration { return max(c.timeout*4/3, maxSilence) }

// snapshotPath is where a program serves [admin.Routes.Snapshot].
const snapshotPath = "/v1/snapshot"

// ReadLibrary takes the error of [Client.ReadMember]. If the endpoint is a program that embeds only the library, it
// requests the program's snapshot, and passes it to read. Otherwise it returns readErr. Like ReadMember, it has no
// time limit while the member responds to pings. With force, it requests the file of Node.ForceBackup.
func (c *Client) ReadLibrary(ctx context.Context, readErr error, force bool, read func(io.Reader) error) error {
	if timedOut(readErr) || errors.As(readErr, new(*unreachableError)) {
		return readErr
	}
	probe, cancel := c.Timeout(ctx)
	defer cancel()
	v, _ := admin.Get[etcdapi.Versions](probe, &c.Client, "/version") // also chooses the member
	if v != (etcdapi.Versions{}) || probe.Err() != nil {
		return readErr
	}
	one := c.Only(c.Addr)
	ctx, stop := untilSilent(ctx, c.transferSilence(), func(ctx context.Context) { _, _ = one.Status(ctx) })
	defer stop()
	responded := false
	receive := func(body io.Reader) error { responded = true; return read(body) }
	var err error
	if force {
		err = one.ForceSnapshot(ctx, receive)
	} else {
		err = one.Snapshot(ctx, c.timeout, receive)
	}
	switch {
	case err == nil, errors.As(err, new(*admin.Error)):
		return err
	case errors.Is(context.Cause(ctx), errSilent):
		return fmt.Errorf("the member at %s does not respond", c.Addr)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the member at %s has ended the transfer early; repeat the command", c.Addr)
	case responded, errors.Is(err, errNoResponse) && c.embedsLibrary(ctx):
		return err
	case c.embedsLibrary(ctx):
		err = fmt.Errorf("the program at %s embeds only the library, and serves no snapshots: %w", c.Addr, cmp.Or(errors.Unwrap(err), err))
		return cmdline.WithHint(err, "The program must add this handler, with the routes from admin.Attach:\n"+
			"  http.Handle(\""+snapshotPath+"\", routes.Snapshot(node))\n"+
			"See docs/library/backup.md.")
	}
	return readErr
}

// freshness checks how up to date a member's store is, which takes up to three quarters of --timeout. It uses only
// requests that etcd supports too.
func (c *Client) freshness(ctx context.Context, member grpc.ClientConnInterface) Freshness {
	half, cancel := context.WithTimeout(ctx, c.timeout/2) // enough for an election
	defer cancel()
	auth, err := pb.NewAuthClient(member).AuthStatus(half, &pb.AuthStatusRequest{}) // it is linearizable
	if err == nil {
		return Freshness{Current: true, Revision: auth.GetHeader().GetRevision()}
	}
	linearizable := status.Code(err) == codes.Unimplemented // etcd 3.4
	quarter, cancel := context.WithTimeout(ctx, c.timeout/4)
	defer cancel()
	r, err := pb.NewKVClient(member).Range(quarter, &pb.RangeRequest{Key: []byte{0}, Serializable: !linearizable, CountOnly: true})
	return Freshness{Current: linearizable && err == nil, Revision: r.GetHeader().GetRevision()}
}
