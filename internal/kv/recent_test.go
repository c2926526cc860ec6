package kv

import (
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/statemachine"
)

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

func (d *driver) applyRaw(cmd []byte) ([]statemachine.Result, error) {
	d.index++
	return d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: cmd, Wanted: true}})
}

// TestRecentOverflow checks that the changes of one Apply call beyond the limit use
// no memory in the cache.
func TestRecentOverflow(t *testing.T) {
	d := newDriver(t)
	a := d.applier()
	a.recent.Limit = 3
	for i, want := range []struct {
		puts, cached int
		overflowed   bool
	}{{3, 3, false}, {4, 3, true}} {
		if err := a.start(); err != nil {
			t.Fatal(err)
		}
		for j := range want.puts {
			cmd, err := Encode(&pb.PutRequest{Key: fmt.Append(nil, i, "/", j)})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := a.run(statemachine.Entry{Index: uint64(i + 1), Command: cmd}); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.commit(&engine.State{Applied: uint64(i + 1), Current: a.baseRevision}); err != nil {
			t.Fatal(err)
		}
		cached := 0
		for _, key := range []string{"0/0", "0/1", "0/2", "1/0", "1/1", "1/2", "1/3"} {
			if _, ok := a.recent.Get([]byte(key)); ok {
				cached++
			}
		}
		if cached != want.cached || a.recent.Overflowed != want.overflowed {
			t.Errorf("after %d changes: %d keys cached, overflowed %v; want %+v", want.puts, cached, a.recent.Overflowed, want)
		}
		if err := a.finish(); err != nil {
			t.Fatal(err)
		}
	}
}
