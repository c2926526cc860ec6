package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// credentialsToEnd return credentials of root, and a function that ends them through n1.
var credentialsToEnd = map[string]func(c *virtualCluster) (config *tls.Config, end func()){
	"a revoked certificate": func(c *virtualCluster) (*tls.Config, func()) {
		config := c.certificate("root")
		leaf, _ := x509.ParseCertificate(config.Certificates[0].Certificate[0])
		return config, func() { c.must(c.servers["n1"].authority.Revoke(c.t.Context(), leaf)) }
	},
	"a revoked token": func(c *virtualCluster) (*tls.Config, func()) {
		token, a := muster.NewToken(0), c.servers["n1"].authority
		c.must(nil, a.AddToken(c.t.Context(), token))
		info, _ := muster.ParseToken(token)
		config, _ := private.TokenTLS(token)
		return config, func() { c.must(nil, a.RevokeToken(c.t.Context(), info.ID)) }
	},
}

// needsNoQuorum lists the requests for root that a member serves from its own state, also while it is cut off.
const needsNoQuorum = `/v3/, /v3beta/, /debug/pprof/, POST /v1/abandon-genesis, KV/Range, KV/RangeStream, KV/Txn, Watch/Watch,
	POST /console/api/get, POST /console/api/history, Election/Observe, GET /v1/top, POST /v1/recover, POST /v1/backup/save,
	POST /console/api/leases, POST /console/api/locks, POST /v1/backup/start-empty,
	Maintenance/Snapshot, Maintenance/Hash, Maintenance/HashKV, Maintenance/Defragment, Maintenance/Downgrade`

// A request may arrive at a member that has missed a revocation, and wait there until the member has caught up.
// It must then be refused.
func TestMemberThatCatchesUpRefusesEndedCredentials(t *testing.T) {
	depth.Slow(t)
	for kind, create := range credentialsToEnd {
		for _, state := range []string{"restarted", "cut off"} {
			t.Run(kind+" "+state, func(t *testing.T) {
				t.Parallel()
				bubble.Run(t, func(t *testing.T) { askWithEndedCredentials(t, create, state == "restarted") })
			})
		}
	}
}

func askWithEndedCredentials(t *testing.T, create func(*virtualCluster) (*tls.Config, func()), restart bool) {
	c := newVirtualCluster(t)
	c.enableAuth()
	config, end := create(c)
	c.must(nil, c.servers["n1"].Transfer(t.Context(), c.servers["n1"].Status().Self.ID))
	time.Sleep(time.Second)
	c.net.Partition([]string{"n1", "n2"}, []string{"n3", "client"})
	end()
	time.Sleep(2 * time.Second)
	mayServe := needsNoQuorum
	if restart {
		c.stop("n3")
		c.start("n3", nil)
		// See TestRestartedMemberDoesNotReform.
		mayServe = "/debug/pprof/, POST /v1/abandon-genesis, POST /v1/backup/start-empty, POST /v1/recover"
	}
	defer time.AfterFunc(150*time.Millisecond, c.net.Heal).Stop()
	from, refusals := caller{rank: root, tls: config}, 0
	var reads sync.WaitGroup
	defer reads.Wait()
	for _, method := range []string{pb.KV_Range_FullMethodName, pb.KV_RangeStream_FullMethodName} {
		reads.Go(func() {
			err := c.dial(from, "n3").Invoke(t.Context(), method, &pb.RangeRequest{Key: []byte("other")}, &emptypb.Empty{})
			if status.Code(err) != codes.Unauthenticated {
				t.Errorf("a linearizable %s: %v", method, err)
			}
		})
	}
	for request, got := range c.askEverything(from, c.servers["n3"]) {
		if got.outcome == refused {
			refusals++
		}
		if lowestRank(request) == root && got.outcome == served && !listed(mayServe, request) {
			t.Errorf("%s is served: %.100s", request, got.text)
		}
	}
	if refusals == 0 {
		t.Error("no request has waited until the member had caught up")
	}
}

// A member needs no quorum to re-form the cluster, so it can't know whether the caller's rights have ended. A restart
// in a healthy cluster must not give such a caller that chance.
func TestRestartedMemberDoesNotReform(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		body := fmt.Sprintf(`{"id":%q,"generation":0}`, c.servers["n3"].Status().Self.ID)
		c.stop("n3")
		c.net.Partition([]string{"n1", "n2"}, []string{"n3", "client"})
		c.start("n3", nil)
		defer time.AfterFunc(150*time.Millisecond, c.net.Heal).Stop()
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://n3:2479/v1/recover", strings.NewReader(body))
		req.Header.Set("Content-Type", "application/json")
		if got := c.send(c.httpClient(caller{rank: visitor}), req); !strings.HasPrefix(got.text, "409 ") {
			t.Errorf("got %s, want a refusal", got.text)
		}
	})
}
