package engine

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestChangesAreTheSameFromEverySource reads revisions that span windows, values that don't fit into
// their window, and revisions that alternate between the cache and the disk.
func TestChangesAreTheSameFromEverySource(t *testing.T) {
	depth.NoRace(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), Comparer: mvcc.NewComparer()})
	must(err)
	defer db.Close()
	const last = 200
	rnd := rand.New(rand.NewPCG(1, 2))
	want := map[int64]string{}
	var cache mvcc.ChangeCache
	cache.Read(1)
	for main := int64(2); main <= last; {
		var changes []mvcc.Change
		for end := min(last, main+rnd.Int64N(3)); main <= end; main++ {
			for sub := range 1 + rnd.Uint32N(6) {
				c := mvcc.Change{Key: []byte{byte(rnd.IntN(5))}, Revision: mvcc.Revision{Main: main, Sub: sub}}
				if rnd.IntN(4) > 0 {
					c.Value, c.Meta = fmt.Append(nil, rnd.Int()), mvcc.Meta{Create: 2, Version: main, Lease: -1}
				}
				changes, want[main] = append(changes, c), want[main]+fmt.Sprint(c)
			}
		}
		var w mvcc.Writer
		b, split := db.NewBatch(), rnd.IntN(len(changes))
		must(w.Write(b, changes[:split]))
		must(w.Write(b, changes[split:]))
		must(b.Commit(pebble.NoSync))
		if rnd.IntN(3) == 0 {
			cache.Add(changes)
		}
	}
	for range 50 {
		r := NewJournalChanges(db, cache.Read(last), last)
		r.Limits = WindowLimits{Changes: 1 + rnd.IntN(30), KeyBytes: 1 + rnd.IntN(30), ValueBytes: rnd.IntN(300)}
		for main := 2 + rnd.Int64N(last); main <= last; main++ {
			got := ""
			must(r.Visit(main, func(c mvcc.Change) error { got += fmt.Sprint(c); return nil }))
			if got != want[main] {
				t.Fatalf("revision %d with %+v: %s, want %s", main, r.Limits, got, want[main])
			}
		}
		if r.Visit(last+1, nil) == nil {
			t.Error("no error for a revision without changes")
		}
		must(r.Close())
	}
}
