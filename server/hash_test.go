package server_test

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func TestHashChangesOnlyWithWritesOfClients(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		hash := func() uint32 {
			time.Sleep(time.Second) // a new leader takes the leases over
			resp, err := pb.NewMaintenanceClient(h.Conn()).Hash(t.Context(), &pb.HashRequest{})
			must(nil, err)
			return resp.Hash
		}
		seen := map[uint32]bool{hash(): true}
		must(pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}))
		seen[hash()] = true
		must(pb.NewLeaseClient(h.Conn()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 3600}))
		seen[hash()] = true
		must(pb.NewAuthClient(h.Conn()).RoleAdd(t.Context(), &pb.AuthRoleAddRequest{Name: "r"}))
		before := hash()
		if seen[before] = true; len(seen) != 4 {
			t.Errorf("four states have %d hashes", len(seen))
		}

		time.Sleep(301 * time.Second) // the lease gets a checkpoint
		h.Stop()
		must(nil, h.Start())
		c.WaitReady(h)
		if after := hash(); after != before {
			t.Errorf("the hash was %d, and is %d after a restart", before, after)
		}
	})
}
