package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// damageable is a log of some segments, and what it held after each append.
func damageable(t *testing.T) (*crashfs.FS, *Log, []model) {
	fs := crashfs.New()
	l := open(t, Options{FS: fs, SegmentBytes: 500, CacheBytes: 1})
	states := []model{{}}
	for _, b := range []Batch{
		{Reset: &Mark{1, 1}, HardState: hard(1, 0, 1), Sync: true},
		{Entries: run(2, 1, 2, 150), HardState: hard(1, 1, 1), Sync: true},
		{Entries: run(4, 1, 1, 200), Sync: true},
		{Entries: run(5, 2, 1, 100), HardState: hard(2, 1, 3), Sync: true},
		{Entries: run(5, 3, 1, 60), HardState: hard(3, 2, 4), Sync: true},
		{Entries: run(6, 3, 1, 30), Sync: true},
	} {
		must(t, l.Append([]Batch{b}))
		states = append(states, states[len(states)-1].after(b))
	}
	if len(l.segments) < 2 {
		t.Fatal("want several segments")
	}
	return fs, l, states
}

// eachFlip opens the log with one bit of its segments flipped, each in turn,
// and returns how many there were.
func eachFlip(t *testing.T, fs *crashfs.FS, f func(name string, off int64, l *Log, err error)) (flips int) {
	names, err := segments(fs)
	must(t, err)
	for _, name := range names {
		path := dir + "/" + name
		good, err := fs.ReadFile(path)
		must(t, err)
		for off := range good {
			for k := range depth.Share(8) {
				img := fs.Kill()
				must(t, img.WriteFile(path, flipped(good, off, k)))
				before := img.String()
				l, err := Open(dir, Options{FS: img, SegmentBytes: 500, CacheBytes: 1})
				if err != nil && img.String() != before {
					t.Fatalf("%s byte %d: refused, but changed something", name, off)
				}
				flips++
				f(path, int64(off), l, err)
			}
		}
	}
	return flips
}

// flipped is b with one bit of a byte flipped, another one for each k below 8.
func flipped(b []byte, off, k int) []byte {
	bad := bytes.Clone(b)
	bad[off] ^= 1 << ((off*5 + k) % 8)
	return bad
}

func checkRefusal(t *testing.T, path string, off int64, err error) {
	t.Helper()
	corrupt, ok := errors.AsType[*CorruptError](err)
	if !ok || corrupt.File != path || corrupt.Offset > off {
		t.Fatalf("flip at %s %d: %v", path, off, err)
	}
	for _, s := range []string{path, fmt.Sprint(corrupt.Offset)} {
		if !strings.Contains(err.Error(), s) {
			t.Fatalf("%q does not say %q", err, s)
		}
	}
}

// After a clean close each flip is refused or harmless.
func TestBitFlipsAfterClose(t *testing.T) {
	depth.NoRace(t)
	fs, l, states := damageable(t)
	must(t, l.Close())
	want := states[len(states)-1]
	refused, harmless := 0, 0
	flips := eachFlip(t, fs, func(path string, off int64, l *Log, err error) {
		if err != nil {
			refused++
			checkRefusal(t, path, off, err)
			return
		}
		harmless++
		if d := want.diff(l); d != "" {
			t.Fatalf("flip at %s %d: silently wrong: %s", path, off, d)
		}
	})
	t.Logf("%d refused, %d harmless", refused, harmless)
	crashfs.Report(t, flips, "bit flips", 10_000)
	if refused < 4*harmless/5 {
		t.Errorf("too few were refused: the test flips what is never read")
	}
}

// After a crash a flip in the very last record drops that record, and leaves a doubt.
// Everything else is refused or harmless.
func TestBitFlipsAfterCrash(t *testing.T) {
	depth.NoRace(t)
	fs, l, states := damageable(t)
	last, lastPath := l.w.off, l.w.seg.path
	b := Batch{Entries: run(7, 3, 1, 40), Sync: true}
	must(t, l.Append([]Batch{b}))
	states = append(states, states[len(states)-1].after(b))
	whole, cut := states[len(states)-1], states[len(states)-2]
	cuts := 0
	flips := eachFlip(t, fs.Crash(crashfs.None, 1), func(path string, off int64, l *Log, err error) {
		switch {
		case err != nil:
			checkRefusal(t, path, off, err)
		case whole.diff(l) == "":
		case path == lastPath && off >= last && cut.diff(l) == "" && l.Doubt() != Doubt{}:
			cuts++
		default:
			t.Fatalf("flip at %s %d: silently wrong: %s", path, off, whole.diff(l))
		}
	})
	crashfs.Report(t, flips, "bit flips", 10_000)
	if cuts == 0 {
		t.Error("no flip passed for a torn tail: the documented window is gone, say so in the doc")
	}
}

func TestMissingFiles(t *testing.T) {
	fs, l, _ := damageable(t)
	must(t, l.Close())
	names, err := segments(fs)
	must(t, err)
	for _, name := range names[:len(names)-1] {
		img := fs.Kill()
		must(t, img.Remove(dir+"/"+name))
		before := img.String()
		_, err := Open(dir, Options{FS: img})
		corrupt, ok := errors.AsType[*CorruptError](err)
		if !ok || corrupt.File != dir+"/"+name || !strings.Contains(err.Error(), "missing") {
			t.Errorf("without %s: %v", name, err)
		}
		if img.String() != before {
			t.Errorf("without %s: refused, but changed something", name)
		}
	}
}

// A cut file is refused, unless it is the newest. The log then knows that its end is lost.
func TestTruncatedFiles(t *testing.T) {
	fs, l, states := damageable(t)
	must(t, l.Close())
	names, err := segments(fs)
	must(t, err)
	for k, name := range names {
		path := dir + "/" + name
		whole, err := fs.ReadFile(path)
		must(t, err)
		for n := range len(whole) {
			img := fs.Kill()
			must(t, img.WriteFile(path, whole[:n]))
			l, err := Open(dir, Options{FS: img, CacheBytes: 1})
			if err != nil {
				if corrupt, ok := errors.AsType[*CorruptError](err); !ok || corrupt.File != path || corrupt.Offset > int64(n) {
					t.Fatalf("%s of %d bytes: %v", name, n, err)
				}
				continue
			}
			if known := k == len(names)-1 && l.Doubt().Damaged; !known && states[len(states)-1].diff(l) != "" {
				t.Fatalf("%s of %d bytes: silently wrong", name, n)
			}
		}
	}
}

// A bit that flips under an open log is found when the entry is read.
func TestBitFlipsUnderAnOpenLog(t *testing.T) {
	depth.NoRace(t)
	fs, l, states := damageable(t)
	want := states[len(states)-1]
	flips, refused := 0, 0
	for _, seg := range l.segments {
		good, err := fs.ReadFile(seg.path)
		must(t, err)
		for off := range good {
			for k := range depth.Share(8) {
				flips++
				must(t, fs.WriteFile(seg.path, flipped(good, off, k)))
				if _, err := l.Entries(l.FirstIndex(), l.LastIndex()+1, 1<<20); err != nil {
					refused++
					checkRefusal(t, seg.path, int64(off), err)
				} else if d := want.diff(l); d != "" {
					t.Fatalf("flip at %s %d: silently wrong: %s", seg.path, off, d)
				}
			}
		}
		must(t, fs.WriteFile(seg.path, good))
	}
	t.Logf("%d refused, %d harmless", refused, flips-refused)
	if refused < flips/4 {
		t.Errorf("too few were refused: the test flips what is never read")
	}
	crashfs.Report(t, flips, "bit flips", 10_000)
}

// What stands behind the end and is no record of this place does not count,
// though its sums are right: neither as a record nor as evidence of one.
func TestRecordsOfElsewhereDoNotCount(t *testing.T) {
	fs := crashfs.New()
	l := open(t, Options{FS: fs})
	want := model{}.after(Batch{Entries: run(1, 1, 2, 10)})
	must(t, l.Append([]Batch{{Entries: want.entries, Sync: true}}))
	path, end := l.w.seg.path, l.w.off
	b, err := fs.ReadFile(path)
	must(t, err)
	for _, h := range map[string]header{
		"another segment": {segment: 9, seq: l.w.seq, offset: end, synced: end},
		"another place":   {segment: 1, seq: l.w.seq, offset: end + 8, synced: end},
		"another time":    {segment: 1, seq: l.w.seq + 1, offset: end, synced: end},
	} {
		for at := range int64(3) {
			bad := append(bytes.Clone(b[:end]), make([]byte, 64*at)...)
			start := len(bad)
			h := h
			h.offset, h.synced = h.offset+64*at, h.synced+64*at
			if h.segment == 1 && h.offset == int64(start) && at > 0 {
				continue // that is evidence indeed
			}
			bad = sealRecord(append(beginRecord(bad), appendEntry(nil, ent(3, 1, 5))...), start, h)
			img := fs.Kill()
			must(t, img.WriteFile(path, bad))
			want.check(t, open(t, Options{FS: img}))
		}
	}
}

func TestForeignFilesAreLeftAlone(t *testing.T) {
	fs, l, states := damageable(t)
	must(t, l.Close())
	for _, name := range []string{"lost+found", "notes.tmp", "0.log", "00000000.log", "0000000G.log", "00000001.LOG"} {
		must(t, fs.WriteFile(dir+"/"+name, []byte("mine")))
	}
	must(t, fs.WriteFile(dir+"/000000ff.log.tmp", []byte("a segment that never got its name")))
	l = open(t, small(fs))
	states[len(states)-1].check(t, l)
	for _, name := range []string{"lost+found", "notes.tmp", "0.log", "00000000.log", "0000000G.log", "00000001.LOG"} {
		if b, err := fs.ReadFile(dir + "/" + name); err != nil || string(b) != "mine" {
			t.Errorf("%s: %q %v", name, b, err)
		}
	}
	if _, err := fs.ReadFile(dir + "/000000ff.log.tmp"); err == nil {
		t.Error("an unnamed segment was left behind")
	}
}
