package process

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	lib "github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// inspect runs `muster recover inspect` on a stopped member and returns the result.
func (m *member) inspect() lib.Inspection {
	m.t.Helper()
	out, code := muster(m.t, "recover", "inspect", "--data-dir", m.Dir, "--output", "json")
	var r lib.Inspection
	if err := json.Unmarshal([]byte(out), &r); code != 0 || err != nil {
		m.t.Fatalf("inspect %s: code %d, %v\n%s", m.Name, code, err, out)
	}
	return r
}

// Three of five members are lost. The cluster is re-formed around the most up-to-date
// survivor, which keeps all its acknowledged keys. Members that return with their old disks
// are refused and exit, and their data is not merged. After a wipe they can join.
func TestForceNewClusterThenOldNodesReturn(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 5)
	for _, m := range ms {
		m.start()
	}
	id := ready(t, ms...)
	voters(t, ms[0], 5)
	fill(t, dial(t, ms...), "a", 20)
	l := leader(t, ms)
	behind := follower(ms, l)
	behind.Kill()
	running := slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == behind })
	fill(t, dial(t, running...), "b", 20) // beyond what the one that is behind holds
	var best *member
	for _, m := range running {
		if m != l && best == nil {
			best = m
		}
	}
	same(t, l, best)
	for _, m := range running {
		m.Kill()
	}

	if _, code := muster(t, "recover", "force-new", "--data-dir", best.Dir); code != 2 {
		t.Fatalf("without a word that it is meant: code %d", code)
	}
	mine, others := best.inspect(), behind.inspect()
	if mine.Compare(&others) <= 0 || len(mine.Members) != 5 {
		t.Fatalf("the better survivor doesn't compare so: %+v and %+v", mine, others)
	}
	out, code := muster(t, "recover", "force-new", "--data-dir", best.Dir, "--cluster", "muster")
	if code != 0 {
		t.Fatalf("force-new: code %d\n%s", code, out)
	}
	for _, m := range ms {
		if m != best && !strings.Contains(out, m.Name) {
			t.Errorf("it doesn't say that %s is given up:\n%s", m.Name, out)
		}
	}

	best.start()
	if got := ready(t, best); got != id {
		t.Fatalf("it is in cluster %s, was in %s", got, id)
	}
	if out, code := muster(t, "recover", "inspect", "--data-dir", best.Dir); code != exitData || !strings.Contains(out, "in use") {
		t.Errorf("inspect while it runs: code %d\n%s", code, out)
	}
	c := dial(t, best)
	full(t, c, "a", 20)
	full(t, c, "b", 20)
	put(t, c, "new", "generation")
	if s, err := best.status(); err != nil || s.Generation != 1 || len(s.Members) != 1 {
		t.Fatalf("generation %d, members %+v, %v", s.Generation, s.Members, err)
	}

	for _, m := range ms {
		if m == best {
			continue
		}
		m.start()
		if code := m.exit(); code != exitData || !strings.Contains(m.Output(), "re-formed without") || !strings.Contains(m.Output(), "empty") {
			t.Fatalf("%s, of before: exit %d", m.Name, code)
		}
		eventually(t, "the new generation says that it refuses "+m.Name, func() bool {
			return strings.Contains(best.why(), "from before the cluster was re-formed") && strings.Contains(best.why(), m.Name)
		})
	}
	best.Kill() // nobody can tell them now: they must know by themselves
	for _, m := range ms {
		if m != best {
			m.start()
			if code := m.exit(); code != exitData {
				t.Fatalf("%s, started again: exit %d", m.Name, code)
			}
		}
	}
	best.start()
	ready(t, best)

	for _, m := range ms {
		if m != best {
			m.wipe()
			m.Flags = []string{"--join-only", "--seeds", best.Peer}
			m.start()
		}
	}
	if got := ready(t, ms...); got != id {
		t.Fatalf("they are in cluster %s, not %s", got, id)
	}
	voters(t, best, 5)
	c = dial(t, ms...)
	full(t, c, "a", 20)
	full(t, c, "b", 20)
	if got := get(t, c, "new"); got != "generation" {
		t.Fatalf("new is %q", got)
	}
	for _, m := range ms {
		if s, err := m.status(); err != nil || s.Generation != 1 {
			t.Errorf("%s is of generation %d, %v", m.Name, s.Generation, err)
		}
	}
}

// The members excluded by force-new return together and, being a majority of the old
// cluster, elect a leader. They stop when they meet the re-formed cluster, which never
// receives their writes.
func TestOldMajorityMeetsTheReformed(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	best, old := ms[0], ms[1:]
	fill(t, dial(t, ms...), "a", 5)
	full(t, dial(t, best), "a", 5) // a write is acknowledged before every member has it
	for _, m := range ms {
		m.term()
	}
	if out, code := muster(t, "recover", "force-new", "--data-dir", best.Dir, "--yes"); code != 0 {
		t.Fatalf("force-new: code %d\n%s", code, out)
	}
	for _, m := range old {
		m.start()
	}
	ready(t, old...)
	put(t, dial(t, old...), "old", "majority")
	best.start()
	for _, m := range old {
		if code := m.exit(); code != exitData {
			t.Fatalf("%s: exit %d, want %d", m.Name, code, exitData)
		}
	}
	ready(t, best)
	c := dial(t, best)
	full(t, c, "a", 5)
	if got := get(t, c, "old"); got != "" {
		t.Fatalf("a write of the old majority is %q in the new one", got)
	}
	if s, err := best.status(); err != nil || len(s.Members) != 1 {
		t.Fatalf("members %+v, %v", s.Members, err)
	}
}
