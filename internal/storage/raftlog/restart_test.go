package raftlog

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/raft/v3"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// restart opens and closes the log n times, and appends to it each time. Some runs overwrite entries of earlier ones.
func restart(t *testing.T, opt Options, want model, n int) model {
	t.Helper()
	for i := range n {
		l, term := open(t, opt), want.hard.GetTerm()+1
		first := want.last() + 1
		if i%5 == 4 {
			first -= 3
		}
		b := Batch{Entries: run(first, term, 2, 20), HardState: hard(term, 1, 0), Sync: true}
		must(t, l.Append([]Batch{b}))
		must(t, l.Close())
		want = want.after(b)
	}
	return want
}

// unmerged returns a log with one short segment for each of n starts, as release 0.6.0 leaves it.
func unmerged(t *testing.T, n int) (*crashfs.FS, model) {
	fs := crashfs.New()
	return fs, restart(t, small(fs), model{}, n)
}

func countSegments(t *testing.T, fs *crashfs.FS) int {
	t.Helper()
	names, err := segments(fs)
	must(t, err)
	return len(names)
}

// limitedFS is a file system that can have only a few files open for reading.
type limitedFS struct {
	fsys.FS
	open       int
	beforeOpen func() // called once, if set
}

type countedFile struct {
	fsys.File
	fs *limitedFS
}

func (fs *limitedFS) Open(name string) (fsys.File, error) {
	if before := fs.beforeOpen; before != nil {
		fs.beforeOpen = nil
		before()
	}
	if fs.open == 4 {
		return nil, errors.New("too many open files")
	}
	f, err := fs.FS.Open(name)
	if err != nil {
		return nil, err
	}
	fs.open++
	return countedFile{f, fs}, nil
}

func (f countedFile) Close() error {
	f.fs.open--
	return f.File.Close()
}

func TestRestartsDoNotAccumulateSegments(t *testing.T) {
	fs := crashfs.New()
	want := restart(t, Options{FS: fs}, model{}, 30)
	if n := countSegments(t, fs); n > minMerged {
		t.Errorf("the log has %d segments", n)
	}
	want.check(t, open(t, Options{FS: fs}))
}

func TestManyShortSegmentsNeedFewOpenFiles(t *testing.T) {
	fs, want := unmerged(t, 300)
	limited := &limitedFS{FS: fs}
	l := open(t, Options{FS: limited, ReadOnly: true})
	want.check(t, l)
	must(t, l.Verify(func(int) error { return nil }))
	must(t, l.Close())

	remains, err := ReadRemains(limited, dir)
	must(t, err)
	if remains.Damage != nil || remains.Reach(0, Intact) != want.last() {
		t.Errorf("the log is intact up to entry %d of %d: %v", remains.Reach(0, Intact), want.last(), remains.Damage)
	}
	remains.Close()

	want.check(t, open(t, Options{FS: limited}))
	if n := countSegments(t, fs); n != 1 {
		t.Errorf("%d segments are left, want 1", n)
	}
}

func TestMergeKeepsALongSegment(t *testing.T) {
	fs, want := unmerged(t, 3)
	l, b := open(t, Options{FS: fs}), Batch{Entries: run(want.last()+1, 3, 20, 100_000), Sync: true}
	must(t, l.Append([]Batch{b}))
	must(t, l.Close())
	want = restart(t, Options{FS: fs}, want.after(b), minMerged+1)
	if n := countSegments(t, fs); n != 5 {
		t.Errorf("%d segments are left, want 5", n)
	}
	want.check(t, open(t, Options{FS: fs}))
}

func TestCrashDuringAMergeLosesNothing(t *testing.T) {
	for _, size := range []int{10, 2000} { // with the larger entries, the first segment is too long to be merged
		fs, want := crashfs.New(), model{}
		for _, b := range []Batch{
			{Entries: run(1, 1, 6, size), HardState: hard(1, 1, 0), Sync: true},
			{Entries: run(5, 2, 1, 10), HardState: hard(2, 1, 0), Sync: true}, // replaces two entries of the first segment
		} {
			l := open(t, Options{FS: fs})
			must(t, l.Append([]Batch{b}))
			must(t, l.Close())
			want = want.after(b)
		}
		want = restart(t, small(fs), want, minMerged)
		fs.SetHook(func(op crashfs.Op) error {
			for _, img := range fs.Images(uint64(op.N), 4) {
				l, err := Open(dir, small(img.FS))
				if err != nil {
					return fmt.Errorf("before %s: image %s: %w", op, img.Name, err)
				}
				if diff := want.diff(l); diff != "" || l.Doubt() != (Doubt{}) {
					t.Errorf("before %s: image %s: doubt %v; %s", op, img.Name, l.Doubt(), diff)
				}
			}
			return nil
		})
		l := open(t, Options{FS: fs, SegmentBytes: 64 * 8000})
		fs.SetHook(nil)
		if want.check(t, l); countSegments(t, fs) > 2 {
			t.Errorf("%d segments are left", countSegments(t, fs))
		}
		want.check(t, open(t, small(fs.Crash(crashfs.None, 1))))
	}
}

func TestNearlyFullDiskPostponesAMerge(t *testing.T) {
	fs, want := unmerged(t, 300)
	used, _ := fs.Used()
	fs.SetCapacity(crashfs.Capacity{Bytes: used + 16<<10})
	want.check(t, open(t, Options{FS: fs}))
}

// A short segment keeps no file open, so a compaction can delete it under a reader. That is no damage.
func TestReadOfADeletedShortSegment(t *testing.T) {
	fs, want := unmerged(t, 3)
	limited := &limitedFS{FS: fs}
	l := open(t, Options{FS: limited, CloseInBackground: true})
	limited.beforeOpen = func() { must(t, l.Compact(want.last())) }
	if _, err := l.Entries(1, 3, 1000); !errors.Is(err, raft.ErrCompacted) {
		t.Errorf("got %v, want %v", err, raft.ErrCompacted)
	}
	must(t, l.Close())
}

// A repair can't read past damage within a record, so a merge must not put all entries into one.
func TestBadSectorInMergedSegmentsLosesFewEntries(t *testing.T) {
	fs, next := crashfs.New(), uint64(1)
	for term := uint64(1); term <= 8; term++ {
		l := open(t, Options{FS: fs})
		for range 500 {
			must(t, l.Append([]Batch{{Entries: run(next, term, 1, 100), HardState: hard(term, 1, next), Sync: true}}))
			next++
		}
		must(t, l.Close())
	}
	must(t, open(t, Options{FS: fs}).Close())
	names, _ := segments(fs)
	if len(names) > 2 {
		t.Fatalf("the segments were not merged: %v", names)
	}
	b, _ := fs.ReadFile(dir + "/" + names[0])
	clear(b[4096:4608])
	must(t, fs.WriteFile(dir+"/"+names[0], b))
	r, err := ReadRemains(fs, dir)
	must(t, err)
	if got := r.Reach(100, Intact); got != next-1 {
		t.Errorf("the entries after 100 are intact up to %d, want %d", got, next-1)
	}
}
