package scenario_test

import (
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

const linkDelay = 150 * time.Millisecond // in each direction

// distantNetwork delays the connections between the members whose names begin with w and the others.
type distantNetwork struct {
	muster.Network
	west bool
	c    *lagCluster
}

func (n distantNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	remote, err := n.Network.Dial(ctx, addr)
	if err != nil || strings.HasPrefix(addr, "w") == n.west {
		return remote, err
	}
	own, relay := net.Pipe()
	n.forward(relay, remote)
	n.forward(remote, relay)
	return own, nil
}

func (n distantNetwork) forward(from, to net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1024)
	n.c.relays.Go(func() {
		defer close(packets)
		for buf := make([]byte, 1500); ; {
			size, err := from.Read(buf)
			if err != nil {
				return
			}
			time.Sleep(time.Duration(int64(size) * n.c.nanosPerByte.Load()))
			packets <- packet{slices.Clone(buf[:size]), time.Now().Add(linkDelay)}
		}
	})
	n.c.relays.Go(func() {
		defer to.Close()
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // the other direction notices a closed connection
		}
	})
}

// lagCluster has three voters in the zone east, and the standbys w1 and w2 in the zone west.
type lagCluster struct {
	*mustertest.Cluster
	t            *testing.T
	handlers     map[string]*admin.Handler
	relays       sync.WaitGroup
	nanosPerByte atomic.Int64
	acknowledged []time.Time // for each command
}

func startLagCluster(t *testing.T, change func(*muster.Config)) *lagCluster {
	c := &lagCluster{t: t, handlers: map[string]*admin.Handler{}}
	t.Cleanup(c.relays.Wait)
	muxes := map[string]*muster.RequestMux{}
	c.Cluster = startCluster(t, mustertest.Options{
		Config: func(name string, cfg *muster.Config) {
			if cfg.Zone = "east"; name[0] == 'w' {
				cfg.Zone = "west"
			}
			cfg.HeartbeatInterval, cfg.ElectionTimeout = 100*time.Millisecond, time.Second
			muxes[name] = &muster.RequestMux{}
			cfg.Network, cfg.Answer = distantNetwork{cfg.Network, name[0] == 'w', c}, muxes[name].Answer
			change(cfg)
		},
		Start: func(m *mustertest.Member) func() {
			c.handlers[m.Name] = admin.NewHandler(admin.Config{Node: m.Node, RequestType: 1})
			muxes[m.Name].Handle(1, c.handlers[m.Name].Answer)
			return nil
		},
	})
	if err := c.leader().SetPolicy(t.Context(), map[string]string{"voter-zones": "east"}, ""); err != nil {
		t.Fatal(err)
	}
	c.Join(t.Context(), "w1")
	c.Join(t.Context(), "w2")
	time.Sleep(2 * time.Second)
	return c
}

func (c *lagCluster) leader() (leader *mustertest.Member) {
	c.Until(c.t.Context(), "a member leads", func() bool {
		return slices.ContainsFunc(c.Running(), func(name string) bool {
			leader = c.Member(name)
			return leader.Status().State == "leader"
		})
	})
	return leader
}

// write makes 1,000 writes a second. It checks that the lag of w1, on the leader and on w1, is never below the true one,
// and at most slack above it. It returns the last true lag in seconds.
func (c *lagCluster) write(d, slack time.Duration) (actual float64) {
	c.t.Helper()
	leader, w1 := c.leader(), c.Member("w1")
	for i := range d.Milliseconds() {
		propose(c.t, leader, strings.Repeat("x", 100))
		c.acknowledged = append(c.acknowledged, time.Now())
		time.Sleep(time.Millisecond)
		if i%37 != 0 {
			continue
		}
		actual = time.Since(c.firstMissing()).Seconds()
		for _, at := range []*mustertest.Member{leader, w1} {
			m, _ := at.Status().Member(id(w1))
			if m.Lag.Unknown || m.Lag.Seconds < actual-0.002 || m.Lag.Seconds > actual+slack.Seconds() {
				c.t.Fatalf("%s reports the lag %v, but it is %.3fs", at.Name, m.Lag, actual)
			}
		}
	}
	return actual
}

// firstMissing returns when the first command that w1 lacks was acknowledged.
func (c *lagCluster) firstMissing() time.Time {
	return c.acknowledged[len(c.Member("w1").Journal().Commands())]
}

// wantWest checks the lag of the zone west in the status of the cluster, and returns how long the request took.
func (c *lagCluster) wantWest(at string, unknown bool, least, most float64) time.Duration {
	c.t.Helper()
	began := time.Now()
	zones := c.handlers[at].ClusterStatus(c.t.Context()).Zones
	if !slices.ContainsFunc(zones, func(z cluster.ZoneStatus) bool {
		return z.Zone == "west" && z.Standby && z.Lag.Unknown == unknown && z.Lag.Seconds >= least && z.Lag.Seconds <= most
	}) {
		c.t.Errorf("%s reports %+v, want a lag of %v to %v (unknown: %t)", at, zones, least, most, unknown)
	}
	return time.Since(began)
}

func TestLagMatchesTheTrueLag(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := startLagCluster(t, func(*muster.Config) {})
		last := c.leader().Status().Last
		for _, name := range c.Running() {
			c.wantWest(name, false, 0, 0.2)
		}
		if now := c.leader().Status().Last; now != last {
			t.Errorf("the log of an idle cluster has grown from %d to %d", last, now)
		}

		t.Log("a zone is as current as its best member")
		c.Crash("w2")
		if actual := c.write(2*time.Second, 800*time.Millisecond); actual > 1 {
			t.Errorf("the true lag is %.3fs", actual)
		}
		c.wantWest("n1", false, 0, 1)

		t.Log("the link is too slow")
		c.nanosPerByte.Store(50_000)
		if actual := c.write(3*time.Second, time.Second); actual < 2 {
			t.Errorf("the true lag is only %.3fs", actual)
		}
		c.nanosPerByte.Store(0)
		time.Sleep(5 * time.Second)
		c.wantWest("w1", false, 0, 0.2)
	})
}

func TestLagOfAStandbyThatIsCutOff(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startLagCluster(t, func(cfg *muster.Config) { cfg.SnapshotLogBytes = 4 << 10 })
		c.Partition([]string{"w1", "w2"})
		cut := time.Now()
		time.Sleep(10*time.Second - c.wantWest("n1", false, 2, 2.5)) // the lag includes the wait for a response
		for _, name := range c.Running() {
			if took := c.wantWest(name, false, 9.8, 11); took > 0 {
				t.Errorf("the status at %s took %v", name, took)
			}
		}
		wantBound := func(r muster.Inspection, err error) {
			t.Helper()
			if early := cut.Sub(r.CompleteAsOf); err != nil || early < 0 || early > time.Second {
				t.Errorf("complete as of %v, but cut off at %v: %v", r.CompleteAsOf, cut, err)
			}
		}
		wantBound(private.NodeOf(c.Member("w1").Node).Inspect(t.Context()))
		wantBound(muster.Inspect(c.copyOfRunning("w1")))

		t.Log("neither a restart nor a new leader makes the lag small")
		c.Crash("w2")
		c.Restart("w1", c.leader().Name)
		time.Sleep(5 * time.Second)
		c.wantWest("w1", true, 0, 10)
		c.wantWest("n1", true, 1, 10)
		wantBound(private.NodeOf(c.Member("w1").Node).Inspect(t.Context()))

		t.Log("nor does a snapshot that is under way")
		for range 20 {
			proposeMany(t, c.leader(), "a", 1, 16<<10)
			time.Sleep(200 * time.Millisecond)
		}
		c.nanosPerByte.Store(50_000)
		c.Heal()
		time.Sleep(10 * time.Second)
		for _, at := range []*mustertest.Member{c.leader(), c.Member("w1")} {
			if m, _ := at.Status().Member(id(c.Member("w1"))); m.Lag.Seconds < 14 {
				t.Errorf("%s reports the lag %v", at.Name, m.Lag)
			}
		}
		c.nanosPerByte.Store(0)
		time.Sleep(5 * time.Second)
		c.wantWest("n1", false, 0, 0.2)
		if !c.Member("w1").Saw("snapshot_installed") {
			t.Error("w1 needed no snapshot")
		}

		t.Log("the saved time says nothing about a later generation")
		if r, err := muster.ForceNew(c.Dir("w2"), muster.ForceNewOptions{}); err != nil || !r.CompleteAsOf.IsZero() {
			t.Errorf("complete as of %v: %v", r.CompleteAsOf, err)
		}
	})
}

// copyOfRunning returns a data directory like the one that a power failure would leave.
func (c *lagCluster) copyOfRunning(name string) string {
	dir := c.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(c.Dir(name))); err != nil {
		c.t.Fatal(err)
	}
	return dir
}
