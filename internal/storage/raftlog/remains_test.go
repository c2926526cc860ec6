package raftlog

import (
	"bytes"
	"fmt"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// checkRemains fails if the remains of the log claim anything that the whole log doesn't have. It reports
// whether the log could be rewritten with all its entries after the given index.
func checkRemains(t *testing.T, what string, fs *crashfs.FS, whole model, after uint64) (rewritten bool) {
	r, err := ReadRemains(fs, dir)
	must(t, err)
	defer r.Close()
	if newest, _ := NewestSegment(fs, dir); r.OpenEnd || r.Torn || newest == 0 {
		return false
	}
	r.DropMaybeReplaced()
	if r.Last != whole.last() || !r.StaleHard && (r.Hard.GetTerm() != whole.hard.GetTerm() || r.Hard.GetVote() != whole.hard.GetVote()) {
		t.Fatalf("%s: the log ends at %d with %v", what, r.Last, r.Hard)
	}
	for _, want := range whole.entries {
		i := want.GetIndex()
		got, err := r.Entries(i, i+1)
		must(t, err)
		if term := r.Term(i); term != 0 && term != want.GetTerm() || r.Reach(i-1, Intact) >= i && !bytes.Equal(got[0].Data, want.Data) {
			t.Fatalf("%s: entry %d of term %d is %v", what, i, term, got[0])
		}
	}
	if r.Reach(after, Intact) < r.Last {
		return false
	}
	mark := Mark{Index: after, Term: whole.term(after)}
	must(t, r.Rewrite(r.Segment+1, mark, r.Last, whole.hard))
	l := open(t, Options{FS: fs.Crash(crashfs.None, 1)})
	defer l.Close()
	want := model{}.after(Batch{Reset: &mark, Entries: whole.entries[after-whole.base.Index:], HardState: whole.hard})
	if diff := want.diff(l); diff != "" || l.Doubt() != (Doubt{}) || l.Torn() {
		t.Fatalf("%s: the new log has the doubt %+v, and differs: %s", what, l.Doubt(), diff)
	}
	return true
}

// The log has an entry that a later leader has replaced. No damage may bring it back.
func TestRemainsAreNeverWrong(t *testing.T) {
	depth.NoRace(t)
	fs, l, states := damageable(t)
	must(t, l.Close())
	names, err := segments(fs)
	must(t, err)
	tried, rewritten := 0, 0
	for _, name := range names {
		good, err := fs.ReadFile(dir + "/" + name)
		must(t, err)
		used := len(bytes.TrimRight(good, "\x00"))
		for at := 0; at < used; at += depth.Pick(3, 1) {
			flipped, zeroed := bytes.Clone(good), bytes.Clone(good)
			flipped[at] ^= 1 << (at % 8)
			clear(zeroed[at:min(at+150, len(good))])
			for how, b := range map[string][]byte{"flipped": flipped, "zeroed": zeroed, "cut": good[:at]} {
				img := fs.Kill()
				must(t, img.WriteFile(dir+"/"+name, b))
				if tried++; checkRemains(t, fmt.Sprintf("%s %s at %d", name, how, at), img, states[len(states)-1], 4) {
					rewritten++
				}
			}
		}
	}
	if rewritten < tried/3 {
		t.Errorf("only %d of %d logs could be rewritten", rewritten, tried)
	}
}

// A lost change of the membership must not pass for a lost command.
func TestDamagedConfChangeIsLost(t *testing.T) {
	fs := crashfs.New()
	l := open(t, Options{FS: fs})
	must(t, l.Append([]Batch{{Entries: run(1, 1, 1, 20), HardState: hard(1, 1, 1), Sync: true}}))
	start, change := int(l.w.off)+recordHead, run(2, 1, 1, 20)
	change[0].Type = raftpb.EntryConfChangeV2.Enum()
	must(t, l.Append([]Batch{{Entries: change, Sync: true}}))
	must(t, l.Append([]Batch{{Entries: run(3, 1, 1, 20), Sync: true}}))
	path := l.w.seg.path
	must(t, l.Close())
	for at := start; at < start+entryHead+20; at++ {
		img := fs.Kill()
		b, err := img.ReadFile(path)
		must(t, err)
		b[at] ^= byte(raftpb.EntryConfChangeV2)
		must(t, img.WriteFile(path, b))
		r, err := ReadRemains(img, dir)
		must(t, err)
		if got := r.Reach(0, DataLost); got != 1 {
			t.Errorf("byte %d of the entry: all is known up to index %d", at-start, got)
		}
		r.Close()
	}
}

// One flipped bit turns term 3 into term 2. A snapshot with that term would contradict the logs of other members.
func TestDamagedTermIsUnknown(t *testing.T) {
	fs := crashfs.New()
	l := open(t, Options{FS: fs})
	must(t, l.Append([]Batch{{Entries: run(1, 2, 1, 20), HardState: hard(3, 1, 1), Sync: true}}))
	termAt, path := int(l.w.off)+recordHead+8, l.w.seg.path
	must(t, l.Append([]Batch{{Entries: run(2, 3, 1, 0), Sync: true}}))
	must(t, l.Close())
	b, err := fs.ReadFile(path)
	must(t, err)
	b[termAt] ^= 1
	must(t, fs.WriteFile(path, b))
	r, err := ReadRemains(fs, dir)
	must(t, err)
	defer r.Close()
	if term := r.Term(2); term != 0 {
		t.Errorf("the entry of term 3 has the term %d", term)
	}
}
