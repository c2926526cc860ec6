package transport

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// linkEvents collects the calls of Config.OnLink.
type linkEvents struct {
	mu     sync.Mutex
	events []wire.LinkEvent
}

func (l *linkEvents) add(_ cluster.NodeID, e wire.LinkEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = append(l.events, e)
}

// take returns the sorted events since the last call, once all goroutines wait.
func (l *linkEvents) take() []wire.LinkEvent {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	events := l.events
	l.events = nil
	slices.Sort(events)
	return events
}

func (l *linkEvents) want(t *testing.T, when string, want ...wire.LinkEvent) {
	t.Helper()
	if got := l.take(); !slices.Equal(got, want) {
		t.Errorf("%s: events %v, want %v", when, got, want)
	}
}

// watchedPair connects node 1 on host a with node 2 on host b. It returns the events of
// node 1 and the transport of node 2.
func watchedPair(t *testing.T, a, b Network) (*linkEvents, *Transport) {
	events := &linkEvents{}
	ta := start(t, a, "a:1", &node{id: 1}, func(c *Config) { c.OnLink = events.add })
	tb := start(t, b, "b:1", &node{id: 2}, nil)
	ta.SetPeers(map[cluster.NodeID]string{2: "b:1"})
	tb.SetPeers(map[cluster.NodeID]string{1: "a:1"})
	time.Sleep(time.Second)
	events.want(t, "at the start", wire.PeerConnected, wire.DialAnswered)
	return events, tb
}

func TestCrashOfAPeerIsReportedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		events, tb := watchedPair(t, m.Node("a"), m.Node("b"))
		tb.Close()
		events.want(t, "after the crash", wire.PeerHungUp, wire.DialRefused)
		time.Sleep(2 * time.Second)
		if n := len(events.take()); n != 100 {
			t.Errorf("%d attempts in RedialTime, want one for each RedialInterval", n)
		}
		time.Sleep(time.Minute)
		if n, least := len(events.take()), int(time.Minute/absentPause); n < least || n > least*3/2 {
			t.Errorf("%d attempts in the next minute", n)
		}
	})
}

func TestSilenceIsNoRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		events, _ := watchedPair(t, m.Node("a"), m.Node("b"))
		m.Partition([]string{"b"})
		time.Sleep(time.Minute)
		events.want(t, "in a partition", wire.PeerTimedOut)
	})
}

func TestResetIsRepairedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		events, _ := watchedPair(t, m.Node("a"), m.Node("b"))
		m.Cut("a", "b")
		events.want(t, "after a reset", wire.PeerConnected, wire.PeerHungUp, wire.DialAnswered)
	})
}

// A proxy whose target is down accepts a connection and closes it.
func TestHangUpWithoutGreetingIsARefusal(t *testing.T) {
	ca := testcert.New(t, "ca")
	secure := files(ca, ca.Issue("a", -time.Hour, time.Hour))
	l, err := TCP{}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var proxy sync.WaitGroup
	defer proxy.Wait()
	defer l.Close()
	proxy.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	})
	for name, port := range map[string]*certs.Port{"plain": nil, "TLS": &secure} {
		tr := start(t, TCP{}, "127.0.0.1:0", &node{id: 1}, func(c *Config) { c.TLS, c.DialTimeout = port, time.Minute })
		if _, _, err := tr.connect(t.Context(), l.Addr().String(), wire.ForMessages, 2); !nobodyListens(err) {
			t.Errorf("%s: the error %v is not taken for a refusal", name, err)
		}
	}
}
