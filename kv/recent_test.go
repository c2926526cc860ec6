package kv

import (
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/mvcc"
	"github.com/musterhq/muster/statemachine"
)

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

func (d *driver) applyRaw(cmd []byte) ([]statemachine.Result, error) {
	d.index++
	return d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: cmd, Wanted: true}})
}

// TestRecent checks that the cache returns the latest metadata of every key that
// was written after the durable index, and no outdated metadata of other keys.
func TestRecent(t *testing.T) {
	r := newRand(1)
	c := newRecent(0)
	type write struct {
		at   uint64
		meta mvcc.Meta
	}
	last := map[string]write{}
	durable := uint64(0)
	for index := uint64(1); index < 60_000; index++ {
		key := fmt.Sprint(r.IntN(5000))
		m := mvcc.Meta{Create: 1, Version: int64(index)}
		c.put([]byte(key), m)
		last[key] = write{index, m}
		if r.IntN(3000) == 0 {
			durable += uint64(r.IntN(int(index - durable)))
			c.flushed(durable, index)
		}
		key = fmt.Sprint(r.IntN(5000))
		w, written := last[key]
		got, known := c.get([]byte(key))
		if known && got != w.meta || written && w.at > durable && !known {
			t.Fatalf("at %d, durable %d: key %s of %d: %+v, %v", index, durable, key, w.at, got, known)
		}
	}
	if _, known := c.get([]byte("never")); known {
		t.Error("returned a key that was never written")
	}
}

// TestRecentOverflow checks that the changes of one Apply call beyond the limit use
// no memory in the cache.
func TestRecentOverflow(t *testing.T) {
	d := newDriver(t)
	a := &d.applier
	a.recent.limit = 3
	for i, want := range []struct {
		puts, cached int
		overflowed   bool
	}{{3, 3, false}, {4, 3, true}} {
		if err := a.start(); err != nil {
			t.Fatal(err)
		}
		for j := range want.puts {
			cmd, err := EncodePut(&pb.PutRequest{Key: fmt.Append(nil, i, "/", j)})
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
		if len(a.recent.young.metas) != want.cached || a.recent.overflowed != want.overflowed {
			t.Errorf("after %d changes: %d keys cached, overflowed %v; want %+v", want.puts, len(a.recent.young.metas), a.recent.overflowed, want)
		}
		if err := a.finish(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRecentTableKeepsKeysWithTheSameHashApart(t *testing.T) {
	const hash = 1<<32 - 1 // the next slot is 0
	table := newRecentTable(0)
	keys := []string{"a", "ab", "", "b"}
	for version := range int64(2) {
		for i, key := range keys {
			table.put([]byte(key), hash, mvcc.Meta{Create: int64(i), Version: version})
		}
	}
	for want, key := range keys {
		if i, _ := table.find([]byte(key), hash); i < 0 || table.metas[i] != (mvcc.Meta{Create: int64(want), Version: 1}) {
			t.Errorf("key %q is at position %d of %v", key, i, table.metas)
		}
	}
	if i, _ := table.find([]byte("c"), hash); i >= 0 {
		t.Errorf("a missing key was found at position %d", i)
	}
}
