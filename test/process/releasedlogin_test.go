package process

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A login token is valid on both members, whichever has issued it. The log doesn't hold it in plain text.
func TestLoginTokensBesideARelease(t *testing.T) {
	depth.Slow(t)
	ms := founders(t, 2)
	ms[1].Program = testproc.LastRelease.Muster(t)
	for _, m := range ms {
		m.start("--bcrypt-cost=4")
	}
	ready(t, ms...)
	succeeds(t, ms[0], "user", "add", "root:root")
	succeeds(t, ms[0], "auth", "enable")
	for _, issuer := range ms {
		eventually(t, issuer.Name+" is connected", func() bool {
			st, err := issuer.status()
			return err == nil && !slices.ContainsFunc(st.Members, func(m cluster.MemberStatus) bool { return !m.Connected })
		})
		var token string
		retryUnavailable(t, "log in", func(ctx context.Context) error {
			auth := pb.NewAuthClient(dial(t, issuer).ActiveConnection())
			resp, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})
			token = resp.GetToken()
			return err
		})
		for _, m := range ms {
			retryUnavailable(t, "read on "+m.Name+" with the token of "+issuer.Name, func(ctx context.Context) error {
				ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
				_, err := pb.NewKVClient(dial(t, m).ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
				return err
			})
		}
		secret, _, _ := strings.Cut(token, ".")
		if logContains(t, issuer, secret) {
			t.Errorf("the log has the token of %s in plain text", issuer.Name)
		}
	}
}

// logContains reports whether a file of m's Raft log contains text.
func logContains(t *testing.T, m *member, text string) bool {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(m.Dir, "log", "*"))
	if len(files) == 0 {
		t.Fatalf("%s has no log", m.Name)
	}
	return slices.ContainsFunc(files, func(file string) bool {
		b, _ := os.ReadFile(file) // a file that is being prepared may be renamed meanwhile
		return bytes.Contains(b, []byte(text))
	})
}
