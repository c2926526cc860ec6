package kv

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// events returns the whole event log of the store.
func (d *driver) events() string {
	d.Helper()
	return strings.Join(readEvents(d, d.Store), ", ")
}

func readEvents(t testing.TB, s *Store) (out []string) {
	t.Helper()
	for _, e := range storedEvents(t, s) {
		out = append(out, describeEvent(e.Main, int(e.Sub), e.Deleted, string(e.Key)))
	}
	return out
}

// storedEvents returns the content of the event log.
func storedEvents(t testing.TB, s *Store) (all []mvcc.Event) {
	t.Helper()
	lower, upper := mvcc.EventBounds(mvcc.Revision{})
	must(t, mvcc.VisitEntries(s.engine().Live().DB, lower, upper, func(it *pebble.Iterator) (_ bool, err error) {
		all, err = mvcc.AppendEvents(all, it.Key(), bytes.Clone(it.Value()))
		it.Next()
		return true, err
	}))
	return all
}

func describeEvent(main int64, sub int, deleted bool, key string) string {
	what := "put"
	if deleted {
		what = "delete"
	}
	return fmt.Sprintf("%d.%d %s %s", main, sub, what, key)
}

// checkEvents compares the event log with the history of the model. The log must
// contain every change in order, except for the first ones if they were purged.
func (w *world) checkEvents() {
	w.t.Helper()
	perMain := map[int64]int{}
	for _, versions := range w.model.hist {
		for _, v := range versions {
			perMain[v.main]++
		}
	}
	got := readEvents(w.t, w.s)
	want := 0
	from := int64(2)
	if len(got) > 0 {
		sub := 0
		if _, err := fmt.Sscanf(got[0], "%d.%d", &from, &sub); err != nil ||
			from > max(2, w.model.compacted) || sub > 0 && from == w.model.compacted {
			w.t.Fatalf("event log with compacted revision %d starts with %q: %v", w.model.compacted, got[0], err)
		}
		for part := fmt.Sprintf("%d.", from); sub > 0 && len(got) > 0 && strings.HasPrefix(got[0], part); {
			got = got[1:] // was purged
		}
		if sub > 0 {
			from++
		}
	}
	for main := from; main <= w.model.rev; main++ {
		for sub := range perMain[main] {
			if want >= len(got) || !strings.HasPrefix(got[want], fmt.Sprintf("%d.%d ", main, sub)) {
				w.t.Fatalf("event log at %d: want revision %d.%d, got %q", want, main, sub, got[min(want, len(got)):min(want+1, len(got))])
			}
			want++
		}
	}
	if len(got) != want {
		w.t.Fatalf("event log has %d changes, want %d", len(got), want)
	}
	for key, versions := range w.model.hist {
		for _, v := range versions {
			if v.main >= from && !slices.ContainsFunc(got, func(e string) bool {
				return strings.HasPrefix(e, fmt.Sprintf("%d.", v.main)) && strings.HasSuffix(e, " "+key)
			}) {
				w.t.Fatalf("the event log has no change of %q at revision %d", key, v.main)
			}
		}
	}
}
