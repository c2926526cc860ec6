package scenario_test

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/mustertest"
)

// wantSilences waits a while, and checks all that a member has reported about silent members since its start.
func wantSilences(t *testing.T, m *mustertest.Member, want ...string) {
	t.Helper()
	time.Sleep(10 * time.Second)
	var got []string
	for _, e := range m.Events() {
		switch e := e.(type) {
		case event.MemberSilent:
			got = append(got, fmt.Sprint("silent ", e.Name))
		case event.MemberBack:
			if e.For > 0 {
				got = append(got, fmt.Sprint("back ", e.Name))
			}
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%s has reported %q, want %q", m.Name, got, want)
	}
}

func TestLeaderReportsEachSilenceOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startCluster(t, mustertest.Options{})
		leader := c.Leader(ctx)
		x, other := c.Others(leader.Name)[0], c.Member(c.Others(leader.Name)[1])
		c.Join(ctx, "n4")
		c.Cut(leader.Name, x) // a connection that is replaced at once is no silence
		wantSilences(t, leader)

		c.Crash(x)
		wantSilences(t, leader, "silent "+x)
		c.Start(x)
		wantSilences(t, leader, "silent "+x, "back "+x)
		c.Isolate("n4")
		wantSilences(t, leader, "silent "+x, "back "+x, "silent n4")
		c.Heal()
		wantSilences(t, leader, "silent "+x, "back "+x, "silent n4", "back n4")
		wantSilences(t, other)
	})
}

func TestSilenceOutlastsTheLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startCluster(t, mustertest.Options{})
		first := c.Leader(ctx).Name
		c.Crash(first)
		second := c.Leader(ctx)
		wantSilences(t, second, "silent "+first)

		third := c.Member(c.Others(first, second.Name)[0])
		if err := second.Transfer(ctx, id(third)); err != nil {
			t.Fatal(err)
		}
		wantSilences(t, third, "silent "+first)
		c.Start(first)
		wantSilences(t, third, "silent "+first, "back "+first)
		wantSilences(t, second, "silent "+first)
	})
}

func TestFormerLeaderDoesNotContradictTheLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, l := t.Context(), &shunList{silent: map[string]bool{}}
		c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) { cfg.OnEvent = l.onEvent }})
		first := c.Leader(ctx)
		second, x := c.Member(c.Others(first.Name)[0]), c.Others(first.Name)[1]
		c.Crash(x)
		wantSilences(t, first, "silent "+x)
		if err := first.Transfer(ctx, id(second)); err != nil {
			t.Fatal(err)
		}
		wantSilences(t, second, "silent "+x)
		c.Block(x, second.Name)
		c.Block(second.Name, x)
		c.Start(x)
		l.want(t, "a return that only the former leader sees", map[string]bool{first.Name: false, second.Name: false, x: true})
	})
}

// shunList is the state of a program that follows the events of all nodes, as if it replicated them with commands.
type shunList struct {
	mu     sync.Mutex
	silent map[string]bool
}

func (l *shunList) onEvent(e event.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e := e.(type) {
	case event.MemberSilent:
		l.silent[e.Name] = true
	case event.MemberBack:
		l.silent[e.Name] = false
	}
}

// want waits a while, checks that the events have given exactly these states, and forgets them.
func (l *shunList) want(t *testing.T, after string, silent map[string]bool) {
	t.Helper()
	time.Sleep(10 * time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !maps.Equal(l.silent, silent) {
		t.Fatalf("after %s, the events say silent: %v, want %v", after, l.silent, silent)
	}
	clear(l.silent)
}

func TestEachElectionReportsEveryMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, l := t.Context(), &shunList{silent: map[string]bool{}}
		c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) { cfg.OnEvent = l.onEvent }})
		only := func(silent string) map[string]bool {
			return map[string]bool{"n1": silent == "n1", "n2": silent == "n2", "n3": silent == "n3"}
		}
		l.want(t, "the founding", only(""))

		leader := c.Leader(ctx).Name
		x, other := c.Others(leader)[0], c.Others(leader)[1]
		c.Crash(x)
		l.want(t, "a crash", map[string]bool{x: true})
		c.Crash(leader)
		c.Start(leader, x)
		l.want(t, "a restart of the leader with the silent member", only(""))

		c.Crash(x)
		c.Restart(leader, other)
		l.want(t, "a restart without the silent member", only(x))

		first := c.Leader(ctx)
		for _, to := range []*mustertest.Member{c.Member(c.Others(first.Name, x)[0]), first} {
			if err := first.Transfer(ctx, id(to)); err != nil {
				t.Fatal(err)
			}
			l.want(t, "a transfer", only(x))
		}

		c.Start(x)
		l.want(t, "the return", map[string]bool{x: false})
		c.Join(ctx, "n4")
		l.want(t, "a join", map[string]bool{"n4": false})
	})
}

// The former leader never applies the entry that removes the member.
func TestRemovalInASnapshotEndsASilence(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) { cfg.SnapshotLogBytes = 64 << 10 }})
		first, gone := c.Leader(ctx), id(c.Join(ctx, "n4"))
		c.Crash("n4")
		wantSilences(t, first, "silent n4")
		c.Isolate(first.Name)
		time.Sleep(5 * time.Second)
		second := c.Leader(ctx)
		if err := second.Remove(ctx, gone); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			proposeMany(t, second, "x", 40, 16<<10)
			time.Sleep(time.Minute)
		}
		c.Heal()
		c.Until(ctx, "the snapshot is installed", func() bool { return saw(first, "snapshot_installed") })
		if !saw(first, "member_removed") {
			t.Error("the removal of n4 is not reported")
		}
	})
}
