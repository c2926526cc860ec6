package process

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// split makes members of different sides unable to reach each other, and heal
// undoes it. Everybody else, such as clients, reaches all of them.
func (l *lan) split(sides ...[]int) (heal func()) {
	l.t.Helper()
	each := func(verb string) {
		for i, side := range sides {
			for j, other := range sides {
				for _, a := range side {
					for _, b := range other {
						if i != j {
							run(l.t, "ip", "-n", l.ns(a), "route", verb, "blackhole", l.addr(b)+"/32")
						}
					}
				}
			}
		}
	}
	each("add")
	return func() { each("del") }
}

func (l *lan) ns(n int) string { return fmt.Sprintf("%sn%d", l.id, n) }

// inNoCluster waits three election timeouts and checks that no node in ms is in a cluster.
func inNoCluster(t *testing.T, ms ...*member) {
	t.Helper()
	time.Sleep(3 * time.Second) // three election timeouts in which it must not happen
	for _, m := range ms {
		if s, err := m.status(); err != nil || s.Stage == "member" || !s.ClusterID.IsZero() {
			t.Fatalf("%s: stage %q, cluster %s, %v", m.Name, s.Stage, s.ClusterID, err)
		}
	}
}

// says waits until each member gives a reason with that code.
func says(t *testing.T, code string, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		eventually(t, m.Name+" says "+code, func() bool { return strings.Contains(m.why(), `"`+code+`"`) })
	}
}

// Four nodes that expect three founders are partitioned two and two. Neither side founds a
// cluster. After the partition heals, all four are in one cluster.
func TestOpenRosterSplit2of4(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	l := newLAN(t)
	var seeds []string
	for i := range 4 {
		seeds = append(seeds, l.addr(i+1)+":2380")
	}
	var ms []*member
	for i := range 4 {
		ms = append(ms, l.member("--expect", "3", "--seeds", strings.Join(slices.Concat(seeds[i:], seeds[:i]), ",")))
	}
	heal := l.split([]int{1, 2}, []int{3, 4})
	for _, m := range ms {
		m.start()
	}
	says(t, "too_few_eligible", ms...)
	inNoCluster(t, ms...)
	heal()
	ready(t, ms...)
}

// Six new nodes expect three founders, and each lists all six in a different order. They
// refuse to found a cluster, because two could form, and report why. When one node is
// stopped, the other five form a cluster, which the sixth joins later.
func TestMoreNodesThanExpected(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	var ms []*member
	var seeds []string
	for i := range 6 {
		ms = append(ms, newMember(t, fmt.Sprint("n", i+1)))
		seeds = append(seeds, ms[i].Peer)
	}
	// Three nodes found a cluster when they have seen only each other for ten
	// heartbeat intervals. So the intervals are long, and until all six have
	// started, at most three run at the same time.
	slow := []string{"--heartbeat-interval", "1s", "--election-timeout", "5s"}
	for i, m := range ms {
		m.Flags = append([]string{"--expect", "3", "--seeds", strings.Join(slices.Concat(seeds[i:], seeds[:i]), ",")}, slow...)
		m.start()
		eventually(t, m.Name+" has started", func() bool { _, err := m.status(); return err == nil })
		if i >= 2 {
			m.Signal(syscall.SIGSTOP)
		}
	}
	for _, m := range ms[2:] {
		m.Signal(syscall.SIGCONT)
	}
	says(t, "too_many_eligible", ms...)
	out, code := muster(t, "why", "--endpoint", ms[0].Client)
	if code != 0 || !strings.Contains(out, "6 nodes want to found a cluster of 3") || !strings.Contains(out, "way out: stop nodes until fewer than 6 are left") {
		t.Fatalf("muster why: code %d\n%s", code, out)
	}
	inNoCluster(t, ms...)
	late := ms[3]
	late.Kill()
	id := ready(t, slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == late })...)
	late.start()
	if got := ready(t, late); got != id {
		t.Fatalf("the late one is in cluster %s, not %s", got, id)
	}
}

// A cluster forms even if discovery returns a node's own address or a partial list, as long
// as the lists together connect the nodes. A dead address keeps no node from joining.
func TestDiscoveryReturnsSelfOrPart(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	var ms []*member
	for i := range 5 {
		ms = append(ms, newMember(t, fmt.Sprint("n", i+1)))
	}
	nobody := newMember(t, "nobody").Peer // is never started
	for i, told := range []string{
		ms[0].Peer,
		ms[0].Peer,
		ms[1].Peer,
		ms[3].Peer + "," + ms[2].Peer,
		nobody + "," + ms[4].Peer + "," + ms[1].Peer,
	} {
		ms[i].Flags = []string{"--expect", "3", "--seeds", told}
	}
	for _, m := range ms[:2] {
		m.start()
	}
	says(t, "too_few_eligible", ms[:2]...)
	inNoCluster(t, ms[:2]...)
	for _, m := range ms[2:4] {
		m.start()
	}
	id := ready(t, ms[:4]...)
	ms[4].start()
	if got := ready(t, ms[4]); got != id {
		t.Fatalf("the late one is in cluster %s, not %s", got, id)
	}
}

// Two clusters with the same name meet through a seed list. They don't merge, and both
// report the conflict.
func TestTwoClustersMeet(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	a, b := newMember(t, "a", "--single"), newMember(t, "b", "--single")
	a.start()
	b.start()
	first, second := ready(t, a), ready(t, b)
	b.Kill()
	b.Flags = []string{"--join-only", "--seeds", a.Peer}
	b.start()
	says(t, "conflict_two_clusters", a, b)
	for _, m := range []*member{a, b} {
		out, code := muster(t, "why", "--endpoint", m.Client)
		if code != 0 || !strings.Contains(out, first.String()) || !strings.Contains(out, second.String()) {
			t.Fatalf("%s: code %d\n%s", m.Name, code, out)
		}
		if s, err := m.status(); err != nil || len(s.Members) != 1 {
			t.Fatalf("%s has %d members, %v", m.Name, len(s.Members), err)
		}
	}
}
