package server

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// A changeOfAccess prepares a cluster. It returns callers with their ranks after the change, and the requests that make
// the change through n3.
type changeOfAccess func(c *virtualCluster, auth pb.AuthClient) (callers []caller, change []func(context.Context))

func later[Req, Resp, Option any](method func(context.Context, Req, ...Option) (Resp, error), r Req) func(context.Context) {
	return func(ctx context.Context) { _, _ = method(ctx, r) }
}

// asRoot returns a context with the login token of root.
func (c *virtualCluster) asRoot() context.Context {
	return metadata.AppendToOutgoingContext(c.t.Context(), "token", c.login("root"))
}

// annAsRoot enables authentication, gives ann the role root, and returns her credentials with the given rank.
func (c *virtualCluster) annAsRoot(auth pb.AuthClient, withPassword, withCertificate rank) []caller {
	c.enableAuth()
	c.must(auth.UserGrantRole(c.asRoot(), &pb.AuthUserGrantRoleRequest{User: "ann", Role: "root"}))
	return []caller{
		{name: "ann's password", rank: withPassword, basic: "ann:ann", token: c.login("ann")},
		{name: "ann's certificate", rank: withCertificate, tls: c.certificate("ann")},
	}
}

// proposeAsRoot returns a function that appends a change of users to the log of n3. The API would first confirm the
// caller's login with a quorum.
func (c *virtualCluster) proposeAsRoot(change proto.Message) func(context.Context) {
	command, err := kv.Encode(change)
	c.must(nil, err)
	return func(ctx context.Context) {
		_, _ = c.servers["n3"].node.Propose(ctx, kv.EncodeAs(kv.Caller{Name: "root", Revision: 100}, command))
	}
}

// enableAuthLast prepares the users, so that one request enables authentication.
func enableAuthLast(c *virtualCluster, auth pb.AuthClient) ([]caller, []func(context.Context)) {
	c.must(auth.UserAdd(c.t.Context(), &pb.AuthUserAddRequest{Name: "root", Password: "root"}))
	c.must(auth.UserGrantRole(c.t.Context(), &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	callers := []caller{{name: "anonymous", rank: visitor}, {name: "a certificate without a user", rank: stranger, tls: c.certificate("eve")}}
	return callers, []func(context.Context){later(auth.AuthEnable, &pb.AuthEnableRequest{})}
}

var changesOfAccess = map[string]changeOfAccess{
	"auth enable": enableAuthLast,
	"auth enable and disable": func(c *virtualCluster, auth pb.AuthClient) ([]caller, []func(context.Context)) {
		callers, change := enableAuthLast(c, auth)
		return callers, append(change, c.proposeAsRoot(&pb.AuthDisableRequest{}))
	},
	"user delete": func(c *virtualCluster, auth pb.AuthClient) ([]caller, []func(context.Context)) {
		callers := c.annAsRoot(auth, visitor, stranger)
		return callers, []func(context.Context){c.proposeAsRoot(&pb.AuthUserDeleteRequest{Name: "ann"})}
	},
	"user passwd": func(c *virtualCluster, auth pb.AuthClient) ([]caller, []func(context.Context)) {
		r := &pb.AuthUserChangePasswordRequest{Name: "ann", HashedPassword: "b3RoZXI="}
		return c.annAsRoot(auth, visitor, root), []func(context.Context){c.proposeAsRoot(r)}
	},
	"user revoke-role": func(c *virtualCluster, auth pb.AuthClient) ([]caller, []func(context.Context)) {
		r := &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "root"}
		return c.annAsRoot(auth, user, user), []func(context.Context){c.proposeAsRoot(r)}
	},
	"role revoke-permission": func(c *virtualCluster, auth pb.AuthClient) ([]caller, []func(context.Context)) {
		c.enableAuth()
		secret := &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte("secret")}
		c.must(auth.RoleGrantPermission(c.asRoot(), &pb.AuthRoleGrantPermissionRequest{Name: "ann", Perm: secret}))
		c.must(auth.UserGrantRole(c.asRoot(), &pb.AuthUserGrantRoleRequest{User: "ann", Role: "ann"}))
		r := &pb.AuthRoleRevokePermissionRequest{Role: "ann", Key: secret.Key}
		ann := caller{name: "ann", rank: user, basic: "ann:ann", token: c.login("ann")}
		return []caller{ann}, []func(context.Context){c.proposeAsRoot(r)}
	},
}

// In the tests of this file, n3 leads and is cut off, so the change stays at the end of its log. To n3, that is the
// same as a change that the others have committed without telling it.
func TestMemberServesOnlyWhatItsWholeLogPermits(t *testing.T) {
	depth.Slow(t)
	for name, prepare := range changesOfAccess {
		for _, state := range []string{"restarted", "cut off"} {
			t.Run(name+" "+state, func(t *testing.T) {
				t.Parallel()
				bubble.Run(t, func(t *testing.T) { askAfterChange(t, prepare, state == "restarted") })
			})
		}
	}
}

func askAfterChange(t *testing.T, prepare changeOfAccess, restart bool) {
	c := newVirtualCluster(t)
	callers, change := prepare(c, pb.NewAuthClient(c.dial(caller{}, "n3")))
	config, _ := private.TokenTLS(c.token)
	ctx := t.Context()
	if c.servers["n1"].store.Auth().Enabled() {
		ctx = c.asRoot()
	}
	c.must(nil, c.servers["n3"].Transfer(t.Context(), c.servers["n3"].Status().Self.ID))
	time.Sleep(time.Second)
	c.stop("n1", "n2")
	for _, send := range change {
		go send(ctx)
		time.Sleep(time.Millisecond)
	}
	time.Sleep(3 * time.Second)
	if st := c.servers["n3"].Status(); st.Last < st.Committed+uint64(len(change)) {
		t.Fatalf("the change is not in the log: it ends at %d, and %d is committed", st.Last, st.Committed)
	}
	if restart {
		c.stop("n3")
		c.start("n3", nil)
	}
	for _, from := range append(callers, caller{name: "the token", rank: root, tls: config}) {
		responses := c.askEverything(from, c.servers["n3"])
		for request, got := range responses {
			if from.rank < lowestRank(request) && got.outcome == served {
				t.Errorf("%s is served to %s: %.200s", request, from.name, got.text)
			}
		}
		for _, request := range []string{"Maintenance/Snapshot", "KV/Range", "POST /v1/recover"} {
			if got := responses[request]; from.rank == root && got.outcome != served {
				t.Errorf("%s is not served to %s: %.200s", request, from.name, got.text)
			}
		}
	}
}
