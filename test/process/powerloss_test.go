package process

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// quick are flags with which elections don't take long.
var quick = []string{"--heartbeat-interval", "30ms", "--election-timeout", "300ms"}

// All five members are killed in the midst of a change, again and again: two
// voters are demoted or promoted at once, one is removed, one joins. The
// configuration is always one that the cluster had decided on, the same
// everywhere, and no acknowledged write is lost.
func TestPowerLossDuringConfChange(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	for len(ms) < 5 {
		ms = append(ms, newMember(t, fmt.Sprint("n", len(ms)+1), "--join-only", "--seeds", ms[0].Flags[1]))
	}
	for _, m := range ms {
		m.Flags = append(slices.Clone(m.Flags), quick...)
		m.start()
	}
	id := ready(t, ms...)
	l := newLoad(t, 2, ms[0])
	for _, m := range ms[1:] {
		l.add(m)
	}
	five := []string{"policy", "set", "target-voters=5"}
	changes := [][]string{{"policy", "set", "target-voters=3"}, five, {"remove", "n5", "--below-floor"}, nil}
	end := time.Now().Add(depth.Pick(0, 20*time.Second))
	for round := 0; time.Now().Before(end) || round < len(changes); round++ {
		stopCommand := change(t, ms[round%3], changes[round%len(changes)])
		time.Sleep(time.Duration(rand.IntN(60)) * time.Millisecond) // any moment of it
		killAll(ms, round%2 == 0)
		stopCommand() // or it could make its change in a later round
		restart(t, ms)
		put(t, dial(t, ms[0]), "round", fmt.Sprint(round)) // commits a change that is still in the log
		agree(t, ms)
		if got := ready(t, ms...); got != id {
			t.Fatalf("round %d: it is cluster %s, and was %s", round, got, id)
		}
	}
	eventually(t, "the policy asks for five voters", func() bool {
		_, code := muster(t, append(five, "--endpoint", ms[0].Client)...)
		return code == 0
	})
	voters(t, ms[0], 5)
	l.end()
	for _, m := range ms {
		same(t, ms[0], m)
	}
	l.check(dial(t, ms...))
}

// change starts a muster command against m, and returns a function that kills it.
func change(t *testing.T, m *member, words []string) (stop func()) {
	t.Helper()
	if words == nil {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	cmd := exec.CommandContext(ctx, testproc.Muster(t), append(words, "--endpoint", m.Client)...)
	if err := cmd.Start(); err != nil {
		cancel()
		t.Fatal(err)
	}
	return func() {
		cancel()
		_ = cmd.Wait() // it may fail, because the member was killed
	}
}

// killAll kills the members in random order, with short random pauses unless atOnce is
// true.
func killAll(ms []*member, atOnce bool) {
	for _, i := range rand.Perm(len(ms)) {
		ms[i].Signal(syscall.SIGKILL)
		if !atOnce {
			time.Sleep(time.Duration(rand.IntN(30)) * time.Millisecond) // any moment of it
		}
	}
	for _, m := range ms {
		<-m.Done()
	}
}

// restart starts all members. If the last member turns out to have been removed, it is
// wiped and joins again.
func restart(t *testing.T, ms []*member) {
	t.Helper()
	for _, m := range ms {
		m.start()
	}
	last := ms[len(ms)-1]
	eventually(t, "the last is a member, or hears that it was removed", func() bool {
		revive(last)
		s, err := last.status()
		return err == nil && s.Stage == "member" && s.Leader != 0
	})
}

// revive wipes and restarts m if m has exited because it was removed from the cluster.
func revive(m *member) {
	m.t.Helper()
	if m.Running() {
		return
	}
	if m.ExitCode() != exitRemoved {
		m.t.Fatalf("%s ended with %d", m.Name, m.ExitCode())
	}
	m.wipe()
	m.start()
}

// agree waits until all show the same members in the same roles. If the last member exits
// because it was removed, agree wipes and restarts it.
func agree(t *testing.T, ms []*member) {
	t.Helper()
	eventually(t, "all show the same members", func() bool {
		revive(ms[len(ms)-1])
		var first string
		for _, m := range ms {
			s, err := m.status()
			if err != nil || s.Joint || s.Applied != s.Committed {
				return false
			}
			var lines []string
			votes := 0
			for _, x := range s.Members {
				lines = append(lines, fmt.Sprint(x.ID, x.Name, x.Role))
				if x.Role == cluster.Voter {
					votes++
				}
			}
			switch shown := fmt.Sprint(lines); {
			case first == "":
				first = shown
			case shown != first:
				return false
			}
			// Only the removal of n5 may leave an even number.
			n5Votes := slices.ContainsFunc(s.Members, func(x cluster.MemberStatus) bool { return x.Name == "n5" && x.Role == cluster.Voter })
			if votes < 3 || votes == 4 && n5Votes {
				t.Fatalf("%s shows the wrong number of voters: %v", m.Name, lines)
			}
		}
		return true
	})
}
