package server

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

// A request that arrives while the member is still creating the user root must not be
// served without a password.
func TestRootPasswordProtectsTheFirstRequest(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, err := startOn(t, Config{
			Node:   muster.Config{Name: "a", DataDir: t.TempDir(), PeerListen: "127.0.0.1:0", Single: true},
			Listen: "127.0.0.1:0", RequestTimeout: time.Minute, Auth: Auth{RootPassword: "secret"},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if err := s.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := pb.NewKVClient(s.inProcess.Conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}); !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			t.Errorf("a put without a user returned %v", err)
		}
		if _, err := pb.NewAuthClient(s.inProcess.Conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "secret"}); err != nil {
			t.Errorf("root can't log in: %v", err)
		}
	})
}
