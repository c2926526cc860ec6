package server

import (
	"crypto/ed25519"
	"crypto/tls"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/pki"
)

func (c *virtualCluster) adminAs(holder *tls.Config) *admin.Client {
	return &admin.Client{Addr: "https://n1:2379", Do: c.httpClient(caller{tls: holder}).Do}
}

// obtain returns a certificate that holder has asked for.
func (c *virtualCluster) obtain(holder *tls.Config, terms pki.Terms) *tls.Config {
	c.t.Helper()
	public, key, _ := ed25519.GenerateKey(nil)
	terms.TTL = 1000 * time.Hour
	issued, err := c.adminAs(holder).IssueWith(c.t.Context(), public, terms)
	c.must(nil, err)
	leaf, _ := pem.Decode([]byte(issued.Certificate))
	return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{{PrivateKey: key, Certificate: [][]byte{leaf.Bytes}}}}
}

// expectAdmitted checks whether a member admits the holders of certificates.
func (c *virtualCluster) expectAdmitted(want bool, host string, holders ...*tls.Config) {
	c.t.Helper()
	for i, holder := range holders {
		_, err := pb.NewLeaseClient(c.dial(caller{tls: holder}, host)).LeaseGrant(c.t.Context(), &pb.LeaseGrantRequest{TTL: 60})
		if (err == nil) != want {
			c.t.Errorf("holder %d at %s: %v", i, host, err)
		}
	}
}

// proposeAuth changes users without the etcd API, as a member that crashes afterwards does.
func (c *virtualCluster) proposeAuth(requests ...proto.Message) {
	c.t.Helper()
	for _, r := range requests {
		command, err := kv.Encode(r)
		c.must(nil, err)
		c.must(c.servers["n1"].node.Propose(c.t.Context(), command))
	}
}

func TestLaterUserOfANameGetsNoEarlierCredentials(t *testing.T) {
	depth.Slow(t)
	for _, order := range []string{"enabled", "disabled", "without the API"} {
		t.Run(order, func(t *testing.T) {
			t.Parallel()
			bubble.Run(t, func(t *testing.T) {
				c, ctx := newVirtualCluster(t), t.Context()
				old := c.certificate("ann")
				c.enableAuth()
				c.expectAdmitted(true, "n3", old)
				loggedIn := metadata.AppendToOutgoingContext(ctx, "token", c.login("ann"))
				auth := pb.NewAuthClient(c.dial(caller{tls: c.certificate("root")}, "n1"))
				c.must(nil, c.servers["n1"].Transfer(ctx, c.servers["n1"].Status().Self.ID))
				c.stop("n3")
				if order != "enabled" {
					c.must(auth.AuthDisable(ctx, &pb.AuthDisableRequest{}))
				}
				if order == "without the API" {
					c.proposeAuth(&pb.AuthUserDeleteRequest{Name: "ann"})
				} else {
					c.must(auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: "ann"}))
				}
				next := c.certificate("ann")
				c.must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "ann", Password: "ann"}))
				c.must(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
				c.must(nil, c.start("n3", nil).Ready(ctx))
				for _, host := range []string{"n1", "n3"} {
					c.expectAdmitted(false, host, old)
					c.expectAdmitted(true, host, next)
					if _, err := pb.NewLeaseClient(c.dial(caller{}, host)).LeaseGrant(loggedIn, &pb.LeaseGrantRequest{TTL: 60}); err == nil {
						t.Errorf("%s accepts the deleted user's login token", host)
					}
				}
				if _, err := c.adminAs(old).Renew(ctx); err == nil {
					t.Error("the deleted user has renewed its certificate")
				}
			})
		})
	}
}

func TestRefusedDeletionRevokesNothing(t *testing.T) {
	depth.NoRace(t)
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		c.enableAuth()
		ann, early := c.certificate("ann"), c.certificate("bob")
		for name, from := range map[string]*tls.Config{"ann": ann, "bob": c.certificate("root")} {
			auth := pb.NewAuthClient(c.dial(caller{tls: from}, "n1"))
			if _, err := auth.UserDelete(t.Context(), &pb.AuthUserDeleteRequest{Name: name}); err == nil {
				t.Errorf("%s was deleted", name)
			}
		}
		c.must(pb.NewAuthClient(c.dial(caller{tls: c.certificate("root")}, "n1")).UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: "bob"}))
		c.expectAdmitted(true, "n1", ann, early)
	})
}

func TestHolderCannotOutlastItsEnd(t *testing.T) {
	depth.NoRace(t)
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		guest := c.obtain(c.certificate("root"), pki.Terms{User: "root", MaxTTL: 5 * time.Second})
		all := []*tls.Config{guest, c.obtain(guest, pki.Terms{User: "root"}), c.obtain(guest, pki.Terms{Proxy: true, MaxTTL: time.Hour})}
		if _, err := c.adminAs(all[1]).AddToken(t.Context(), muster.NewToken(0)); err == nil {
			t.Error("a token was added")
		}
		c.expectAdmitted(true, "n1", all...)
		time.Sleep(6 * time.Second)
		c.expectAdmitted(false, "n1", all...)
	})
}

func TestProxyHasNoRightsOfItsOwn(t *testing.T) {
	depth.NoRace(t)
	bubble.Run(t, func(t *testing.T) {
		c, ctx := newVirtualCluster(t), t.Context()
		proxy := caller{rank: user, tls: c.obtain(c.certificate("root"), pki.Terms{Proxy: true})}
		for request, got := range c.askEverything(caller{rank: root, tls: proxy.tls}, c.servers["n1"]) { // root skips Observe
			usesKeys := strings.HasPrefix(request, "KV/") || strings.HasPrefix(request, "/v3") || strings.Contains(request, "/console/api/") ||
				strings.HasPrefix(request, "Lock/") || strings.HasPrefix(request, "Election/") || request == "Watch/Watch"
			if want := usesKeys || lowestRank(request) < root; want == (got.outcome == refused) && request != "Auth/Authenticate" {
				t.Errorf("%s without authentication: %.100s", request, got.text)
			}
		}
		c.enableAuth()
		for request, got := range c.askEverything(proxy, c.servers["n1"]) {
			if lowestRank(request) > stranger && got.outcome == served && request != "POST /v1/trust/renew" {
				t.Errorf("%s with authentication: %.100s", request, got.text)
			}
		}
		loggedIn := metadata.AppendToOutgoingContext(ctx, "token", c.login("root"))
		c.must(pb.NewKVClient(c.dial(proxy, "n1")).Put(loggedIn, &pb.PutRequest{Key: []byte("a")}))
		client := c.adminAs(proxy.tls)
		c.must(client.Renew(ctx))
		client.User, client.Password = "root", "root"
		if _, err := client.AddToken(ctx, muster.NewToken(0)); err == nil {
			t.Error("a token was added")
		}
	})
}
