package raftlog

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// segments lists the files of the log, except its summary.
func segments(fs *crashfs.FS) ([]string, error) {
	names, err := fs.List(dir)
	return slices.DeleteFunc(names, func(name string) bool { return name == summaryName }), err
}

// acknowledged is a log whose newest record has entry 4 of term 2, and was synced.
type acknowledged struct {
	fs         *crashfs.FS
	l          *Log
	path       string
	start, end int // of the newest record
}

func newAcknowledged(t *testing.T) acknowledged {
	fs := crashfs.New()
	l := open(t, Options{FS: fs, SegmentBytes: 4096})
	must(t, l.Append([]Batch{{Entries: run(1, 1, 2, 100), HardState: hard(1, 1, 0), Sync: true}}))
	must(t, l.Append([]Batch{{HardState: hard(2, 7, 1), Sync: true}}))
	must(t, l.Append([]Batch{{Entries: run(3, 2, 1, 10), Sync: true}}))
	start := int(l.w.off)
	e := run(4, 2, 1, 0)
	e[0].Data = bytes.Repeat([]byte("value"), 150)
	must(t, l.Append([]Batch{{Entries: e, HardState: hard(2, 7, 3), Sync: true}}))
	return acknowledged{fs, l, l.w.seg.path, start, int(l.w.off)}
}

// damage changes the newest segment on fs.
func (a acknowledged) damage(t *testing.T, fs *crashfs.FS, change func([]byte) []byte) *crashfs.FS {
	b, err := fs.ReadFile(a.path)
	must(t, err)
	must(t, fs.WriteFile(a.path, change(b)))
	return fs
}

func wantDoubt(t *testing.T, l *Log, want Doubt) {
	t.Helper()
	if got := l.Doubt(); got != want {
		t.Fatalf("doubt %+v, want %+v", got, want)
	}
}

func TestOneWrongByteLimitsTheDoubt(t *testing.T) {
	depth.NoRace(t)
	a := newAcknowledged(t)
	for off := a.start; off < a.end; off++ {
		fs := a.damage(t, a.fs.Crash(crashfs.None, 1), func(b []byte) []byte {
			b[off] = b[off]%255 + 1 // not zero, which a crash could explain
			return b
		})
		if got, want := open(t, Options{FS: fs}).Doubt(), (Doubt{Term: 2, Index: 4, Damaged: true}); got != want {
			t.Fatalf("byte %d of the record: doubt %+v, want %+v", off-a.start, got, want)
		}
	}
}

func TestDamagedEndLeavesDoubt(t *testing.T) {
	a := newAcknowledged(t)
	none, torn, damaged := Doubt{}, Doubt{Term: 2, Index: math.MaxUint64}, Doubt{Term: 2, Index: math.MaxUint64, Damaged: true}
	for _, c := range []struct {
		name       string
		change     func([]byte) []byte
		afterPower Doubt // the summary's sequence number is old
	}{
		{"garbage in an entry", func(b []byte) []byte { copy(b[a.start+100:], "garbage"); return b }, damaged},
		{"garbage in the header", func(b []byte) []byte { copy(b[a.start+4:], "garbage"); return b }, damaged},
		{"zeroed last sector", func(b []byte) []byte { clear(b[1024:]); return b }, torn},
		{"zeroed header", func(b []byte) []byte { clear(b[a.start : a.start+48]); return b }, torn},
		{"truncated in the record", func(b []byte) []byte { return b[:a.start+60] }, torn},
		{"truncated in the header", func(b []byte) []byte { return b[:a.start+20] }, torn},
		{"zeroed record", func(b []byte) []byte { clear(b[a.start:]); return b }, none},
		{"truncated before the record", func(b []byte) []byte { return b[:a.start] }, none},
		{"zeroed records with a vote", func(b []byte) []byte { clear(b[200:]); return b }, damaged},
	} {
		t.Run(c.name, func(t *testing.T) {
			for fs, want := range map[*crashfs.FS]Doubt{a.fs.Crash(crashfs.None, 1): c.afterPower, a.fs.Kill(): damaged} {
				l := open(t, Options{FS: a.damage(t, fs, c.change)})
				wantDoubt(t, l, want)
				if h := l.HardState(); h.GetTerm() != 2 || h.GetVote() != 7 {
					t.Errorf("hard state %v, want the vote for 7 in term 2", h)
				}
			}
		})
	}
}

func TestLostVoteIsRestored(t *testing.T) {
	a := newAcknowledged(t)
	must(t, a.l.Append([]Batch{{HardState: hard(5, 9, 3), Sync: true}}))
	for name, change := range map[string]func([]byte) []byte{
		"flipped": func(b []byte) []byte { b[a.end+recordHead+8] ^= 2; return b },
		"zeroed":  func(b []byte) []byte { clear(b[a.end:]); return b },
	} {
		fs := a.damage(t, a.fs.Crash(crashfs.None, 1), change)
		for range 2 {
			l := open(t, Options{FS: fs})
			if h := l.HardState(); h.GetTerm() != 5 || h.GetVote() != 9 {
				t.Errorf("%s: hard state %v, want the vote for 9 in term 5", name, h)
			}
			if name == "flipped" {
				wantDoubt(t, l, Doubt{}) // the record had no entries
			}
			fs = fs.Crash(crashfs.None, 1)
		}
	}
}

func TestLostNewestSegmentLeavesDoubt(t *testing.T) {
	a := newAcknowledged(t)
	must(t, a.l.Rotate())
	must(t, a.l.Append([]Batch{{Entries: run(5, 2, 1, 10), Sync: true}}))
	fs := a.fs.Crash(crashfs.None, 1)
	must(t, fs.Remove(a.l.w.seg.path))
	wantDoubt(t, open(t, Options{FS: fs}), Doubt{Term: 2, Index: math.MaxUint64, Damaged: true})
}

// A crash that counted as damage would stop a cluster after a plain power failure.
func TestCrashIsNoDamage(t *testing.T) {
	depth.NoRace(t)
	a := newAcknowledged(t)
	must(t, a.l.Append([]Batch{{Entries: run(5, 2, 3, 400), HardState: hard(2, 7, 4)}}))
	doubts := 0
	for _, img := range a.fs.Images(1, 300) {
		l := open(t, Options{FS: img.FS})
		if d := l.Doubt(); d.Damaged || d != (Doubt{}) && l.LastIndex() == 7 {
			t.Fatalf("image %s with %d entries: doubt %+v", img.Name, l.LastIndex(), d)
		} else if d != (Doubt{}) {
			doubts++
		}
	}
	if doubts == 0 {
		t.Error("no record was torn")
	}
}

func TestDoubtSurvivesCrashes(t *testing.T) {
	depth.NoRace(t)
	a := newAcknowledged(t)
	want := Doubt{Term: 2, Index: math.MaxUint64, Damaged: true}
	fs := a.damage(t, a.fs.Kill(), func(b []byte) []byte { clear(b[a.start:]); return b })
	var images []crashfs.Image
	fs.SetHook(func(op crashfs.Op) error {
		for _, img := range fs.Images(uint64(op.N), 4) {
			images = append(images, crashfs.Image{FS: img.FS, Name: fmt.Sprintf("%s before %s", img.Name, op)})
		}
		return nil
	})
	must(t, fs.WriteFile(dir+"/"+summaryName, readFile(t, fs, dir+"/"+summaryName))) // the kernel has written it
	l := open(t, Options{FS: fs})
	must(t, l.Append([]Batch{{Entries: run(4, 2, 2, 10), Sync: true}}))
	must(t, l.Append([]Batch{{HardState: hard(3, 1, 3), Sync: true}}))
	must(t, l.Close())
	for _, img := range images {
		if d := open(t, Options{FS: img.FS}).Doubt(); !d.Damaged || d.Term < want.Term || d.Index != want.Index {
			t.Fatalf("image %s: doubt %+v", img.Name, d)
		}
	}
	fs.SetHook(nil)
	for _, off := range []int{20, summaryStride + 20} {
		img, b := fs.Kill(), readFile(t, fs, dir+"/"+summaryName)
		b[off]++
		must(t, img.WriteFile(dir+"/"+summaryName, b))
		wantDoubt(t, open(t, Options{FS: img}), want)
	}
}

func readFile(t *testing.T, fs *crashfs.FS, path string) []byte {
	b, err := fs.ReadFile(path)
	must(t, err)
	return b
}

func TestDoubtEnds(t *testing.T) {
	for name, end := range map[string]func(*Log) error{
		"with an entry of a later term": func(l *Log) error { return l.Append([]Batch{{Entries: run(4, 3, 1, 1), Sync: true}}) },
		"with a snapshot":               func(l *Log) error { return l.Append([]Batch{{Reset: &Mark{9, 3}, Sync: true}}) },
		"on request":                    (*Log).EndDoubt,
	} {
		t.Run(name, func(t *testing.T) {
			a := newAcknowledged(t)
			fs := a.damage(t, a.fs.Crash(crashfs.None, 1), func(b []byte) []byte { clear(b[1024:]); return b })
			l := open(t, Options{FS: fs})
			wantDoubt(t, l, Doubt{Term: 2, Index: math.MaxUint64})
			must(t, end(l))
			wantDoubt(t, l, Doubt{})
			wantDoubt(t, open(t, Options{FS: fs.Crash(crashfs.None, 1)}), Doubt{})
		})
	}
}

func TestGarbageAfterCloseLeavesNoDoubt(t *testing.T) {
	a := newAcknowledged(t)
	must(t, a.l.Close())
	fs := a.damage(t, a.fs, func(b []byte) []byte { copy(b[a.end+recordHead:], bytes.Repeat([]byte("x"), 100)); return b })
	wantDoubt(t, open(t, Options{FS: fs}), Doubt{})
}
