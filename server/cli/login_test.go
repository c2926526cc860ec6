package cli

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// servingAlone starts a cluster of one, and returns its client address.
func servingAlone(t testing.TB) string {
	t.Helper()
	addr, _ := alone(t, "a", t.TempDir())
	return addr
}

// guard enables authentication at an endpoint, with the users root and ann,
// whose passwords are their names.
func guard(t testing.TB, endpoint string) {
	t.Helper()
	conn, err := grpc.NewClient(endpoint, bubble.DialOption(t), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, auth := t.Context(), pb.NewAuthClient(conn)
	var errs []error
	do := func(_ any, err error) { errs = append(errs, err) }
	for _, name := range []string{"root", "ann"} {
		do(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))
	}
	do(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	do(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestLogin(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		e := servingAlone(t)
		run := func(line string, wantCode cmdline.ExitCode, want string, env ...string) {
			t.Helper()
			code, out, stderr := runCommand(t, append(env, "MUSTER_ENDPOINT="+e), strings.Fields(line)...)
			if code != wantCode || !strings.Contains(out+stderr, want) || strings.Contains(out+stderr, "secret") {
				t.Errorf("muster %s: exit %d, %s%s; want %d, %q", line, code, out, stderr, wantCode, want)
			}
		}
		run("put k 1", cmdline.ExitOK, "written")
		run("put k 2 --user root:root", cmdline.ExitOK, "written") // there is nobody to tell apart yet
		guard(t, e)
		run("get k", cmdline.ExitFailed, "no user was given\nUse --user NAME")
		run("put k 3", cmdline.ExitFailed, "no user was given")
		run("get k --user root:root", cmdline.ExitOK, "2")
		run("get k", cmdline.ExitOK, "2", "MUSTER_USER=root:root")
		run("get k --user ann:ann", cmdline.ExitFailed, "permission denied", "MUSTER_USER=root:root")
		run("get k --user root:secret", cmdline.ExitFailed, "authentication failed")
		run("get k --user root", cmdline.ExitUsage, "no terminal")
		file := filepath.Join(t.TempDir(), "snapshot")
		run("snapshot save "+file, cmdline.ExitFailed, "no user was given")
		run("snapshot save --user ann:ann "+file, cmdline.ExitFailed, "permission denied")
		run("snapshot save --user root:root "+file, cmdline.ExitOK, "")
		run("status", cmdline.ExitOK, "a") // who only asks need not say who
		run("why", cmdline.ExitOK, "")
		run("policy set target-voters=3", cmdline.ExitFailed, "give --user root")
		run("policy set target-voters=3 --user ann:ann", cmdline.ExitFailed, "only root may change the cluster")
		run("policy set target-voters=3 --user root:secret", cmdline.ExitFailed, "authentication failed")
		run("policy set target-voters=3 --user root:root", cmdline.ExitOK, "")
		run("policy", cmdline.ExitOK, "3")
	})
}
