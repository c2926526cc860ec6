package scenario_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// timekeeper keeps the latest time of its commands. An empty command resets the time.
type timekeeper struct{ counter }

func (k *timekeeper) Apply(command []byte) statemachine.Result {
	var t time.Time
	if t.UnmarshalBinary(command) != nil {
		k.n.Store(0)
	}
	k.n.Store(max(k.n.Load(), t.UnixMilli()))
	return k.ReplicatedTime()
}

func (k *timekeeper) ReplicatedTime() time.Time {
	if k.n.Load() == 0 {
		return time.Time{}
	}
	return time.UnixMilli(k.n.Load())
}

// timedMember is a member whose clock is wrong by a number of years.
type timedMember struct {
	mustertest.Member
	t     *testing.T
	c     *mustertest.Cluster
	years atomic.Int64
}

// startTimed starts a cluster with one founder for each clock.
func startTimed(t *testing.T, years ...int64) (all []*timedMember) {
	c := mustertest.New(t, mustertest.Options{Founders: len(years), Config: func(_ string, cfg *muster.Config) {
		cfg.HeartbeatInterval, cfg.ElectionTimeout = 200*time.Millisecond, time.Second
	}})
	for i, name := range c.Founders() {
		all = append(all, &timedMember{Member: mustertest.Member{Name: name}, t: t, c: c})
		all[i].restart(years[i])
	}
	for _, m := range all {
		m.ready()
	}
	return all
}

func (m *timedMember) restart(years int64) {
	if m.Node != nil {
		m.Close()
	}
	m.years.Store(years)
	cfg := m.c.Config(m.Name)
	private.Options(&cfg).Clock = func() time.Time { return time.Now().AddDate(int(m.years.Load()), 0, 0) }
	node, err := muster.Start(m.t.Context(), cfg, statemachine.InMemory(new(timekeeper)))
	if err != nil {
		m.t.Fatal(err)
	}
	m.Node = node
	m.t.Cleanup(func() { node.Close() })
}

func (m *timedMember) ready() {
	if err := m.Ready(within(m.t, time.Minute)); err != nil {
		m.t.Fatal(err)
	}
}

// submit proposes a command, and checks that its time is wrong by the given number of years.
func (m *timedMember) submit(years int) {
	m.t.Helper()
	got := m.CommandTime(within(m.t, 10*time.Second))
	if want := time.Now().AddDate(years, 0, 0); got.Sub(want).Abs() > 5*time.Second {
		m.t.Fatalf("%s has the time %v, want %v", m.Name, got, want)
	}
	command, _ := got.MarshalBinary()
	m.ready()
	propose(m.t, &m.Member, string(command))
}

func (m *timedMember) wantReason(code string, want bool) {
	m.t.Helper()
	if why(&m.Member, code) != want {
		m.t.Fatalf("%s says %v; want %s: %t", m.Name, m.Why(), code, want)
	}
}

func TestClockThatIsAheadIsNotUsed(t *testing.T) {
	for name, years := range map[string][]int64{
		"two": {5, 0}, "three": {5, 0, 0}, "overflow": {500, 0, 0}, "one behind": {5, -5, 0}, "five": {5, 5, 0, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				all := startTimed(t, years...)
				all[0].submit(0)
				for i, m := range all { // the leader and each follower
					m.years.Store(years[0])
					for j, other := range slices.Delete(slices.Clone(all), i, i+1) {
						other.years.Store(years[j+1])
					}
					m.submit(0)
					m.restart(years[0])
					m.submit(0)
					m.wantReason("clock_not_used", true)
					m.years.Store(0)
					time.Sleep(6 * time.Second)
					m.wantReason("clock_not_used", false)
				}
			})
		})
	}
}

func TestClocksWhileMembersAreDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		all := startTimed(t, 0, 0, 0)
		n1, n2, c := all[0], all[1], all[0].c
		n1.submit(0)
		c.Isolate("n3")
		n2.years.Store(-5)
		time.Sleep(70 * time.Second)
		n1.submit(0)
		n2.submit(-5)

		n2.years.Store(5)
		began := time.Now()
		for range 10 {
			n2.submit(0)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the commands took %v", took)
		}

		c.Isolate("n2")
		time.Sleep(10 * time.Second)
		if got := n2.CommandTime(within(t, time.Minute)); got.Sub(began).Abs() > time.Second {
			t.Errorf("got %v, want the replicated time %v", got, began)
		}
		n2.wantReason("clock_not_used", true)
		n2.years.Store(0)
		c.Heal()
		time.Sleep(10 * time.Second)
		n2.wantReason("clock_not_used", false)
	})
}

// With the time from before the outage, a lease that the command grants would have expired already.
func TestCommandTimeWaitsForAQuorum(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		m := startTimed(t, 0, 0, 0)[0]
		m.submit(0)
		m.c.Isolate(m.Name)
		time.Sleep(2 * time.Minute)
		time.AfterFunc(20*time.Second, m.c.Heal)
		if age := time.Since(m.CommandTime(within(t, time.Minute))); age > time.Second {
			t.Errorf("the time is %v old", age)
		}
	})
}

func TestTimeOfAllClocksIsUsed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		all := startTimed(t, 0, 0, 0)
		all[0].submit(0)
		for _, m := range all {
			m.restart(5) // the cluster was off
		}
		all[0].submit(5)
		for _, m := range all {
			m.years.Store(0) // or all clocks were wrong
			m.ready()
			m.wantReason("time_ahead", true)
		}
		all[0].submit(0)
		propose(t, &all[0].Member, "")
		all[0].wantReason("time_ahead", false)
	})
}

func TestOnlyMemberDelaysAJump(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		m := startTimed(t, 0)[0]
		m.years.Store(3)
		m.submit(0)
		m.restart(1)
		m.submit(0)
		time.Sleep(9 * time.Minute)
		m.submit(0)
		m.wantReason("clock_not_used", true)
		time.Sleep(70 * time.Second)
		m.wantReason("clock_not_used", false)
		m.submit(1)
		m.years.Store(500)
		time.Sleep(11 * time.Minute)
		m.submit(1)
	})
}
