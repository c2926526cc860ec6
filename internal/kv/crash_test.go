package kv

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// script is a log, divided into Apply calls, with the hash of the store after each
// call.
type script struct {
	calls []logged
	after map[uint64]uint32 // hash by applied index
}

func (s *script) last() uint64 { return s.calls[len(s.calls)-1].through }

// newScript creates a log of all kinds of commands. Some values are large, so that
// memtables are flushed in between.
func newScript(t *testing.T, seed uint64, calls int) *script {
	t.Helper()
	c := &commander{requests: requests{Rand: newRand(seed), large: seed >= format2Seed}, t: t}
	d := newDriver(t)
	s := &script{after: map[uint64]uint32{}}
	note := func() {
		h, _, err := d.Hash(context.Background())
		must(t, err)
		s.after[d.index] = h
	}
	note()
	for range calls {
		c.auth = d.Auth()
		c.rev, _ = d.Revision()
		var l logged
		for range 1 + c.IntN(6) {
			d.index++
			cmd := c.command()
			if c.IntN(8) == 0 {
				cmd = encode(t, &pb.PutRequest{Key: c.key(), Value: []byte(strings.Repeat("v", 8<<10))})
			}
			l.entries = append(l.entries, statemachine.Entry{Index: d.index, Command: cmd})
		}
		l.through = d.index
		_, err := d.Apply(l.through, l.entries)
		must(t, err)
		s.calls = append(s.calls, l)
		note()
	}
	return s
}

func (s *script) play(t testing.TB, to *Store, from, through uint64) {
	t.Helper()
	for _, l := range s.calls {
		if l.through > from && l.through <= through {
			_, err := to.Apply(l.through, l.entries)
			must(t, err)
		}
	}
}

// crashState is the content of a disk after a power loss.
type crashState struct {
	crashfs.Image
	at      crashfs.Op
	durable uint64
}

// TestPowerLoss simulates a power loss at random file operations during all phases
// of a store: first start, writes, flushes, purges, snapshots, backups, restore and
// close. After each, the store must have the state after one of the Apply calls, no
// older than what Durable has reported, and must be able to continue.
func TestPowerLoss(t *testing.T) {
	depth.Slow(t)
	for _, seed := range seedsOfBothFormats(depth.Pick(1, 2)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			log := newScript(t, seed, 120)
			found := collectCrashes(t, log, seed)
			seen := map[uint64]int{}
			for _, f := range found {
				seen[f.reopen(t, log)]++
			}
			if len(seen) < 5 {
				t.Errorf("%d crashes led to only %d different states", len(found), len(seen))
			}
		})
	}
}

// collectCrashes applies the log to a store, with other operations in between, and
// returns the disk contents after simulated power losses.
func collectCrashes(t *testing.T, log *script, seed uint64) (found []crashState) {
	t.Helper()
	disk, rnd := crashfs.New(), newRand(seed)
	var durable atomic.Uint64
	var mu sync.Mutex
	armed := atomic.Bool{}
	disk.SetHook(func(op crashfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if armed.Load() && strings.HasPrefix(strings.TrimPrefix(op.Name, "/"), "kv") && rnd.IntN(15) == 0 {
			at := durable.Load()
			mode := crashfs.Mode(rnd.IntN(crashfs.Modes))
			found = append(found, crashState{crashfs.Image{FS: disk.Crash(mode, rnd.Uint64()), Name: mode.String()}, op, at})
		}
		return nil
	})
	var used format2Use
	note := func(s *Store) {
		t.Helper()
		used.note(s)
		d, err := s.Durable()
		must(t, err)
		durable.Store(d)
	}
	mkdir := func(dir string) {
		t.Helper()
		must(t, disk.MkdirAll(dir, 0o755))
		must(t, engine.SyncDir(disk.Pebble(), ""))
	}
	start := func(dir string) *Store {
		t.Helper()
		s := New(smallOptions(disk.Pebble()))
		s.engine().Purge = engine.PurgeLimits{Window: 3000, Batch: 300}
		if seed >= format2Seed && (dir == "other" || durable.Load() > 0) { // after the first restart
			s.setBlobFiles(true)
			s.engine().BlobDepth = 3
		}
		_, err := s.Open(dir)
		must(t, err)
		return s
	}
	half := log.calls[len(log.calls)/2].through
	mkdir("other")
	mkdir("image")
	other := start("other")
	log.play(t, other, 0, half)
	must(t, other.Checkpoint("image"))
	must(t, other.Close())
	mkdir("kv")
	armed.Store(true)
	s := start("kv")
	at := uint64(0)
	for i, l := range log.calls {
		if l.through == half {
			must(t, s.Restore("image", half))
			note(s)
			at = half
			continue
		}
		if i >= len(log.calls)/3 && l.through < half {
			continue // the restored snapshot contains this part
		}
		log.play(t, s, at, l.through)
		at = l.through
		note(s)
		switch i % 10 {
		case 3:
			must(t, s.Prepare())
			note(s)
		case 5:
			must(t, s.Purged(context.Background()))
			if seed >= format2Seed {
				must(t, s.Reclaim(t.Context()))
			}
			note(s)
		case 7:
			saveBackup(t, s)
		case 9:
			must(t, s.Close())
			s = start("kv")
			note(s)
		}
	}
	must(t, s.Close())
	if used.check(t, seed); used.blobFiles && !used.rewrites {
		t.Error("no blob file was rewritten")
	}
	durable.Store(log.last())
	mu.Lock()
	defer mu.Unlock()
	armed.Store(false)
	return append(found, crashState{crashfs.Image{FS: disk.Crash(crashfs.None, 0), Name: "after the end"}, crashfs.Op{}, log.last()})
}

// reopen opens a store on the disk, checks its state, and returns its applied
// index.
func (f crashState) reopen(t *testing.T, log *script) uint64 {
	t.Helper()
	where := fmt.Sprintf("crash (%s) before %v", f.Name, f.at)
	s := New(smallOptions(f.FS.Pebble()))
	applied, err := s.Open("kv")
	if err != nil {
		t.Fatalf("%s: %v", where, err)
	}
	want, whole := log.after[applied]
	if applied < f.durable || !whole {
		t.Fatalf("%s: applied index %d (end of an Apply call: %v), durable index %d", where, applied, whole, f.durable)
	}
	s.checkInvariants(t)
	is, _, err := s.Hash(context.Background())
	if err != nil || is != want {
		t.Fatalf("%s: hash %08x at index %d, want %08x (%v)", where, is, applied, want, err)
	}
	log.play(t, s, applied, log.last())
	must(t, s.Purged(context.Background()))
	s.checkInvariants(t)
	if is, _, err := s.Hash(context.Background()); err != nil || is != log.after[log.last()] {
		t.Fatalf("%s: after applying the rest of the log, hash %08x, want %08x (%v)", where, is, log.after[log.last()], err)
	}
	must(t, s.Close())
	return applied
}

// The store's crash tests need Pebble to run on the crash disk, and to find there what it has synced.
func TestPebbleSurvivesOnTheCrashDisk(t *testing.T) {
	f := crashfs.New()
	db, err := pebble.Open("/db", &pebble.Options{FS: f.Pebble(), Logger: quietLog{pebble.DefaultLogger}})
	must(t, err)
	must(t, db.Set([]byte("k"), []byte("v"), pebble.Sync))
	must(t, db.Flush())
	must(t, db.Set([]byte("l"), []byte("w"), pebble.Sync))
	img := f.Crash(crashfs.None, 1)
	must(t, db.Close())
	db, err = pebble.Open("/db", &pebble.Options{FS: img.Pebble(), Logger: quietLog{pebble.DefaultLogger}})
	must(t, err)
	for _, k := range []string{"k", "l"} {
		_, c, err := db.Get([]byte(k))
		if err != nil {
			t.Fatalf("get %s after a crash: %v", k, err)
		}
		must(t, c.Close())
	}
	must(t, db.Close())
}
