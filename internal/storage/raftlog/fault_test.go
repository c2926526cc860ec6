package raftlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

var errDisk = errors.New("input/output error")

// living lives for a while, or until the first error.
func living(seed uint64, fs *crashfs.FS) (*life, error) { return livingIn(nil, seed, fs) }

func livingIn(room *fsys.Room, seed uint64, fs *crashfs.FS) (*life, error) {
	v := &life{rng: rand.New(rand.NewPCG(seed, 3)), fs: fs, states: []model{{}}, room: room}
	err := v.open()
	for i := 0; i < 20 && err == nil; i++ {
		err = v.step()
	}
	return v, err
}

// TestEveryOperationFailsOnce lets each write, sync, rename, remove and mkdir
// of some lives fail, in every way. Nothing durable may get lost, whatever
// comes after it: a restart, a crash, or a restart and then a crash.
func TestEveryOperationFailsOnce(t *testing.T) {
	depth.NoRace(t)
	faults, poisoned := 0, 0
	for seed := range uint64(4) {
		whole, err := living(seed, crashfs.New())
		must(t, err)
		for n := 1; n <= whole.fs.Ops(); n++ {
			for _, fault := range crashfs.Faults(n) {
				fs := crashfs.New()
				failed := fs.FailAt(n, fault)
				v, err := living(seed, fs)
				faults++
				what := fmt.Sprintf("seed %d, %s failed: %s", seed, failed(), fault)
				if err != nil && !errors.Is(err, fault.Err) {
					t.Fatalf("%s: %v", what, err)
				}
				retried := failed().Kind == crashfs.Write && fsys.IsFull(fault.Err) // without the zeros ahead
				if err == nil && failed().Kind != crashfs.Remove && !retried {
					t.Fatalf("%s: nobody noticed", what)
				}
				if errors.Is(err, ErrFailed) {
					poisoned++
					checkPoisoned(t, v, err)
				}
				checkAfterFault(t, v, what)
			}
		}
	}
	t.Logf("%d logs were poisoned", poisoned)
	if poisoned < faults/3 {
		t.Errorf("only %d logs were poisoned", poisoned)
	}
	crashfs.Report(t, faults, "faults", 1000)
}

// TestFullDiskIsWaitedFor: whichever write a full disk refuses, whole or in part,
// is made again, and nothing is lost by it.
func TestFullDiskIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole, err := living(1, crashfs.New())
		must(t, err)
		waits := 0
		for n := 1; n <= whole.fs.Ops(); n++ {
			for _, half := range []bool{false, true} {
				fs, room := crashfs.New(), fsys.NewRoom()
				room.Begin()
				failed := fs.FailAt(n, crashfs.Fault{Err: syscall.EDQUOT, Half: half})
				v, err := livingIn(room, 1, fs)
				if k := failed().Kind; k != crashfs.Write && k != crashfs.Create && k != crashfs.Rename {
					continue // see TestEveryOperationFailsOnce
				}
				waits++
				if err != nil {
					t.Fatalf("%s on a full disk: %v", failed(), err)
				}
				checkAfterFault(t, v, fmt.Sprintf("%s on a full disk", failed()))
			}
		}
		crashfs.Report(t, waits, "waits", 50)
	})
}

// TestSmallRecordFitsOnAlmostFullDisk: a record is stored if there is room for
// it, even if there is none for the zeros ahead. The records survive a crash and
// a restart.
func TestSmallRecordFitsOnAlmostFullDisk(t *testing.T) {
	const free = aheadBytes*3/4 - 1000
	fs := crashfs.New()
	l := open(t, Options{FS: fs})
	refused := 0
	fs.SetHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.Write && op.Len > free {
			refused++
			return &crashfs.ShortWrite{N: free, Err: syscall.ENOSPC}
		}
		return nil
	})
	var want model
	for i := range uint64(5) {
		b := Batch{Entries: run(i+1, 1, 1, 1000), Sync: true}
		must(t, l.Append([]Batch{b}))
		want = want.after(b)
	}
	if refused != 1 {
		t.Errorf("%d writes were refused, want 1: later records overwrite the zeros that are there", refused)
	}
	if stat, err := fs.Stat(l.w.seg.path); err != nil || stat.Size() != l.Size() {
		t.Errorf("Size: %d, the file has %d bytes (%v)", l.Size(), stat.Size(), err)
	}
	reopen(t, fs, l, want)
}

// checkPoisoned: the same error for ever, no operation on the disk, and
// readers that go on.
func checkPoisoned(t *testing.T, v *life, first error) {
	t.Helper()
	ops := v.fs.Ops()
	for range 2 {
		if err := v.l.Append([]Batch{{HardState: hard(99, 1, 1), Sync: true}}); err != first {
			t.Fatalf("append after %v: %v", first, err)
		}
		if err := v.l.Compact(v.l.LastIndex()); err != first {
			t.Fatalf("compact after %v: %v", first, err)
		}
	}
	if _, err := v.l.Term(v.l.LastIndex()); err != nil {
		t.Fatalf("term after %v: %v", first, err)
	}
	if lo := v.l.FirstIndex(); lo <= v.l.LastIndex() && v.l.segments != nil {
		if _, err := v.l.Entries(lo, v.l.LastIndex()+1, 1<<20); err != nil && err != raft.ErrUnavailable {
			t.Fatalf("entries after %v: %v", first, err)
		}
	}
	if err := v.l.Close(); err != first {
		t.Fatalf("close after %v: %v", first, err)
	}
	if err := v.l.Close(); err != first {
		t.Fatalf("second close after %v: %v", first, err)
	}
	if v.fs.Ops() != ops {
		t.Fatalf("the disk was touched after %v", first)
	}
}

func checkAfterFault(t *testing.T, v *life, what string) {
	t.Helper()
	// verify ends with a crash after the restart: what a failed sync lost
	// must not be believed because it can still be read.
	for _, img := range v.fs.Images(7, 1) {
		if err := v.verify(img.FS, 7); err != nil {
			t.Fatalf("%s; then image %s: %v", what, img.Name, err)
		}
	}
}

// The plainest form of the same: an fsync that failed isn't healed by the
// next process, which reads the pages and finds them clean.
func TestFailedSyncIsNotBelieved(t *testing.T) {
	fs := crashfs.New()
	l := open(t, small(fs))
	must(t, l.Append([]Batch{{Entries: run(1, 1, 2, 10), Sync: true}}))
	fs.SetHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.SyncData {
			return errDisk
		}
		return nil
	})
	if err := l.Append([]Batch{{Entries: run(3, 1, 2, 10), Sync: true}}); !errors.Is(err, ErrFailed) || !errors.Is(err, errDisk) {
		t.Fatalf("append: %v", err)
	}
	if l.LastIndex() != 2 {
		t.Errorf("readers see %d", l.LastIndex())
	}
	next := fs.Kill()
	want := model{}.after(Batch{Entries: run(1, 1, 4, 10)})
	want.check(t, open(t, small(next)))
	want.check(t, open(t, small(next.Crash(crashfs.None, 1))))
}

func TestFailedOpenLeavesTheLog(t *testing.T) {
	fs := crashfs.New()
	l := open(t, small(fs))
	want := model{}.after(Batch{Entries: run(1, 1, 3, 10)})
	must(t, l.Append([]Batch{{Entries: want.entries, Sync: true}}))
	must(t, l.Close())
	before := fs.String()
	fs.SetHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.Write {
			return errDisk // a full disk
		}
		return nil
	})
	if _, err := Open(dir, small(fs)); !errors.Is(err, errDisk) {
		t.Fatalf("open: %v", err)
	}
	if fs.String() != before {
		t.Errorf("a failed open left\n%swas\n%s", fs, before)
	}
	fs.SetHook(nil)
	want.check(t, open(t, small(fs)))
}
