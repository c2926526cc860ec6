package process

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// Three machines are replaced by three with other names, and stop by SIGTERM. The new ones then survive a failure, and
// the old ones disappear.
func TestMachinesAreReplacedUnderNewNames(t *testing.T) {
	t.Parallel()
	depth.Slow(t)
	for _, c := range []struct {
		name   string
		batch  int  // machines that are started before as many stop
		voters int  // while the new machines of a batch run beside the old ones
		atOnce bool // the machines of a batch stop within half a second
		policy []string
	}{
		{name: "one by one", batch: 1, voters: 3},
		{name: "three more, stopped in turn", batch: 3, voters: 5},
		{name: "three more, stopped at once", batch: 3, voters: 5, atOnce: true},
		{name: "three standbys, stopped at once", batch: 3, voters: 3, atOnce: true, policy: []string{"target-voters=3"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			old := formed(t)
			old[0].prints("", append([]string{"policy", "set", "remove-after=5s"}, c.policy...)...)
			fill(t, dial(t, old...), "a", 20)
			var fresh []*member
			for batch := range slices.Chunk(old, c.batch) {
				for range batch {
					m := newMember(t, fmt.Sprint("new", len(fresh)+1), "--join-only", "--seeds", old[2].Peer)
					m.start()
					fresh = append(fresh, m)
				}
				ready(t, fresh...)
				voters(t, fresh[0], c.voters)
				for _, m := range batch {
					m.Signal(syscall.SIGTERM)
					if c.atOnce {
						time.Sleep(100 * time.Millisecond)
					} else {
						m.exit()
					}
				}
				for _, m := range batch {
					if code := m.exit(); code != 0 {
						t.Fatalf("%s ended with the code %d", m.Name, code)
					}
				}
			}
			// This needs no timeout of the policy: the votes were passed on before the old machines stopped.
			status, err := leader(t, fresh).status()
			for _, m := range status.Members {
				isOld := slices.ContainsFunc(old, func(o *member) bool { return o.Name == m.Name })
				if err != nil || isOld == (m.Role == cluster.Voter) {
					t.Fatalf("%s is a %s: %v", m.Name, m.Role, err)
				}
			}
			eventually(t, "the old members are removed", func() bool {
				s, _ := fresh[0].status()
				return len(s.Members) == 3
			})
			fresh[0].prints("default: 3,", "policy")
			l := leader(t, fresh)
			l.Kill()
			leader(t, allBut(fresh, l))
			fill(t, dial(t, allBut(fresh, l)...), "b", 5)
		})
	}
}

// With min-copies=2, both members of a cluster of two vote, even if min-copies was set before the second one joined.
func TestTwoMembersKeepTwoCopies(t *testing.T) {
	t.Parallel()
	a := startSingle(t, "a")
	ready(t, a)
	if out, code := muster(t, "policy", "set", "min-copies=2", "target-voters=1", "--endpoint", a.Client, longTimeout); code == 0 {
		t.Fatalf("more copies than voters were accepted: %s", out)
	}
	a.prints("warning: min-copies is 2", "policy", "set", "min-copies=2")
	b := newMember(t, "b", "--join-only", "--seeds", a.Peer)
	b.start()
	ready(t, b)
	voters(t, a, 2)
	fill(t, dial(t, a, b), "a", 5)
}
