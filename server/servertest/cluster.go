package servertest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/server"
	kit "github.com/musterhq/muster/server/internal/testkit/servertest"
)

// An Option changes the configuration of the members or of the clients.
type Option func(*Cluster)

// WithConfig calls change with the configuration of each member, before its first start. Node.Name says which member
// it is. change must keep Listen, Node.DataDir and Node.PeerListen.
//
// The configuration has the server's defaults, except that all members vote, the heartbeat interval is 20 ms with an
// election timeout of one second, and passwords have the lowest bcrypt cost.
func WithConfig(change func(*server.Config)) Option {
	return func(c *Cluster) { c.serverChanges = append(c.serverChanges, change) }
}

// WithClientConfig applies the given function to each client's configuration, for example to enable TLS.
func WithClientConfig(change func(*clientv3.Config)) Option {
	return func(c *Cluster) { c.clientChanges = append(c.clientChanges, change) }
}

// Cluster is a cluster whose members all vote.
type Cluster struct {
	// Members are named n1, n2 and so on.
	Members []*Member
	// Endpoints has the endpoint of each member.
	Endpoints []string
	// Client is connected to all members. It is closed when the test ends.
	Client *clientv3.Client

	t             kit.TB
	hosts         *kit.Cluster
	serverChanges []func(*server.Config)
	clientChanges []func(*clientv3.Config)
}

// New starts a cluster of one member, and returns that member when it takes writes.
func New(t testing.TB, options ...Option) *Member {
	t.Helper()
	return NewCluster(t, 1, options...).Members[0]
}

// NewCluster starts a cluster of n members, and returns when all of them vote.
func NewCluster(t testing.TB, n int, options ...Option) *Cluster {
	t.Helper()
	return newCluster(t, newLog(t), n, options)
}

func newCluster(t kit.TB, log *log, n int, options []Option) *Cluster {
	t.Helper()
	if n < 1 {
		t.Fatalf("servertest: a cluster needs at least one member, not %d", n)
	}
	// Cleanups run in reverse order: the clients are closed, the servers end, the ports are released.
	addrs := loopback.Addrs(t, n)
	c := &Cluster{t: t, hosts: kit.NewReal(t, log)}
	for _, option := range options {
		option(c)
	}
	for i, host := range c.hosts.AddFounders(n) {
		c.configure(&host.Config, addrs[i])
		m := &Member{Name: host.Config.Node.Name, cluster: c, host: host}
		m.start()
		c.Members = append(c.Members, m)
	}
	for _, m := range c.Members {
		m.await("all members vote", func(ctx context.Context, s *server.Server) error {
			m.Endpoint = address.URL(s.ClientAddr())
			return s.WaitForVoters(ctx, n)
		})
		m.Client = c.newClient(m.Endpoint)
		c.Endpoints = append(c.Endpoints, m.Endpoint)
	}
	c.Client = c.newClient(c.Endpoints...)
	return c
}

// configure completes the configuration of a member whose client port is at addr.
func (c *Cluster) configure(cfg *server.Config, addr string) {
	c.t.Helper()
	cfg.Listen, cfg.Node.FoundAtOnce, cfg.Node.Policy.AllVote = addr, true, true
	// Short heartbeats speed up the founding. The usual timeout keeps a busy machine from causing elections.
	cfg.Node.HeartbeatInterval, cfg.Node.ElectionTimeout = 20*time.Millisecond, time.Second
	before := *cfg
	for _, change := range c.serverChanges {
		change(cfg)
	}
	if cfg.Listen != addr || cfg.Node.DataDir != before.Node.DataDir || cfg.Node.PeerListen != before.Node.PeerListen {
		c.t.Fatal("servertest: WithConfig must keep Listen, Node.DataDir and Node.PeerListen; use server.Start to choose them")
	}
}

// Leader waits until a quorum confirms that a member leads, and returns that member. So it never returns a former
// leader that a partition has cut off.
func (c *Cluster) Leader() *Member {
	c.t.Helper()
	var leader *Member
	eventually.NoError(c.t, "the cluster has a leader", func() error {
		i := slices.IndexFunc(c.Members, (*Member).leads)
		if i < 0 {
			return fmt.Errorf("no quorum confirms one; %d of %d members run", len(c.running()), len(c.Members))
		}
		leader = c.Members[i]
		return nil
	})
	return leader
}

// Followers waits for a leader as [Cluster.Leader] does, and returns the other running members.
func (c *Cluster) Followers() []*Member {
	c.t.Helper()
	leader := c.Leader()
	return slices.DeleteFunc(c.running(), func(m *Member) bool { return m == leader })
}

// running returns the members that are not down.
func (c *Cluster) running() []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool { return m.Server() == nil })
}

// Partition cuts the given members off from the others, and replaces an earlier partition. Messages between the two
// groups are lost. Clients still reach all members, so a request of [Cluster.Client] may go to a member without a
// quorum. Use [Member.Client] to choose a side.
func (c *Cluster) Partition(members ...*Member) {
	var names []string
	for _, m := range members {
		names = append(names, m.host.Name)
	}
	c.hosts.Net.Partition(names)
	c.hosts.Logf("partition: cutting off %s", strings.Join(names, ", "))
}

// Heal ends the partition. Use [Cluster.WaitReady] to wait until the members have caught up.
func (c *Cluster) Heal() {
	c.hosts.Net.Heal()
	c.hosts.Logf("partition: healed")
}

// WaitReady waits until each running member has caught up with a leader. It fails the test if no member runs.
func (c *Cluster) WaitReady() {
	c.t.Helper()
	running := c.running()
	if len(running) == 0 {
		c.t.Fatal("servertest: the cluster can't become ready, because all members are down")
	}
	for _, m := range running {
		m.await("the cluster is ready", func(ctx context.Context, s *server.Server) error { return s.Ready(ctx) })
	}
}

// log collects the lines that all members log.
type log struct {
	mu   sync.Mutex
	text strings.Builder
}

// newLog returns a log that is printed at the end of a test that has failed.
func newLog(t testing.TB) *log {
	l := new(log)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("servertest: the log of the members:\n%s", l)
		}
	})
	return l
}

func (l *log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *log) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}
