package scenario_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// board is a discovery provider that returns the addresses set by the test.
type board struct {
	mu    sync.Mutex
	addrs []string
	err   error
}

func (b *board) set(err error, names ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addrs, b.err = nil, err
	for _, n := range names {
		b.addrs = append(b.addrs, mustertest.Addr(n))
	}
}

// Find reports the addresses once a second.
func (b *board) Find(ctx context.Context, _ string, report func([]string, error)) {
	for ctx.Err() == nil {
		b.mu.Lock()
		addrs, err := b.addrs, b.err
		b.mu.Unlock()
		report(addrs, err)
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

func (b *board) String() string { return "a board" }

// TestFoundByDiscovery checks that nodes without seeds found a cluster from the
// results of discovery, even if these are incomplete and contain the node itself,
// but not while they contain a silent address. A late node joins in any case.
func TestFoundByDiscovery(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		b := &board{}
		c := mustertest.New(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			c.Seeds, c.Discovery = nil, []discovery.Provider{b}
			if !c.JoinOnly {
				c.Expect = 3
			}
		}})
		c.Start("n1", "n2", "n3")
		time.Sleep(time.Minute)
		for _, name := range c.Running() {
			checkNoCluster(t, c.Member(name))
			if !why(c.Member(name), "discovery_found_nothing", "a board") {
				t.Errorf("%s doesn't say that nothing was found:\n%s", name, c.Describe())
			}
		}
		b.set(errors.New("the paper is wet"))
		time.Sleep(time.Minute)
		if !why(c.Member("n1"), "discovery_failed", "a board", "the paper is wet") {
			t.Errorf("n1 doesn't say what failed:\n%s", c.Describe())
		}
		b.set(nil, "n1", "nobody") // n1 sees itself and a dead address, the others see only n1
		time.Sleep(time.Minute)
		b.set(errors.New("the paper is wet")) // which doesn't show that the address is gone
		time.Sleep(time.Minute)
		for _, name := range c.Running() {
			checkNoCluster(t, c.Member(name))
			if !why(c.Member(name), "seed_unreachable", "nobody", "may be in a cluster") {
				t.Errorf("%s doesn't name the silent address:\n%s", name, c.Describe())
			}
		}
		b.set(nil, "n1")
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
		b.set(nil, "nobody", "n9", "n2")
		c.Start("n9")
		c.Ready(within(t, time.Minute), "n9")
		checkOneCluster(t, c)
		if !saw(c.Member("n9"), "joined") {
			t.Error("n9 was to join")
		}
		for _, name := range c.Running() {
			if why(c.Member(name), "discovery_found_nothing") || why(c.Member(name), "discovery_failed") {
				t.Errorf("%s is in a cluster but still gives reasons about discovery:\n%s", name, c.Describe())
			}
		}
	})
}

// TestMovedMembersFindEachOtherByDiscovery checks that members find each other
// when all have moved to new addresses and discovery returns one of them.
func TestMovedMembersFindEachOtherByDiscovery(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		b := &board{}
		moved := false
		c := mustertest.New(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			if moved {
				c.Seeds, c.Expect, c.Discovery = nil, 3, []discovery.Provider{b}
				c.PeerListen = name + ":7000"
			}
		}})
		c.Start()
		c.Ready(t.Context())
		id := c.Member("n1").Status().ClusterID
		c.Crash()
		moved = true
		b.mu.Lock()
		b.addrs = []string{"n2:7000"}
		b.mu.Unlock()
		c.Start()
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
		if got := c.Member("n1").Status().ClusterID; got != id {
			t.Errorf("cluster %s, was %s", got, id)
		}
	})
}
