package virtual

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func initialRetention(h *servertest.Host) {
	h.Config.AutoCompaction = server.AutoCompaction{Period: 10 * time.Second, Initial: true}
}

// compactsNewWrites reports whether the cluster of h compacts the revisions that it writes now.
func compactsNewWrites(t *testing.T, h *servertest.Host) bool {
	kv := pb.NewKVClient(h.Conn())
	first, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("key")})
	check(t, err)
	putMany(t, h, "key", 2, 10)
	time.Sleep(time.Minute)
	_, err = kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("key"), Revision: first.Header.Revision})
	if !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		check(t, err)
	}
	return err != nil
}

// leadFromNewMember adds two members with an initial retention, and stops the founder.
func leadFromNewMember(t *testing.T, c *servertest.Cluster, founder *servertest.Host) *servertest.Host {
	a, b := c.Add(), c.Add()
	initialRetention(a)
	initialRetention(b)
	start(t, a, b)
	time.Sleep(30 * time.Second)
	founder.Stop()
	start(t, restarted(a), restarted(b))
	return a
}

func restarted(h *servertest.Host) *servertest.Host {
	h.Stop()
	return h
}

func TestInitialRetentionOutlastsTheFounder(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		founder := c.Found(1, initialRetention)[0]
		if !compactsNewWrites(t, founder) {
			t.Error("the founder keeps all history")
		}
		if !compactsNewWrites(t, leadFromNewMember(t, c, founder)) {
			t.Error("the members that have joined keep all history")
		}
	})
}

// A new default in a package or a chart must not delete the history of an existing cluster.
func TestInitialRetentionSparesAnOlderCluster(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		founder := c.Found(1, nil)[0]
		initialRetention(founder)
		start(t, restarted(founder))
		if compactsNewWrites(t, founder) {
			t.Error("the founder compacts")
		}
		if compactsNewWrites(t, leadFromNewMember(t, c, founder)) {
			t.Error("the members that have joined compact")
		}
	})
}
