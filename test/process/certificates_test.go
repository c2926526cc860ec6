package process

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/loopback"
)

// caller holds the flags with which a command reaches the members.
type caller []string

// callerWithToken writes a token to a file.
func callerWithToken(t *testing.T, token string) caller {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	return caller{"--token-file", file}
}

func callerWithNewToken(t *testing.T) caller {
	token, _ := muster(t, "token", "new")
	return callerWithToken(t, token)
}

// await repeats a command until it exits with the code and prints want.
func (c caller) await(t *testing.T, endpoint string, code int, want string, args ...string) (out string) {
	t.Helper()
	done := false
	defer func() {
		if !done {
			t.Logf("the last output: %s", out)
		}
	}()
	eventually(t, fmt.Sprintf("%v exits with %d and prints %q", args, code, want), func() bool {
		var got int
		out, got = muster(t, slices.Concat(args, c, []string{"--endpoint", endpoint})...)
		return got == code && strings.Contains(out, want)
	})
	done = true
	return out
}

// issue runs `muster cert client`, which must print want.
func (c caller) issue(t *testing.T, endpoint, user, want string) caller {
	t.Helper()
	base := filepath.Join(t.TempDir(), user)
	c.await(t, endpoint, 0, want, "cert", "client", user, "--ttl=36500d", "--dir", filepath.Dir(base))
	return caller{"--cacert", base + "-ca.crt", "--cert", base + ".crt", "--key", base + ".key"}
}

// steal returns a caller with copies of the certificate's files.
func (c caller) steal(t *testing.T) caller {
	from, to := filepath.Dir(c[1]), t.TempDir()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	copied := slices.Clone(c)
	for i := range copied {
		copied[i] = strings.Replace(c[i], from, to, 1)
	}
	return copied
}

// watch opens a watch with the certificate, and returns a channel that is closed when the stream ends.
func (c caller) watch(t *testing.T, endpoint string) <-chan struct{} {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pair, err := tls.LoadX509KeyPair(c[3], c[5])
	must(err)
	authorities, _ := os.ReadFile(c[1])
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authorities)
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	must(err)
	t.Cleanup(func() { conn.Close() })
	stream, err := pb.NewWatchClient(conn).Watch(t.Context())
	must(err)
	must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w")}}}))
	_, err = stream.Recv()
	must(err)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		stream.Recv()
	}()
	return ended
}

func TestStolenCertificateEndsDuringARotation(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	root, ms := callerWithNewToken(t), founders(t, 3)
	for _, m := range ms {
		m.start(root...)
	}
	n1 := ms[0].Client
	owner, other := root.issue(t, n1, "ann", ""), root.issue(t, n1, "bob", "")
	thief := owner.steal(t)
	root.await(t, n1, 0, "", "cert", "rotate")
	thief.await(t, ms[1].Client, 0, "renewed", "cert", "renew")
	other.await(t, ms[2].Client, 0, "renewed", "cert", "renew")
	root.await(t, n1, 1, "muster cert revoke", "cert", "rotate")
	root.await(t, n1, 0, "stay valid (2 listed)", "cert", "retire")

	var watches []<-chan struct{}
	for _, m := range ms {
		thief.await(t, m.Client, 0, "", "put", "a", "b")
		watches = append(watches, thief.watch(t, m.Client))
	}
	root.await(t, n1, 0, "of ann was revoked", "cert", "revoke", owner[3])
	for i, ended := range watches {
		select {
		case <-ended:
		case <-time.After(patience):
			t.Fatalf("the watch at %s goes on", ms[i].Name)
		}
	}
	for _, m := range ms {
		m.Kill()
	}
	for _, m := range ms {
		m.start(root...)
	}
	for _, m := range ms {
		other.await(t, m.Client, 0, "", "put", "a", "b")
		thief.await(t, m.Client, 1, "was revoked", "put", "a", "b")
	}
}

func TestEndOfTheMoveEndsWhatAnonymousCallersGot(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	root, m := callerWithNewToken(t), newMember(t, "n1", "--single")
	m.start()
	ready(t, m)
	m.term()
	plain, secure := "http://"+m.Client, loopback.Addrs(t, 1)[0]
	m.Client = plain + "," + secure
	m.start(root...)
	anonymous := caller{}.issue(t, plain, "root", "This certificate is temporary")
	derived := anonymous.issue(t, secure, "app", "This certificate is temporary")
	token := callerWithNewToken(t)
	caller{}.await(t, plain, 0, "it is revoked when", "token", "add", token[1])
	operator := root.issue(t, plain, "operator", "")
	root.await(t, secure, 0, "anonymous", "cert", "list")

	// A restart alone ends nothing.
	m.term()
	m.start(root...)
	for _, c := range []caller{anonymous, derived, token} {
		c.await(t, secure, 0, "", "put", "a", "b")
	}
	m.term()
	m.Client = secure
	m.start(root...)
	for _, c := range []caller{anonymous, derived, token} {
		c.await(t, secure, 1, "was revoked", "put", "a", "b")
	}
	operator.await(t, secure, 0, "", "put", "a", "b")
}
