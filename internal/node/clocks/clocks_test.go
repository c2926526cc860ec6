package clocks_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/clocks"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/testkit/fakenode"
)

const year = 365 * 24 * time.Hour

// machine is a state machine whose time stands still.
type machine time.Time

func (m machine) ReplicatedTime() time.Time { return time.Time(m) }

// start starts a Monitor in a cluster whose last command is an hour old. ahead says how far the clock of each
// running member is ahead, beginning with the Monitor's own.
func start(t *testing.T, members int, ahead ...time.Duration) *clocks.Monitor {
	n := fakenode.New(t, members)
	for i, d := range ahead[1:] {
		n.StartPeer(cluster.NodeID(i+2), wire.Hello{}, d)
	}
	m := &clocks.Monitor{
		Live:      n.Live,
		Cluster:   n,
		Transport: n,
		Clock:     func() time.Time { return time.Now().Add(ahead[0]) },
		Machine:   machine(time.Now().Add(-time.Hour)),
		Go:        n.Live.Go,
	}
	m.Start()
	return m
}

func TestCommandTimeIsNotAheadOfTheMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, tt := range map[string]struct {
			ahead []time.Duration
			want  time.Duration
		}{
			"own clock is within the tolerance":  {[]time.Duration{time.Second, 0, 0}, time.Second},
			"own clock is ahead":                 {[]time.Duration{year, 0, 0}, 0},
			"another clock is ahead":             {[]time.Duration{0, year, 0}, 0},
			"the earlier clock wins a tie":       {[]time.Duration{year, 0}, 0},
			"a clock behind the log loses a tie": {[]time.Duration{0, -year}, 0},
			"no quorum":                          {[]time.Duration{year}, -time.Hour},
		} {
			m := start(t, 3, tt.ahead...)
			if got := time.Until(m.CommandTime(t.Context())); got != tt.want {
				t.Errorf("%s: the time is ahead by %v, want %v", name, got, tt.want)
			}
			if used := tt.want == tt.ahead[0]; used != (m.Why() == nil) {
				t.Errorf("%s: reasons %v", name, m.Why())
			}
		}
	})
}

func TestOnlyMemberDelaysALargeJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := start(t, 1, year)
		if got := time.Until(m.CommandTime(t.Context())); got != -time.Hour {
			t.Errorf("the time is ahead by %v, want the replicated time", got)
		}
		time.Sleep(11 * time.Minute)
		if why := m.Why(); why != nil {
			t.Errorf("reasons after the delay: %v", why)
		}
		if got := time.Until(m.CommandTime(t.Context())); got != year {
			t.Errorf("after the delay, the time is ahead by %v, want a year", got)
		}
	})
}

func TestOnlyLargeAndRecentSkewIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := start(t, 4, 0, time.Hour, -time.Second, 400*time.Millisecond)
		time.Sleep(time.Minute)
		for id, want := range map[cluster.NodeID]time.Duration{2: time.Hour, 3: -time.Second, 4: 0} {
			if got := m.Ahead(id); (got - want).Abs() > time.Millisecond {
				t.Errorf("member %d is ahead by %v, want %v", id, got, want)
			}
		}
		m.Live.Stop(live.ErrClosed)
		time.Sleep(time.Hour)
		if got := m.Ahead(2); got != 0 {
			t.Errorf("an old comparison is still reported: %v", got)
		}
	})
}

func TestClusterTimeIsConfirmedOnlyByAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, tt := range map[string]struct {
			ahead         []time.Duration
			want, dissent time.Duration
			confirmed     bool
		}{
			"own clock is behind":    {[]time.Duration{-5 * time.Second, 0, 0}, 0, 0, true},
			"own clock is ahead":     {[]time.Duration{year, 0, 0}, 0, 0, true},
			"another clock is wrong": {[]time.Duration{0, -year, 0}, 0, 0, true},
			"one member is down":     {[]time.Duration{0, 0}, 0, 0, true},
			"two clocks disagree":    {[]time.Duration{time.Hour, 0}, time.Hour, -time.Hour, false},
			"no member responds":     {[]time.Duration{time.Hour}, time.Hour, 0, false},
		} {
			got := start(t, 3, tt.ahead...).ClusterTime(t.Context())
			if time.Until(got.Now) != tt.want || got.Dissent != tt.dissent || got.Confirmed != tt.confirmed {
				t.Errorf("%s: got %+v", name, got)
			}
		}
	})
}
