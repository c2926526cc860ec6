package server_test

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const jwtSecret = "secret"

// runJWTTest runs a test in a cluster with authentication and signed login tokens.
func runJWTTest(t *testing.T, test func(*leaseTest)) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(jwtSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	runLeaseTest(t, func(h *servertest.Host) { h.Config.Auth.Token = "jwt,sign-method=HS256,priv-key=" + key }, func(lt *leaseTest) {
		lt.enableAuth()
		test(lt)
	})
}

func (lt *leaseTest) rootToken(password string) string {
	r, err := pb.NewAuthClient(lt.Leader().Conn()).Authenticate(lt.t.Context(), &pb.AuthenticateRequest{Name: "root", Password: password})
	lt.must(nil, err)
	return r.GetToken()
}

func (lt *leaseTest) with(token string) context.Context {
	return metadata.AppendToOutgoingContext(lt.t.Context(), rpctypes.TokenFieldNameGRPC, token)
}

func (lt *leaseTest) setRootPassword(token, password string) {
	lt.must(pb.NewAuthClient(lt.Leader().Conn()).UserChangePassword(lt.with(token),
		&pb.AuthUserChangePasswordRequest{Name: "root", Password: password}))
}

// edited returns a login token with changed claims.
func (lt *leaseTest) edited(token string, edit func(jwt.MapClaims)) string {
	claims := jwt.MapClaims{}
	_, _, err := jwt.NewParser().ParseUnverified(token, claims)
	lt.must(nil, err)
	edit(claims)
	token, err = jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(jwtSecret))
	lt.must(nil, err)
	return token
}

// wantAdministrator checks whether each member accepts a login token for root's requests of each kind.
func (lt *leaseTest) wantAdministrator(what, token string, want bool) {
	lt.t.Helper()
	for _, h := range lt.Hosts() {
		ctx, conn := lt.with(token), h.Conn()
		errs := map[string]error{}
		_, errs["add a user"] = pb.NewAuthClient(conn).UserAdd(ctx, &pb.AuthUserAddRequest{Name: what + h.Name})
		_, errs["list users"] = pb.NewAuthClient(conn).UserList(ctx, &pb.AuthUserListRequest{})
		_, errs["hash"] = pb.NewMaintenanceClient(conn).Hash(ctx, &pb.HashRequest{})
		_, errs["snapshot"] = beginSnapshot(ctx, conn)
		for call, err := range errs {
			if want && err != nil || !want && !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
				lt.t.Errorf("%s, at %s: %s: %v", what, h.Name, call, err)
			}
		}
		r, _ := http.NewRequest(http.MethodPost, "http://"+h.ClientAddr()+"/v1/backup/off", strings.NewReader("{}"))
		r.Header.Set("Authorization", token)
		resp, err := lt.HTTP(nil).Do(r)
		lt.must(nil, err)
		if resp.Body.Close(); (resp.StatusCode == http.StatusOK) != want {
			lt.t.Errorf("%s, at %s: the operator API: %s", what, h.Name, resp.Status)
		}
	}
}

// Other changes of users must not end the login, because a script may use one token for a series of them, as with etcd.
func TestOnlyANewPasswordEndsAnAdministratorsJWT(t *testing.T) {
	runJWTTest(t, func(lt *leaseTest) {
		old := lt.rootToken("root")
		foreign := lt.edited(old, func(c jwt.MapClaims) { delete(c, "password_id") })
		beforeRestore := lt.edited(old, func(c jwt.MapClaims) { c["revision"] = 1000 }) // a restore sets the revision back
		lt.wantAdministrator("a current token", old, true)
		lt.wantAdministrator("a current token of etcd", foreign, true)
		lt.setRootPassword(old, "new")
		current := lt.rootToken("new")
		for _, when := range []string{"", " after a restart"} {
			lt.wantAdministrator("an old token"+when, old, false)
			lt.wantAdministrator("an old token of etcd"+when, foreign, false)
			lt.wantAdministrator("a token from before a restore"+when, beforeRestore, false)
			lt.wantAdministrator("a new token"+when, current, true)
			for _, h := range lt.Hosts() {
				h.Stop()
				lt.must(nil, h.Start())
				lt.WaitReady(h)
			}
		}
	})
}

// The state machine accepts an administrator's login token even if the password has changed since. So a lagging
// member must catch up, and refuse the token before it proposes the command.
func TestLaggingMemberKnowsTheNewPassword(t *testing.T) {
	for name, request := range map[string]func(lt *leaseTest, h *servertest.Host, old string){
		"old token adds a user": func(lt *leaseTest, h *servertest.Host, old string) {
			_, err := pb.NewAuthClient(h.Conn()).UserAdd(lt.with(old), &pb.AuthUserAddRequest{Name: "eve"})
			if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
				lt.t.Error(err)
			}
		},
		"old token revokes a lease": func(lt *leaseTest, h *servertest.Host, old string) {
			_, err := pb.NewLeaseClient(h.Conn()).LeaseRevoke(lt.with(old), &pb.LeaseRevokeRequest{ID: 7})
			if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
				lt.t.Error(err)
			}
		},
		"new token writes": func(lt *leaseTest, h *servertest.Host, _ string) {
			lt.must(pb.NewKVClient(h.Conn()).Put(lt.with(lt.rootToken("new")), &pb.PutRequest{Key: []byte("a")}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runJWTTest(t, func(lt *leaseTest) {
				old, h := lt.rootToken("root"), lt.Followers()[0]
				time.Sleep(time.Second)
				h.SetSyncDelay(400 * time.Millisecond)
				lt.must(pb.NewKVClient(lt.Leader().Conn()).Put(lt.with(old), &pb.PutRequest{Key: []byte("a")}))
				lt.setRootPassword(old, "new")
				request(lt, h, old)
			})
		})
	}
}
