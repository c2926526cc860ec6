package etcdapi

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// TestPasswordsWaitForASlot: requests with passwords wait, for longer than the
// request timeout, and all other requests go on meanwhile.
func TestPasswordsWaitForASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.guard(t)
		r.tokens.Grant("r.1", "root")
		r.tokens.Grant("a.1", "ann")
		ctx, conn := t.Context(), r.conn(t)
		as := func(token string) context.Context { return metadata.AppendToOutgoingContext(ctx, "token", token) }
		auth, keys := pb.NewAuthClient(conn), pb.NewKVClient(conn)
		var wg sync.WaitGroup
		free := make(chan struct{})
		r.api.passwords = budget.NewSlots(1)
		wg.Go(func() { _ = r.api.passwords.Run(ctx, budget.Client{}, func() { <-free }) })
		synctest.Wait()

		const logins = 100
		succeeds := func(_ any, err error) {
			if err != nil {
				t.Error(err)
			}
		}
		for range logins {
			wg.Go(func() { succeeds(auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "ann", Password: "ann"})) })
		}
		wg.Go(func() {
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://rig/v1/leave", nil)
			req.SetBasicAuth("root", "root")
			succeeds(nil, r.api.AdmitHTTP(req, route.Latest))
		})
		time.Sleep(time.Minute)
		if w := r.api.WaitingForPasswords(); w.Requests != logins+1 || !w.Noticeable() {
			t.Errorf("waiting: %+v, want %d requests", w, logins+1)
		}
		succeeds(keys.Put(as("r.1"), &pb.PutRequest{Key: []byte("a")}))
		succeeds(keys.Range(as("r.1"), &pb.RangeRequest{Key: []byte("a")}))
		if _, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "eve"}); !errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
			t.Errorf("an unknown user: %v", err)
		}
		add := &pb.AuthUserAddRequest{Name: "x", Password: "x"}
		if _, err := auth.UserAdd(as("a.1"), add); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("a user who may not add users: %v", err)
		}
		short, cancel := context.WithTimeout(as("r.1"), time.Second)
		defer cancel()
		if _, err := auth.UserAdd(short, add); err == nil {
			t.Error("a new password was hashed without a slot")
		}
		close(free)
		wg.Wait()
	})
}

// A node in no cluster must not let anybody guess the configured root password faster than a member does.
func TestConfiguredRootPasswordWaitsForASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{cfg: Config{Relay: noRelay}, passwords: budget.NewSlots(0)}
		s.cfg.Auth.RootPassword = "configured"
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://rig/v1/abandon-genesis", nil)
		req.SetBasicAuth("root", "guess")
		if err := s.checkRootPassword(req); ctx.Err() == nil {
			t.Errorf("the password was checked without a slot: %v", err)
		}
	})
}
