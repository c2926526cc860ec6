package archive

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// names builds a series that has only names. The revision at a position is its Seq.
type names struct{ Series }

func (n *names) add(full bool, from, to uint64, at time.Time) File {
	f := File{Full: full, From: journal.Position{Seq: from}, To: journal.Position{Seq: to}, Revision: int64(to), Time: at}
	f.Name = f.nameIn("")
	list := &n.Changes
	if full {
		list = &n.Fulls
	}
	i, _ := slices.BinarySearchFunc(*list, f, compareFiles)
	*list = slices.Insert(*list, i, f)
	return f
}

func (n *names) full(seq uint64, at time.Time) File { return n.add(true, seq, seq, at) }

func (n *names) changes(from, to uint64, at time.Time) File { return n.add(false, from, to, at) }

func minute(n int) time.Time { return epoch.Add(time.Duration(n) * time.Minute) }

func TestAMomentHasAPlanIfAndOnlyIfItIsInAWindow(t *testing.T) {
	for seed := range uint64(depth.Pick(25, 1000)) {
		r := rand.New(rand.NewPCG(seed, 0))
		var all names
		const minutes = 40
		seq, shipped := uint64(1), uint64(1)
		for m := range minutes {
			seq += r.Uint64N(3)
			if r.IntN(6) == 0 {
				all.full(seq, minute(m))
			} else if all.changes(shipped, seq, minute(m)); r.IntN(5) > 0 {
				shipped = seq
			}
		}
		s := all.Without(func(string) bool { return r.IntN(8) == 0 })
		c, windows := newChains(s), s.Windows()
		var moments []Moment
		for m := -1; m <= minutes; m++ {
			moments = append(moments, Moment{Time: minute(m)}, Moment{Time: minute(m).Add(time.Second)}, Moment{Revision: int64(m + 2)})
		}
		for _, at := range moments {
			inside := slices.ContainsFunc(windows, func(w Window) bool { return at.compare(w.First) >= 0 && at.compare(w.Last) <= 0 })
			p := c.plan(at)
			if (p != nil) != inside {
				t.Fatalf("seed %d: %+v has the plan %+v, but the windows are %+v", seed, at, p, windows)
			}
			if p == nil {
				continue
			}
			for _, f := range s.Fulls {
				if compareFiles(f, *p.full) > 0 && at.compare(f.Point()) >= 0 {
					t.Fatalf("seed %d: %+v begins with %s, not with %s", seed, at, p.full.Name, f.Name)
				}
			}
			position := p.full.To
			for _, j := range p.changes {
				if j.at != position || j.at.Seq < j.file.From.Seq || j.at.Seq >= j.file.To.Seq {
					t.Fatalf("seed %d: %+v: %s does not continue %v", seed, at, j.file.Name, position)
				}
				position = j.file.To
			}
		}
	}
}

func TestFilesOfAWrongClockDontChangeOtherMoments(t *testing.T) {
	for _, wrong := range []time.Time{minute(-1e6), minute(1e6)} {
		var n names
		n.full(1, minute(0))
		n.changes(1, 2, minute(1))
		n.changes(2, 3, minute(2))
		n.changes(3, 4, wrong)
		n.full(4, wrong)
		n.changes(4, 5, minute(4))
		n.changes(5, 6, minute(5))
		n.full(6, minute(6))
		for at, want := range map[Moment]uint64{{Time: minute(1)}: 2, {Time: minute(5)}: 6, {}: 6} {
			p := newChains(&n.Series).plan(at)
			last := p.full
			if len(p.changes) > 0 {
				last = p.changes[len(p.changes)-1].file
			}
			if last.To.Seq != want {
				t.Errorf("with files of %v, %+v ends with %s; want position %d", wrong, at, last.Name, want)
			}
		}
	}
}

// At full depth, quadratic work would take minutes.
func TestPlanningScalesToManyFiles(t *testing.T) {
	files := depth.Pick(10_000, 200_000)
	for _, nested := range []bool{false, true} { // nested: the journal was never trimmed
		var n names
		n.full(2, minute(0))
		for i := 1; i <= files; i++ {
			from, to := uint64(2*i-1), uint64(2*i+1)
			if nested {
				from = 1
			}
			if n.changes(from, to, minute(i)); i%100 == 0 && i < files/4 {
				n.full(to+1, minute(i).Add(1))
			}
		}
		began := time.Now()
		p, windows := newChains(&n.Series).plan(Moment{Time: minute(files / 2)}), n.Windows()
		if p == nil || len(windows) != 1 || nested && len(p.changes) != 1 {
			t.Fatalf("nested=%t: got %d windows and the plan %+v", nested, len(windows), p)
		}
		t.Logf("nested=%t: %d files took %v", nested, files, time.Since(began))
	}
}

func TestExpiredChangesAreNotAGap(t *testing.T) {
	var n names
	for hour := range uint64(6) {
		n.full(10*hour+1, minute(60*int(hour)))
		n.changes(10*hour+1, 10*hour+11, minute(60*int(hour+1)).Add(-time.Second))
	}
	expired := n.Expired(must(ParseKeep("2h,24h")), n.Fulls[5].Name)
	kept := &Series{Fulls: n.Fulls, Changes: slices.DeleteFunc(n.Changes, func(f File) bool { return slices.Contains(expired, f) })}
	for _, tt := range []struct {
		name    string
		damaged string
		want    []bool
	}{
		{"intact", "", []bool{true, true, false}},
		{"the oldest kept changes are damaged", kept.Changes[0].Name, []bool{true, true, false, false}},
		{"the changes after them are damaged", kept.Changes[1].Name, []bool{true, true, false, false}},
	} {
		var got []bool
		for _, w := range kept.Without(func(name string) bool { return name == tt.damaged }).Windows() {
			got = append(got, w.OnlyFull)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: OnlyFull is %v, want %v", tt.name, got, tt.want)
		}
	}
}
