package watch

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestWatchesShareHistory checks that watches that read the same history at the
// same time read it from disk once and share the events, whether they select few or
// many keys. A watch that starts later reads by itself without delaying the others.
// No chunk may be kept afterwards.
func TestWatchesShareHistory(t *testing.T) {
	d := newTestStore(t)
	d.Limits.Events, d.Limits.Tail, d.Limits.Queue, d.Limits.Versions = 10, 1, 0, 0
	const changes, dirs = 200, 8
	for i := range changes {
		d.put(fmt.Sprintf("k/%d/%03d", i%dirs, i), fmt.Sprint(i))
	}
	const deleted = changes / dirs // needs three chunks
	var deletes []mvcc.Change
	for i := 0; i < changes; i += dirs {
		deletes = append(deletes, mvcc.Change{Key: fmt.Appendf(nil, "k/0/%03d", i)})
	}
	d.write(deletes...)
	groups := make([]*Group, 3*dirs)
	for i := range groups {
		groups[i] = d.NewGroup()
		defer groups[i].Close()
		spec := Spec{Key: fmt.Appendf(nil, "k/%d/", i%dirs), End: fmt.Appendf(nil, "k/%d0", i%dirs), From: 2}
		if i >= 2*dirs {
			spec.Key, spec.End = []byte("k/"), []byte("k0")
		}
		_, err := groups[i].Add(1, spec)
		must(t, err)
	}
	received := make([][]*mvccpb.Event, len(groups))
	poll := func(i int) (more bool) {
		t.Helper()
		b, more, err := groups[i].Poll()
		must(t, err)
		if b != nil {
			received[i] = append(received[i], b.Events...)
		}
		return more
	}
	late := len(groups) - 1
	for busy := true; busy; {
		busy = false
		for i := range late {
			busy = poll(i) || busy
		}
	}
	if most := (changes+deleted)/10 + 1; d.history.reads > most {
		t.Errorf("history was read in %d chunks for %d watches, want at most %d", d.history.reads, late, most)
	}
	for poll(late) {
	}
	for i, events := range received {
		want := changes / dirs
		switch {
		case i >= 2*dirs:
			want = changes + deleted
		case i%dirs == 0:
			want += deleted
		}
		if len(events) != want {
			t.Errorf("watch %d received %d events, want %d", i, len(events), want)
		}
	}
	same := 0
	for i, e := range received[1] { // the second watch reads the versions for all later ones
		if e == received[dirs+1][i] {
			same++
		}
	}
	if want := len(received[1]); same != want {
		t.Errorf("two watches share %d events, want %d", same, want)
	}
	if n := len(d.history.entries); n > 0 || d.lagging != 0 {
		t.Errorf("%d chunks in the cache and %d watches behind, after all events were received", n, d.lagging)
	}
}

// TestChunkCacheIsBounded checks the limits for cached versions in a chunk and for
// the number of chunks.
func TestChunkCacheIsBounded(t *testing.T) {
	depth.NoRace(t)
	d := newTestStore(t)
	d.Limits.Events, d.Limits.Versions = 4, 0
	value := make([]byte, chunkCacheBytes/3)
	for i := range 20 {
		d.put(fmt.Sprintf("k/%02d", i), string(value))
	}
	d.Reset(21) // the history must be read from disk
	a, b := d.NewGroup(), d.NewGroup()
	defer a.Close()
	defer b.Close()
	for _, g := range []*Group{a, b} {
		_, err := g.Add(1, Spec{Key: []byte("k/"), End: []byte("k0"), From: 2})
		must(t, err)
	}
	for more, kept := true, 0; more; {
		var err error
		if _, _, err = a.Poll(); err == nil {
			_, more, err = b.Poll()
		}
		must(t, err)
		for _, r := range d.history.entries {
			n := 0
			for i := range r.chunk.events {
				if r.chunk.events[i].version.Load() != nil {
					n++
				}
			}
			if kept = max(kept, n); n > 2 {
				t.Errorf("%d versions of %d bytes are cached in a chunk", n, len(value))
			}
		}
		if n := len(d.history.entries); n > maxChunks {
			t.Errorf("%d chunks", n)
		}
		if !more && kept == 0 {
			t.Error("no version was cached for the other watch")
		}
	}
}

var errRead = errors.New("read failed")

// TestChunkReadOnce checks that concurrent readers of a chunk wait for the first
// one, and that a failed read is retried.
func TestChunkReadOnce(t *testing.T) {
	var cs chunkCache
	at := mvcc.Revision{Main: 5}
	reading, goOn := make(chan struct{}), make(chan error)
	read := func() (*chunk, error) {
		close(reading)
		if err := <-goOn; err != nil {
			return nil, err
		}
		return &chunk{from: at, next: mvcc.Revision{Main: 7}}, nil
	}
	for _, want := range []error{errRead, nil} {
		reading = make(chan struct{})
		var readers sync.WaitGroup
		readers.Go(func() {
			if _, err := cs.get(at, &watcher{}, read); !errors.Is(err, want) {
				t.Errorf("the first reader got %v, want %v", err, want)
			}
		})
		<-reading
		r, mine := cs.find(at)
		if mine {
			t.Fatal("the chunk was read twice")
		}
		goOn <- want
		<-r.done
		readers.Wait()
		if !errors.Is(r.err, want) {
			t.Errorf("the waiting reader got %v, want %v", r.err, want)
		}
	}
	for main, there := range map[int64]bool{4: false, 5: true, 6: true, 7: false} {
		if _, mine := cs.find(mvcc.Revision{Main: main}); mine == there {
			t.Errorf("revision %d: cached %v, want %v", main, !mine, there)
		}
	}
}

// TestSmallRangeIsReadFromItsVersions checks that a watch of a few keys doesn't read the events of all other keys, and
// that a watch of many keys doesn't read all their versions.
func TestSmallRangeIsReadFromItsVersions(t *testing.T) {
	d := newTestStore(t)
	d.put("few/b", "1")
	d.put("few/a", "2")
	for i := range 3000 {
		d.put(fmt.Sprint("many/", i), "v")
	}
	d.write(mvcc.Change{Key: []byte("few/b")})
	d.put("many/last", "v")
	g := d.NewGroup()
	defer g.Close()
	for id, c := range []struct {
		spec   Spec
		events string
		reads  int
	}{
		{Spec{Key: []byte("few/"), End: []byte("few0"), From: 2}, " few/b=1@2 few/a=2@3 few/b=@3004", 0},
		{Spec{Key: []byte("few/"), End: []byte("few0"), From: 3}, " few/a=2@3 few/b=@3004", 0},
		{Spec{Key: []byte("many/"), End: []byte("many0"), From: 3004}, " many/last=v@3005", 1},
	} {
		_, err := g.Add(int64(id), c.spec)
		must(t, err)
		if got := pollAll(t, g); got != c.events || d.history.reads != c.reads {
			t.Errorf("watch %d received%s, with %d reads of the event log", id, got, d.history.reads)
		}
	}
}
