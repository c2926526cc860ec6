package server

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// A large store would otherwise fail its probes.
func TestHealthCheckDoesNotScanTheKeys(t *testing.T) {
	depth.Slow(t)
	r := newRig(t)
	for i := range 20_000 {
		command, _ := kv.Encode(&pb.PutRequest{Key: fmt.Append(nil, i)})
		if _, err := r.node.Propose(t.Context(), command); err != nil {
			t.Fatal(err)
		}
	}
	fastest := func(f func() error) time.Duration { // the minimum hardly depends on the machine's load
		best := time.Hour
		for range 30 {
			start := time.Now()
			if err := f(); err != nil {
				t.Fatal(err)
			}
			best = min(best, time.Since(start))
		}
		return best
	}
	scan := fastest(func() error {
		_, err := r.store.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true})
		return err
	})
	for _, c := range r.readyChecks() {
		if took := fastest(func() error { return c.run(t.Context()) }); took > scan/20 {
			t.Errorf("the check %s takes %v, and reading all keys %v", c.name, took, scan)
		}
	}
}
