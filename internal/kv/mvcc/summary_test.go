package mvcc

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// history is a database with a summary, and the sorted keys of each of its revisions.
type history struct {
	*testing.T
	db      *pebble.DB
	summary *Summary
	keysAt  [][]string
}

type quiet struct{ pebble.Logger }

func (quiet) Infof(string, ...any) {}

func newHistory(t *testing.T, limits SummaryLimits) *history {
	db, err := pebble.Open("", &pebble.Options{
		FS: vfs.NewMem(), Comparer: NewComparer(), DisableWAL: true, Logger: quiet{pebble.DefaultLogger},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &history{T: t, db: db, summary: NewSummary(1, limits), keysAt: make([][]string, 2)}
}

func (h *history) rev() int64 { return int64(len(h.keysAt) - 1) }

// toggle creates the keys that don't exist and deletes the others, in one revision.
func (h *history) toggle(keys ...string) {
	now, main := slices.Clone(h.keysAt[h.rev()]), h.rev()+1
	var changes []Change
	for i, key := range keys {
		c := Change{Key: []byte(key), Revision: Revision{Main: main, Sub: uint32(i)}}
		if at, exists := slices.BinarySearch(now, key); exists {
			now = slices.Delete(now, at, at+1)
		} else {
			now, c.Meta = slices.Insert(now, at, key), Meta{Create: main, Version: 1}
		}
		changes = append(changes, c)
	}
	b := h.db.NewBatch()
	if err := errors.Join(new(Writer).Write(b, changes), b.Commit(pebble.NoSync), b.Close()); err != nil {
		h.Fatal(err)
	}
	h.summary.Apply(changes)
	h.keysAt = append(h.keysAt, now)
}

// A cursor must find the same keys whatever earlier cursors have recorded, at old revisions too,
// and while keys are written.
func TestSummaryNeverChangesAResult(t *testing.T) {
	for seed := range uint64(depth.Share(40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			limits := SummaryLimits{
				Bytes: 300 << rnd.IntN(8), Segment: 2 + rnd.IntN(20), Least: 1 + rnd.IntN(4),
				Listed: 2 + rnd.IntN(10), Sparse: 1 + rnd.IntN(3),
			}
			h := newHistory(t, limits)
			key := func() string { return fmt.Sprintf("%c\x00%c", rnd.IntN(12), rnd.IntN(12)) }
			most := 1 + rnd.IntN(60)
			write := func() {
				keys := []string{key()}
				if now := h.keysAt[h.rev()]; len(now) > most {
					from := rnd.IntN(len(now))
					keys = now[from:min(len(now), from+1+rnd.IntN(most))]
				}
				h.toggle(keys...)
			}
			for range 1000 {
				if rnd.IntN(2) == 0 {
					write()
					continue
				}
				span, rev := keyrange.Span{}, h.rev()
				if rnd.IntN(2) == 0 {
					span.From = []byte(key())
				}
				if rnd.IntN(2) == 0 {
					span.To = []byte(key())
				}
				if rnd.IntN(3) == 0 {
					rev = max(1, rev-rnd.Int64N(2*settleRevisions))
				}
				h.checkScan(rnd, span, rev, write)
				if h.summary.bytes > limits.Bytes {
					t.Fatalf("the summary has %d bytes, more than %d", h.summary.bytes, limits.Bytes)
				}
			}
		})
	}
}

// checkScan moves a cursor through a span in random steps, and sometimes calls write in between.
func (h *history) checkScan(rnd *rand.Rand, span keyrange.Span, rev int64, write func()) {
	want := slices.DeleteFunc(slices.Clone(h.keysAt[rev]), func(key string) bool { return !span.Contains([]byte(key)) })
	r := Reader{DB: h.db, Summary: h.summary}
	defer r.Close()
	for c := r.Scan(h.Context(), span, rev, KeysOnly); ; {
		switch n := rnd.IntN(20); {
		case n == 0:
			return
		case n == 1:
			write()
		case n < 6:
			skip := []int64{1, 3, 10, math.MaxInt64}[n-2]
			if got := c.Skip(skip); got != min(skip, int64(len(want))) || c.Err != nil {
				h.Fatalf("%q at %d: Skip(%d) = %d, %v before the keys %q", span.From, rev, skip, got, c.Err, want)
			}
			want = want[min(skip, int64(len(want))):]
		case !c.Next():
			if len(want) > 0 || c.Err != nil {
				h.Fatalf("%q at %d: the scan ends with %v before the keys %q", span.From, rev, c.Err, want)
			}
			return
		case len(want) == 0 || string(c.Key) != want[0]:
			h.Fatalf("%q at %d: found %q before the keys %q", span.From, rev, c.Key, want)
		default:
			want = want[1:]
		}
	}
}

// A queue and a lock delete keys for ever. What the summary keeps of them must not grow.
func TestSummaryOfDeletedKeysStaysSmall(t *testing.T) {
	depth.Slow(t)
	for name, key := range map[string]func(int) string{
		"ascending": func(i int) string { return fmt.Sprintf("%08d", i) },
		"scattered": func(i int) string { return fmt.Sprintf("%08x", uint32(i)*2654435761) },
	} {
		h, steps := newHistory(t, DefaultSummaryLimits()), 0
		for i := range 10000 {
			if h.toggle(key(i)); i >= 3 {
				h.toggle(key(i - 3))
			}
			r := Reader{DB: h.db, Summary: h.summary}
			c := r.Scan(t.Context(), keyrange.Span{}, h.rev(), KeysOnly)
			if !c.Next() {
				t.Fatal(c.Err)
			}
			steps += c.internalSteps()
			r.Close()
		}
		if h.summary.bytes > 16<<10 || steps > 10000*2*h.summary.limits.Least {
			t.Errorf("%s keys: %d segments with %d bytes; %d steps", name, len(h.summary.segments), h.summary.bytes, steps)
		}
	}
}

// Splitting a segment and merging its parts again must not increase the estimated number of deleted keys. If that
// estimate comes close to math.MaxInt64, the loop in tidyIfNeeded never ends.
func TestSummaryCountsDeletedKeysOnce(t *testing.T) {
	limits := DefaultSummaryLimits()
	limits.Bytes = 2 * entryBytes // so that the segments are merged after each scan
	s := NewSummary(1, limits)
	const deleted = 1000
	s.record(&tally{count: 1000, deleted: deleted}, nil, 1)
	for scan := range 100 {
		s.record(&tally{from: []byte("b"), count: 100}, []byte("c"), 1)
		if len(s.segments) != 1 || s.segments[0].deleted != deleted {
			t.Fatalf("after scan %d: segments %+v, want one with %d deleted keys", scan, s.segments, deleted)
		}
	}
}
