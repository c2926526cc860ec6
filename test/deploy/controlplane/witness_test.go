//go:build deploy && linux

package controlplane

import (
	"context"
	"sync"
	"testing"
	"time"
)

// The test kills and restarts each member with data in turn. The second one is always the leader when it is killed,
// because the first one has returned as a follower.
func TestControlPlaneSurvivesEitherMemberBesideAWitness(t *testing.T) {
	c := startCluster(t, "--witness")
	leaders := map[string]lease{}
	for _, name := range []string{"kube-controller-manager", "kube-scheduler"} {
		leaders[name] = c.awaitRenewal(name, time.Time{})
	}
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	renew := c.addNodeLease()
	load.Go(func() { c.keepProbing(ctx, "renewing the lease of a node", renew) })

	var created []string
	for i, m := range c.members[:2] {
		created = append(created, c.create(configMaps, anyName))
		m.Kill()
		created = append(created, c.create(configMaps, anyName))
		for name, before := range leaders {
			if after := c.awaitRenewal(name, time.Now().Add(3*time.Second)); after.HolderIdentity != before.HolderIdentity {
				t.Errorf("without %s, the lease of %s has changed from %+v to %+v", m.Name, name, before, after)
			}
		}
		check(t, m.Start())
		c.await(m.Name+" is ready", func(context.Context) error { return errorOf(c.get(c.store[i] + "/readyz")) })
	}
	for _, name := range created {
		c.await(name+" exists", func(ctx context.Context) error { return c.Call(ctx, "GET", configMaps+"/"+name, "", nil) })
	}
}
