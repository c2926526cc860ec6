package mvcc

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// TestRecent checks that the cache returns the latest metadata of every key that
// was written after the durable index, and no outdated metadata of other keys.
func TestRecent(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	c := NewRecent(0, 0)
	type write struct {
		at   uint64
		meta RecentEntry
	}
	last := map[string]write{}
	durable := uint64(0)
	for index := uint64(1); index < 60_000; index++ {
		key := fmt.Sprint(r.IntN(5000))
		m := RecentEntryOf(&Change{Revision: Revision{Main: int64(index)}, Meta: Meta{Create: 1, Version: int64(index)}, omitted: 7})
		c.put([]byte(key), m)
		last[key] = write{index, m}
		if r.IntN(3000) == 0 {
			durable += uint64(r.IntN(int(index - durable)))
			c.Flushed(durable, index)
		}
		key = fmt.Sprint(r.IntN(5000))
		w, written := last[key]
		got, known := c.Get([]byte(key))
		if known && got != w.meta || written && w.at > durable && !known {
			t.Fatalf("at %d, durable %d: key %s of %d: %+v, %v", index, durable, key, w.at, got, known)
		}
	}
	if _, known := c.Get([]byte("never")); known {
		t.Error("returned a key that was never written")
	}
}

func TestRecentTableKeepsKeysWithTheSameHashApart(t *testing.T) {
	const hash = 1<<32 - 1 // the next slot is 0
	table := newTable(0)
	keys := []string{"a", "ab", "", "b"}
	for version := range int64(2) {
		for i, key := range keys {
			table.put([]byte(key), hash, RecentEntry{Meta: Meta{Create: int64(i), Version: version}})
		}
	}
	for want, key := range keys {
		if i, _ := table.find([]byte(key), hash); i < 0 || table.metas[i].Meta != (Meta{Create: int64(want), Version: 1}) {
			t.Errorf("key %q is at position %d of %v", key, i, table.metas)
		}
	}
	if i, _ := table.find([]byte("c"), hash); i >= 0 {
		t.Errorf("a missing key was found at position %d", i)
	}
}

func TestFlushedKeysStayWithinABound(t *testing.T) {
	c := NewRecent(0, 10_000)
	for i := range uint64(1000) {
		c.put(fmt.Append(nil, i), RecentEntry{})
		c.Flushed(i, i)
		if _, ok := c.Get(fmt.Append(nil, i-min(i, 100))); !ok {
			t.Fatalf("after %d keys, a recent one is missing", i)
		}
		if size := c.young.bytes() + c.old.bytes(); size > 2*c.KeepBytes+100 {
			t.Fatalf("after %d keys, the cache has %d bytes", i, size)
		}
	}
}
