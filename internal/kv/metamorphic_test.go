package kv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

var leaseNotes atomic.Uint64

// encode encodes any write request as a command. All lease checkpoints belong to
// one leader, in order.
func encode(t testing.TB, m proto.Message) []byte {
	t.Helper()
	var cmd []byte
	var err error
	if r, ok := m.(*pb.LeaseCheckpointRequest); ok {
		cmd, err = EncodeLeaseCheckpoint(1, leaseNotes.Add(1), r)
	} else {
		cmd, err = Encode(m)
	}
	if err != nil {
		t.Fatal(err)
	}
	return cmd
}

// world runs a store and the model side by side, and keeps the log for replay.
type world struct {
	t            *testing.T
	rnd          *rand.Rand
	disk         *vfs.MemFS
	s            *Store
	model        *model
	log          []logged // the applied log, divided into Apply calls
	index        uint64
	snapshots    int
	largeValues  bool // write a large value now and then, so that the store builds an index
	dirs         int  // number of directories used for the store
	dir          string
	interrupted  int           // Apply calls that were interrupted by a crash between partial batches
	purgeBatches chan struct{} // one value for each batch that the purger may write, see store

	format2     bool // write large values, and enable store format 2 at the index format2From
	format2From uint64
	used        format2Use
}

type logged struct {
	through uint64
	entries []statemachine.Entry
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t: t, rnd: rand.New(rand.NewPCG(seed, 0)), disk: vfs.NewCrashableMem(),
		model: newModel(), dir: "kv", purgeBatches: make(chan struct{}, 1<<20),
		format2: seed >= format2Seed, format2From: (seed + 1) % 2 * 100,
	}
	w.mkdir(w.dir)
	w.open()
	return w
}

// mkdir creates a directory durably.
func (w *world) mkdir(dir string) {
	w.t.Helper()
	must(w.t, w.disk.MkdirAll(dir, 0o755))
	must(w.t, engine.SyncDir(w.disk, ""))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func smallOptions(disk vfs.FS) Options {
	return Options{FS: disk, CacheBytes: 1 << 20, FlushBytes: 64 << 10}
}

// open opens the store and replays the log.
func (w *world) open() {
	w.t.Helper()
	w.s = w.store()
	applied, err := w.s.Open(w.dir)
	must(w.t, err)
	w.replay(applied)
}

func (w *world) replay(applied uint64) {
	w.t.Helper()
	atBoundary := applied == 0
	for _, l := range w.log {
		if l.through <= applied {
			atBoundary = atBoundary || l.through == applied
			continue
		}
		w.randomBatchLimits()
		if _, err := w.s.Apply(l.through, l.entries); err != nil {
			w.t.Fatalf("replay up to %d after %d: %v", l.through, applied, err)
		}
	}
	if !atBoundary {
		w.t.Fatalf("applied index %d is not at the end of an Apply call", applied)
	}
}

func (w *world) requests() requests { return requests{w.rnd, w.model.rev, w.format2} }

// write applies a few random commands in one call and compares the replies with the
// model.
func (w *world) write() {
	w.t.Helper()
	var l logged
	var reqs []proto.Message
	var want []Reply
	if w.index++; w.format2 && w.index >= w.format2From {
		w.s.setBlobFiles(true)
	}
	for range w.rnd.IntN(8) {
		if w.rnd.IntN(2) == 0 {
			w.index++
		}
		req := w.requests().write()
		if put, ok := req.(*pb.PutRequest); ok && w.largeValues && !put.IgnoreValue && w.rnd.IntN(40) == 0 {
			put.Value = []byte(largeText)
		}
		reqs = append(reqs, req)
		want = append(want, w.model.apply(req))
		command := encode(w.t, req)
		if w.format2 {
			command = Compress(command)
		}
		l.entries = append(l.entries, statemachine.Entry{Index: w.index, Command: command, Wanted: w.rnd.IntN(4) > 0})
	}
	w.index += uint64(w.rnd.IntN(2))
	l.through = w.index
	w.randomBatchLimits()
	got, err := w.s.Apply(l.through, l.entries)
	if err != nil {
		w.t.Fatalf("Apply: %v", err)
	}
	w.s.clearExpansions()
	w.used.note(w.s)
	w.log = append(w.log, l)
	for i, e := range l.entries {
		if !e.Wanted {
			if got[i] != nil {
				w.t.Fatalf("result of an unwanted %T: %v", reqs[i], got[i])
			}
			continue
		}
		w.checkReply(reqs[i], got[i].(Reply), want[i])
	}
}

func (w *world) checkReply(req proto.Message, got, want Reply) {
	w.t.Helper()
	if errors.Is(got.Err, want.Err) && (want.Err != nil || proto.Equal(got.Response, want.Response)) {
		return
	}
	w.t.Fatalf("%T %v\n got %v, %v\nwant %v, %v", req, req, got.Response, got.Err, want.Response, want.Err)
}

func (w *world) read() {
	w.t.Helper()
	w.model.reading = true
	defer func() { w.model.reading = false }()
	req := w.requests().read()
	want := w.model.apply(req)
	w.checkReply(req, w.s.reply(req), want)
	if r, ok := req.(*pb.RangeRequest); ok {
		w.checkReply(req, w.s.streamReply(r, w.rnd.IntN(100)), want)
	}
}

func (s *Store) reply(req proto.Message) Reply {
	var r Reply
	if q, ok := req.(*pb.RangeRequest); ok {
		resp, err := s.Range(context.Background(), q)
		if r.Err = err; err == nil {
			r.Response = resp
		}
		return r
	}
	resp, err := s.ReadTxn(context.Background(), req.(*pb.TxnRequest))
	if r.Err = err; err == nil {
		r.Response = resp
	}
	return r
}

// crash simulates a power loss that loses some or all unsynced data.
func (w *world) crash() {
	w.t.Helper()
	durable, err := w.s.Durable()
	must(w.t, err)
	after := w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: pick(w.rnd, 0, 50, 100), RNG: w.rnd})
	must(w.t, w.s.Close())
	w.disk = after
	w.s = w.store()
	applied, err := w.s.Open(w.dir)
	must(w.t, err)
	if applied < durable {
		w.t.Fatalf("Open after a crash: applied index %d, but durable index was %d", applied, durable)
	}
	w.replay(applied)
}

// image takes a snapshot and restores it in this store or in a new one.
func (w *world) restoreSnapshot() {
	w.t.Helper()
	w.snapshots++
	dir := fmt.Sprintf("image-%d", w.snapshots)
	w.mkdir(dir)
	if w.rnd.IntN(2) == 0 {
		must(w.t, w.s.Prepare())
	}
	must(w.t, w.s.Checkpoint(dir))
	at := w.index
	for range w.rnd.IntN(5) {
		w.write()
	}
	if w.rnd.IntN(2) == 0 {
		must(w.t, w.s.Close())
		w.dirs++
		w.dir = fmt.Sprintf("kv-%d", w.dirs)
		w.mkdir(w.dir)
		w.s = w.store()
		_, err := w.s.Open(w.dir)
		must(w.t, err)
	}
	must(w.t, w.s.Restore(dir, at))
	if d, err := w.s.Durable(); err != nil || d != at {
		w.t.Fatalf("Durable after Restore: %d, %v; want %d", d, err, at)
	}
	w.replay(at)
}

// TestMetamorphic compares all replies of the store with the model, across
// restarts, crashes, restored snapshots and purges in small steps.
func TestMetamorphic(t *testing.T) {
	depth.NoRace(t)
	for _, seed := range seedsOfBothFormats(depth.Share(16)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, seed)
			w.largeValues = seed%4 > 0
			for range 400 {
				switch n := w.rnd.IntN(100); {
				case n < 50:
					w.write()
				case n < 95:
					w.read()
				case n < 96:
					must(t, w.s.Prepare())
				case n < 97:
					w.purge()
				case n < 98:
					must(t, w.s.Close())
					w.open()
				case n < 99 && w.rnd.IntN(2) == 0:
					w.crashDuringApply()
				case n < 99:
					w.crash()
				default:
					w.restoreSnapshot()
				}
			}
			if w.format2 {
				w.reclaim()
			}
			w.used.check(t, seed)
			for range 300 {
				w.read()
			}
			cur, compacted := w.s.Revision()
			if cur != w.model.rev || compacted != max(w.model.compacted, 0) {
				t.Errorf("Revision: %d, %d; want %d, %d", cur, compacted, w.model.rev, w.model.compacted)
			}
			w.checkLeases()
			w.checkHash()
			w.checkEvents()
			w.checkPurged()
			w.s.checkInvariants(t)
			must(t, w.s.Close())
		})
	}
}

// checkHash replays the log in a new store, with other Apply calls, without replies
// and without purges, and compares the hashes.
func (w *world) checkHash() {
	w.t.Helper()
	other := New(smallOptions(vfs.NewMem()))
	other.engine().Purge.BeforeBatch = func(quit <-chan struct{}) error { <-quit; return context.Canceled }
	must(w.t, other.opt.FS.MkdirAll("kv", 0o755))
	_, err := other.Open("kv")
	must(w.t, err)
	other.applier().limits.detachedKeys = w.rnd.IntN(2) * 1000
	var all []statemachine.Entry
	for _, l := range w.log {
		for _, e := range l.entries {
			e.Wanted = false
			all = append(all, e)
		}
	}
	_, err = other.Apply(w.index, all)
	must(w.t, err)
	h1, r1, err1 := w.s.Hash(context.Background())
	h2, r2, err2 := other.Hash(context.Background())
	if err := errors.Join(err1, err2); err != nil || h1 != h2 || r1 != r2 {
		w.t.Errorf("hash %08x at %d, want %08x at %d as in another store with the same log (%v)", h1, r1, h2, r2, err)
	}
	w.checkKeysHash(other)
	must(w.t, other.Close())
}

// checkKeysHash compares the hashes as of some readable revisions.
func (w *world) checkKeysHash(other *Store) {
	w.t.Helper()
	for rev := max(w.model.compacted, 1) - 1; rev <= w.model.rev+1; rev += 1 + w.rnd.Int64N(8) {
		h1, err1 := w.s.HashKV(context.Background(), rev)
		h2, err2 := other.HashKV(context.Background(), rev)
		if h1 != h2 || !errors.Is(err1, err2) {
			w.t.Errorf("hash of revision %d: %+v, %v; want %+v, %v as in another store with the same log", rev, h1, err1, h2, err2)
		}
	}
}
