package process

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// longElection is an election timeout that leaves a busy machine much time between an early
// election, which begins after a sixth of it, and an election after silence.
const longElection = 6 * time.Second

// startWithLongElection starts the members, and returns the leader when all follow it.
func startWithLongElection(t *testing.T, ms []*member) *member {
	t.Helper()
	for _, m := range ms {
		m.Flags = append(slices.Clip(m.Flags), "--election-timeout", longElection.String())
		m.start()
	}
	ready(t, ms...)
	for _, m := range ms {
		put(t, dial(t, m), "ready", "")
	}
	return leader(t, ms)
}

// behindCables puts a proxy in front of each founder.
func behindCables(t *testing.T, ms []*member) map[*member]*cable {
	cables := map[*member]*cable{}
	var seeds []string
	for _, m := range ms {
		cables[m] = newCable(t, m.Peer)
		seeds = append(seeds, cables[m].addr)
	}
	for _, m := range ms {
		m.Flags = []string{"--seeds", strings.Join(seeds, ","), "--peer-advertise", cables[m].addr}
	}
	return cables
}

// serveBeforeTimeout checks that each member completes a write and a linearizable read at
// the first attempt, before silence could have caused an election.
func serveBeforeTimeout(t *testing.T, ms []*member) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), longElection*9/10)
	defer cancel()
	var wg sync.WaitGroup
	for _, m := range ms {
		c := dial(t, m)
		wg.Go(func() {
			if _, err := c.Put(ctx, m.Name, "v"); err != nil {
				t.Errorf("put at %s: %v", m.Name, err)
			}
		})
		wg.Go(func() {
			if _, err := c.Get(ctx, "ready"); err != nil {
				t.Errorf("get at %s: %v", m.Name, err)
			}
		})
	}
	wg.Wait()
}

func TestCrashedLeaderIsReplacedEarly(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	t.Run("five voters with TLS", func(t *testing.T) {
		t.Parallel()
		ms, ca := founders(t, 5), testcert.New(t, "ca")
		for _, m := range ms {
			m.certify(ca)
		}
		old := startWithLongElection(t, ms)
		old.Kill()
		serveBeforeTimeout(t, allBut(ms, old))
	})
	t.Run("behind proxies", func(t *testing.T) {
		t.Parallel()
		ms := founders(t, 3)
		behindCables(t, ms)
		old := startWithLongElection(t, ms)
		old.Kill()
		serveBeforeTimeout(t, allBut(ms, old))
	})
	t.Run("restarted at once", func(t *testing.T) {
		t.Parallel()
		ms := founders(t, 3)
		old := startWithLongElection(t, ms)
		old.Kill()
		old.start()
		serveBeforeTimeout(t, allBut(ms, old))
	})
}

func TestFalseEvidenceDeposesNoLeader(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	const outage = longElection / 4 // longer than the wait for an early election
	ms := founders(t, 3)
	cables := behindCables(t, ms)
	lead := startWithLongElection(t, ms)
	before, err := lead.status()
	if err != nil {
		t.Fatal(err)
	}
	stillLeads := func(after string) {
		t.Helper()
		for _, m := range ms {
			get(t, dial(t, m), "ready")
			if s, err := m.status(); err != nil || s.Leader != before.Leader || s.Term != before.Term {
				t.Fatalf("after %s, %s follows %s in term %d, %v; want %s in term %d", after, m.Name, s.Leader, s.Term, err, before.Leader, before.Term)
			}
		}
	}

	cables[lead].stop()
	time.Sleep(outage)
	cables[lead].listen()
	stillLeads("a restart of the leader's proxy")

	for _, c := range cables {
		c.stop()
	}
	time.Sleep(outage)
	for _, m := range append(allBut(ms, lead), lead) {
		cables[m].listen()
	}
	stillLeads("a restart of all proxies")

	one := follower(ms, lead)
	cables[lead].refuse(one.Name)
	cables[one].refuse(lead.Name)
	eventually(t, one.Name+" campaigns", func() bool { s, err := one.status(); return err == nil && s.Leader == 0 })
	time.Sleep(longElection / 10) // several of its turns
	put(t, dial(t, lead), "k", "v")
	cables[lead].refuse("")
	cables[one].refuse("")
	stillLeads("a reset that one follower saw")
}
