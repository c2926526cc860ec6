package scenario_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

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
			got = append(got, fmt.Sprint("back ", e.Name))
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
		wantSilences(t, second, "silent "+first, "back "+first)
	})
}
