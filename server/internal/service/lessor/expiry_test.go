package lessor

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
)

// mustPropose returns a function that proposes the result of an Encode function of package kv.
func (n *fakeNode) mustPropose(t *testing.T) func([]byte, error) {
	return func(command []byte, err error) {
		if err == nil {
			_, err = n.Propose(t.Context(), command)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Clients' writes would have to wait behind revocations that pile up in the log.
func TestUnappliedRevocationsAreLimitedByTheirKeys(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, _ *Keeper) {
		propose := n.mustPropose(t)
		const work, waiting = batchWork / 2, 3
		for i := range int64(minPendingWork/work + waiting) {
			propose(kv.Encode(&pb.LeaseGrantRequest{ID: 100 + i, TTL: 2}))
			for key := range work - leaseWork {
				propose(kv.Encode(&pb.PutRequest{Key: fmt.Append(nil, i, key), Lease: 100 + i}))
			}
		}
		time.Sleep(10 * time.Second) // the fake node reports that nothing is applied
		if left := len(n.store.Leases()) - 1; left != waiting {
			t.Errorf("%d expired leases wait for the applier, want %d", left, waiting)
		}
		n.mu.Lock()
		n.glance.Applied = math.MaxUint64
		n.mu.Unlock()
		time.Sleep(10 * batchInterval)
		if left := len(n.store.Leases()) - 1; left != 0 {
			t.Errorf("%d expired leases are left", left)
		}
	})
}

func TestSlowCommitsDoNotSlowExpiry(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, _ *Keeper) {
		const leases = 5000
		n.mu.Lock()
		n.glance.Applied, n.commitTime = math.MaxUint64, 30*time.Millisecond
		n.mu.Unlock()
		time.Sleep(checkInterval / 5) // the leases end between two checks
		for i := range int64(leases) {
			n.mustPropose(t)(kv.Encode(&pb.LeaseGrantRequest{ID: 100 + i, TTL: 2}))
		}
		for len(n.store.Leases()) > leases {
			time.Sleep(n.commitTime)
		}
		time.Sleep(leases * time.Second / 25_000)
		if left := len(n.store.Leases()) - 1; left != 0 {
			t.Errorf("%d expired leases are left", left)
		}
	})
}

func TestKeeperRestsWithoutLeases(t *testing.T) {
	alone(t, func(t *testing.T, _ *fakeNode, k *Keeper) {
		time.Sleep(2 * time.Minute) // the only lease expires
		var reads atomic.Int64
		k.lessor.mu.Lock()
		k.lessor.clock = func() time.Time { reads.Add(1); return time.Now() }
		k.lessor.mu.Unlock()
		time.Sleep(5 * time.Second)
		if n := reads.Load(); n != 0 {
			t.Errorf("the clock was read %d times", n)
		}
	})
}

// A second revocation could hit a lease that a client has granted with the same ID after the first.
func TestRevocationInFlightIsNotRepeated(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, _ *Keeper) {
		n.mu.Lock()
		n.glance.Applied, n.commitTime = math.MaxUint64, revokeRetry+3*checkInterval
		n.mu.Unlock()
		n.mustPropose(t)(kv.Encode(&pb.LeaseGrantRequest{ID: 100, TTL: 2}))
		for len(n.store.Leases()) > 1 {
			time.Sleep(checkInterval / 5)
		}
		n.mustPropose(t)(kv.Encode(&pb.LeaseGrantRequest{ID: 100, TTL: 60}))
		time.Sleep(2 * n.commitTime)
		if len(n.store.Leases()) != 2 {
			t.Error("the new lease was revoked")
		}
	})
}
