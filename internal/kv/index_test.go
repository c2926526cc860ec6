package kv

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
)

var largeText = strings.Repeat("x", engine.LargeValue)

// waitForIndex waits until the index is complete or known to be unneeded, and reports which.
func (d *driver) waitForIndex() (complete bool) {
	d.Helper()
	eventually.True(d, "the index is built", func() bool {
		must(d, d.engine().Failure())
		phase := d.engine().Live().Index.Phase.Load()
		complete = phase == engine.IndexComplete
		return complete || phase == engine.IndexUnneeded
	})
	return complete
}

// quietLog drops the informational messages of Pebble.
type quietLog struct{ pebble.Logger }

func (quietLog) Infof(string, ...any) {}

// reopen closes the store and opens it again. In between, change may modify its database as a
// release without an index would.
func (d *driver) reopen(change func(*pebble.DB)) {
	d.Helper()
	must(d, d.Close())
	if change != nil {
		db, err := pebble.Open("kv/"+engine.FirstDB, &pebble.Options{
			FS: d.opt.FS, Comparer: mvcc.NewComparer(), DisableWAL: true, Logger: quietLog{pebble.DefaultLogger},
		})
		must(d, err)
		change(db)
		must(d, db.Flush())
		must(d, db.Close())
	}
	keepGarbage := d.engine().Purge.KeepGarbage
	d.Store = New(d.opt)
	d.engine().Purge.KeepGarbage = keepGarbage
	_, err := d.Open("kv")
	must(d, err)
}

func (d *driver) expectKeys(want string) {
	d.Helper()
	r := all()
	r.KeysOnly = true
	d.expect(r, want, false, int64(len(strings.Fields(want))))
}

func TestIndexIsBuiltForTheFirstLargeValue(t *testing.T) {
	d := newDriver(t)
	d.put("a", largeText[1:])
	if d.reopen(nil); d.engine().Live().Index.Phase.Load() != engine.IndexUnneeded {
		t.Errorf("with small values, the index is in phase %d after a restart", d.engine().Live().Index.Phase.Load())
	}
	d.put("b", largeText)
	if !d.waitForIndex() {
		t.Fatal("a large value did not start the index")
	}
	if d.reopen(nil); !d.engine().Live().Index.Complete() {
		t.Error("the index is not complete after a restart")
	}
	d.checkIndex(t)
}

func TestIndexIsBuiltAgainAfterAnEarlierReleaseHasWritten(t *testing.T) {
	for _, value := range []string{"small", largeText} {
		d := newDriver(t)
		d.put("a", value)
		d.put("b", value)
		d.waitForIndex()
		d.reopen(func(db *pebble.DB) {
			b := db.NewBatch()
			must(t, new(mvcc.Writer).Write(b, []mvcc.Change{
				{Key: []byte("a"), Revision: mvcc.Revision{Main: 4}},
				{Key: []byte("c"), Value: []byte(value), Revision: mvcc.Revision{Main: 5}, Meta: mvcc.Meta{Create: 5, Version: 1}},
			}))
			must(t, b.Set(engine.StateKey, (&engine.State{Applied: 4, Current: 5, Compacted: -1}).Append(nil), nil))
			must(t, b.Commit(pebble.NoSync))
		})
		d.expectKeys("b=@3.3.1 c=@5.5.1")
		if got := d.waitForIndex(); got != (value == largeText) {
			t.Errorf("values of %d bytes: the index is complete: %v", len(value), got)
		}
		d.expectKeys("b=@3.3.1 c=@5.5.1")
		d.checkIndex(t)
	}
}

// An earlier release can finish a purge without applying anything, so the index stays in use.
func TestVersionsThatAnEarlierReleasePurgedDontReturn(t *testing.T) {
	d := newDriver(t)
	d.put("a", largeText)
	d.put("a", largeText)
	d.put("b", largeText)
	d.waitForIndex()
	d.do(&pb.CompactionRequest{Revision: 4})
	must(t, d.Purged(t.Context()))
	d.reopen(func(db *pebble.DB) {
		b := db.NewBatch()
		purged := mvcc.Change{Key: []byte("a"), Revision: mvcc.Revision{Main: 2}, Meta: mvcc.Meta{Create: 2, Version: 1}}
		new(mvcc.Writer).WriteIndexEntry(b, &purged)
		must(t, b.Commit(pebble.NoSync))
	})
	d.put("c", "")
	d.do(&pb.CompactionRequest{Revision: 5})
	d.delete("a")
	d.put("c", "")
	d.do(&pb.CompactionRequest{Revision: 7})
	must(t, d.Purged(t.Context()))
	d.expectKeys("b=@4.4.1 c=@5.7.2")
}

func TestIndexSurvivesCrashesWhileItIsBuilt(t *testing.T) {
	depth.NoRace(t)
	rnd, disk := rand.New(rand.NewPCG(1, 0)), vfs.NewCrashableMem()
	d := openDriver(t, smallOptions(disk), func(s *Store) { s.engine().Purge.IndexStep = 20 << 10 })
	must(t, engine.SyncDir(disk, ""))
	for i := range 2000 {
		d.put(fmt.Sprint(i%700), strings.Repeat("v", 100))
	}
	must(t, d.Prepare())
	d.put("large", largeText)
	for i := 0; !d.engine().Live().Index.Complete() || i < 5; i++ {
		d.put(fmt.Sprint(rnd.IntN(700)), "during the build")
		must(t, d.Prepare())
		crashed := openDriver(t, smallOptions(disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rnd})))
		if !crashed.waitForIndex() {
			t.Fatal("the index is not built after a crash")
		}
		crashed.checkIndex(t)
		must(t, crashed.Close())
	}
}
