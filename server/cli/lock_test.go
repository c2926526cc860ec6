package cli

import (
	"context"
	"os/exec"
	"path"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// losingResponse starts a proxy to member, and returns its address. The proxy replaces the first response of the
// given method with the error of a broken connection, and then sets lost. It leaves streams without a response.
func losingResponse(t testing.TB, member *grpc.ClientConn, method string, lost *atomic.Bool) string {
	t.Helper()
	return serveGRPC(t, func(*grpc.Server) {}, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		ctx := s.Context()
		called, _ := grpc.Method(ctx)
		if called == pb.Watch_Watch_FullMethodName || called == pb.Lease_LeaseKeepAlive_FullMethodName {
			<-ctx.Done()
			return context.Cause(ctx)
		}
		var req, resp emptypb.Empty // Empty keeps unknown fields, so it can carry any message
		if err := s.RecvMsg(&req); err != nil {
			return err
		}
		if err := member.Invoke(ctx, called, &req, &resp); err != nil {
			return err
		}
		if path.Base(called) == method && !lost.Swap(true) {
			return errBroken
		}
		return s.SendMsg(&resp)
	}))
}

// Without "--", muster would take a flag of the command for its own, and run the command without it.
func TestLockRefusesAFlagAfterItsCommand(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("true"); err != nil {
		t.Skip(err)
	}
	s := shell{t, servingAlone(t)}
	for _, line := range []string{"lock l true one -o json two", "lock l true -d .", "lock l true --debug"} {
		s.run(cmdline.ExitUsage, "", line)
	}
	s.run(cmdline.ExitOK, "", "lock l -- true -x --ttl 5")
	s.run(cmdline.ExitOK, "", "--debug lock --ttl 5 l --timeout 1m true one two")
}

// A member can die after it has applied one of the lock's writes, and before it responds.
func TestLockSurvivesALostResponse(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("true"); err != nil {
		t.Skip(err)
	}
	direct := shell{t, servingAlone(t)}
	member, err := grpc.NewClient(direct.endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	for _, method := range []string{"LeaseGrant", "Txn", "LeaseRevoke"} {
		var lost atomic.Bool
		shell{t, losingResponse(t, member, method, &lost)}.run(cmdline.ExitOK, "", "lock l --ttl 600 true")
		if !lost.Load() {
			t.Errorf("%s was not called", method)
		}
		direct.want("", "get l --prefix --count-only", "0\n")
	}
	// The store began at revision 1. Each of the three lock commands has added one put and one delete.
	direct.want("", "put k v", "written at revision 8\n")
}
