//go:build deploy && linux

package controlplane

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/wait"
)

const (
	eventPrefix = "/registry/events/"

	events       = "/api/v1/namespaces/default/events"
	configMaps   = "/api/v1/namespaces/default/configmaps"
	nodeLeases   = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
	leaderLeases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"

	// renewDeadline is how long a leader of the control plane tries to renew its lease by default, before it exits.
	renewDeadline = 10 * time.Second
)

// Large clusters keep events in a second etcd. With a quota for events, one muster must be enough.
func TestControlPlaneWorksWhileEventsFloodAndFillTheirQuota(t *testing.T) {
	c := startCluster(t)
	c.await("the quota is set", func(ctx context.Context) error { return c.muster(ctx, "quota", "set", eventPrefix, "--keys=150") })
	leaders := map[string]lease{}
	for _, name := range []string{"kube-controller-manager", "kube-scheduler"} {
		leaders[name] = c.awaitRenewal(name, time.Time{})
	}
	probes := map[string]func(context.Context) error{
		"checking readiness":   func(ctx context.Context) error { return c.Call(ctx, "GET", "/readyz", "", nil) },
		"creating a ConfigMap": func(ctx context.Context) error { return c.Call(ctx, "POST", configMaps, anyName, nil) },
	}
	for i := range 3 {
		probes[fmt.Sprint("renewing the lease of node ", i)] = c.addNodeLease()
	}

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	for what, probe := range probes {
		load.Go(func() { c.keepProbing(ctx, what, probe) })
	}
	c.startFlood(ctx, &load)
	c.await("writes wait for their turn", func(context.Context) error {
		metrics, err := c.get(c.store[0] + "/metrics")
		if _, value, ok := strings.Cut(metrics, `muster_queued_requests{kind="write"} `); !ok || strings.HasPrefix(value, "0\n") {
			return errors.Join(errors.New("no write waits"), err)
		}
		return nil
	})
	c.await("the quota refuses events", c.checkEventRefused)
	end := time.Now().Add(renewDeadline)
	for name, before := range leaders {
		if after := c.awaitRenewal(name, end); after.HolderIdentity != before.HolderIdentity || after.LeaseTransitions != 0 {
			t.Errorf("the lease of %s has changed from %+v to %+v", name, before, after)
		}
	}
	stop()
	load.Wait()

	c.await("the quota refuses events after the flood", c.checkEventRefused)
	c.await("the events are deleted", func(ctx context.Context) error { return c.Call(ctx, "DELETE", events, "", nil) })
	c.await("there is room for an event", func(ctx context.Context) error { return c.Call(ctx, "POST", events, event, nil) })
}

// Objects for which the API server chooses a name, so that a request to create one can be repeated.
const (
	anyName = `{"metadata": {"generateName": "test-"}}`
	event   = `{"metadata": {"generateName": "web."}, "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"},
		"type": "Warning", "reason": "BackOff", "message": "Back-off restarting failed container"}`
)

// create creates an object, and returns its name.
func (c *cluster) create(path, object string) string {
	var created struct{ Metadata struct{ Name string } }
	c.await("an object is created in "+path, func(ctx context.Context) error { return c.Call(ctx, "POST", path, object, &created) })
	return created.Metadata.Name
}

// startFlood creates events through the API server until ctx ends. One API server on a small machine can't overload the
// store, so the flood also overwrites an event directly on the first member, which a full quota allows.
func (c *cluster) startFlood(ctx context.Context, load *sync.WaitGroup) {
	const creators, overwriters = 16, 4000
	conn, err := grpc.NewClient(strings.TrimPrefix(c.store[0], "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(c.t, err)
	c.t.Cleanup(func() { conn.Close() })
	kv := pb.NewKVClient(conn)
	put := &pb.PutRequest{Key: []byte(eventPrefix + "default/" + c.create(events, event))}
	c.await("the event is read from the store", func(ctx context.Context) error {
		resp, err := kv.Range(ctx, &pb.RangeRequest{Key: put.Key})
		if err == nil {
			put.Value = resp.Kvs[0].Value
		}
		return err
	})
	for range creators {
		load.Go(func() {
			for ctx.Err() == nil {
				_ = c.Call(ctx, "POST", events, event, nil) // the flood may be refused
			}
		})
	}
	for range overwriters {
		load.Go(func() {
			for ctx.Err() == nil {
				if errorOf(kv.Put(ctx, put)) != nil {
					_ = wait.Sleep(ctx, time.Second)
				}
			}
		})
	}
}

// checkEventRefused returns nil if the API server refuses a new event with a message that names the full prefix.
func (c *cluster) checkEventRefused(ctx context.Context) error {
	err := c.Call(ctx, "POST", events, event, nil)
	if err == nil {
		return errors.New("an event was created")
	}
	if !strings.Contains(err.Error(), eventPrefix+`\" would exceed its quota`) {
		return err
	}
	return nil
}

// keepProbing sends a request twice a second until ctx ends. Each request must succeed within renewDeadline. It is
// retried as the clients of Kubernetes do, because a busy machine can cause an election in the store.
func (c *cluster) keepProbing(ctx context.Context, what string, send func(context.Context) error) {
	var slowest time.Duration
	retries := 0
	for wait.Sleep(ctx, 500*time.Millisecond) == nil {
		began, attempts := time.Now(), 0
		ctx, cancel := context.WithTimeout(c.t.Context(), renewDeadline)
		err := eventually.Every(ctx, 200*time.Millisecond, func() error {
			attempts++
			return send(ctx)
		})
		cancel()
		if err != nil {
			c.t.Errorf("%s: %v", what, err)
		}
		slowest, retries = max(slowest, time.Since(began)), retries+attempts-1
	}
	c.t.Logf("%s took up to %v, with %d retries", what, slowest.Round(time.Millisecond), retries)
}

// addNodeLease creates the lease of a node, and returns a function that renews it.
func (c *cluster) addNodeLease() (renew func(context.Context) error) {
	path := nodeLeases + "/" + c.create(nodeLeases, anyName)
	return func(ctx context.Context) error {
		now := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
		return c.Call(ctx, "PATCH", path, fmt.Sprintf(`{"spec": {"leaseDurationSeconds": 40, "renewTime": %q}}`, now), nil)
	}
}

// lease is the spec of a Lease object.
type lease struct {
	HolderIdentity   string
	LeaseTransitions int
	RenewTime        time.Time
}

// awaitRenewal waits until a program has renewed the lease of its leader election after the given time.
func (c *cluster) awaitRenewal(program string, after time.Time) lease {
	time.Sleep(time.Until(after))
	var l struct{ Spec lease }
	c.await(program+" renews its lease", func(ctx context.Context) error {
		err := c.Call(ctx, "GET", leaderLeases+"/"+program, "", &l)
		if err == nil && !l.Spec.RenewTime.After(after) {
			return fmt.Errorf("the last renewal was at %v", l.Spec.RenewTime)
		}
		return err
	})
	return l.Spec
}
