package virtual

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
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

func TestInitialRetentionAppliesToARestoredClusterOnlyIfItHasTheSetting(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		file := saveWithFormat2(t, c, snapshot.Native)
		for _, created := range []bool{true, false} {
			h := c.AddFounders(1)[0]
			if restoreFile(t, file, h); created {
				initialRetention(h)
			}
			start(t, h)
			initialRetention(h)
			if start(t, restarted(h)); compactsNewWrites(t, h) != created {
				t.Errorf("created with the setting: %t; compacts: %t", created, !created)
			}
			h.Kill()
		}
	})
}

// Releases before 0.7.0 have only a marker file. A member takes it over even if it lacks the setting at that time.
func TestInitialRetentionIsTakenOverFromAMarkerFile(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		files, marker := fsys.FromContext(h.Context()), servertest.DataDir+"/compacts-"+h.Server().Status().ClusterID.String()
		check(t, fsys.WriteFile(files, marker, func(fsys.File) error { return nil }))
		start(t, restarted(h))
		time.Sleep(time.Second)
		check(t, fsys.FromContext(h.Context()).Remove(marker))
		initialRetention(h)
		if start(t, restarted(h)); !compactsNewWrites(t, h) {
			t.Error("the cluster keeps all history")
		}
	})
}
