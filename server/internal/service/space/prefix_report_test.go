package space_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/service/space"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func TestOnlyRootSeesPrefixesWhileAuthenticationIsEnabled(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h, ctx := c.Found(1, nil)[0], t.Context()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		expect := func(path, want string) {
			t.Helper()
			body, err := h.Get(ctx, path)
			if !strings.Contains(body, want) || strings.Contains(body, "private") != strings.Contains(want, "private") {
				t.Errorf("%s: want %q, and no other prefix; got %v\n%s", path, want, err, body)
			}
		}
		must(space.QuotaClient{Admin: h.Admin()}.SetQuota(ctx, "private\xff", space.Limits{Keys: new(int64(1))}))
		must(pb.NewKVClient(h.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("private\xff")}))
		expect("/metrics", `muster_prefix_quota_used_ratio{prefix="private\\xff"} 1`)
		expect("/v1/why", `private\\xff\" uses 100%`)
		expect("/health", `"health":"true"`)

		users := pb.NewAuthClient(h.Conn())
		must(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"}))
		must(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
		must(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "ann", Password: "ann"}))
		must(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "ann"}))
		must(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "ann"}))
		for _, p := range []*authpb.Permission{
			{PermType: authpb.Permission_READWRITE, Key: []byte("a/"), RangeEnd: []byte("a0")},
			{PermType: authpb.Permission_WRITE, Key: []byte("w")},
		} {
			must(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "ann", Perm: p}))
		}
		must(pb.NewKVClient(h.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("a/k")}))
		must(users.AuthEnable(ctx, &pb.AuthEnableRequest{}))
		expect("/metrics", `muster_prefix_quota_used_ratio{prefix=""} 1`)
		expect("/v1/why", "a prefix uses 100%")
		expect("/v1/du", "unauthenticated")
		expect("/v1/quotas", "unauthenticated")

		client := h.Admin()
		client.User, client.Password = "root", "root"
		for _, prefix := range []string{"p", "a", "a/", "a/b", "ab", "w"} {
			must(space.QuotaClient{Admin: client}.SetQuota(ctx, prefix, space.Limits{Keys: new(int64(1))}))
		}
		if got := why(t, client); !strings.Contains(got, `"p" uses`) || !strings.Contains(got, `"private\xff" uses`) {
			t.Errorf("root is told: %s", got)
		}
		client.User, client.Password = "ann", "ann"
		if got := why(t, client); strings.Contains(got, "the prefix") {
			t.Errorf("a user is told: %s", got)
		}
		list, err := space.QuotaClient{Admin: client}.Quotas(ctx)
		var got []string
		for _, q := range list.Quotas {
			got = append(got, fmt.Sprintf("%s %d %v", q.Text, q.Keys, q.UsageHidden))
		}
		if strings.Join(got, ", ") != "a 0 true, a/ 1 false, a/b 0 false, w 0 true" {
			t.Errorf("a user sees %q, %v", got, err)
		}
	})
}

func TestCallerWithLittleTimeLearnsThatItsQuotaIsSet(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		client, limits := space.QuotaClient{Admin: h.Admin()}, space.Limits{Keys: new(int64(1))}
		if _, err := client.SetQuota(t.Context(), "first", limits); err != nil { // it also requires the feature
			t.Fatal(err)
		}
		h.SetApplyDelay(200 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if done, err := client.SetQuota(ctx, "second", limits); err != nil || !strings.Contains(done.Done, "being counted") {
			t.Errorf("got %q, %v", done.Done, err)
		}
	})
}
