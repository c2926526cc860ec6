package mustertest

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// Options configures a cluster. The zero value means three members, each with a
// [Journal] as its state machine.
type Options struct {
	// Founders is the number of members that found the cluster. They are named
	// n1, n2 and so on. The default is 3.
	Founders int

	// Machine returns the state machine for one start of a member. The default
	// is a new [Journal].
	Machine func(name string) statemachine.Machine

	// Config, if set, may change the configuration of a member at each of its
	// starts. These fields are already set: Name, DataDir, PeerListen, Network,
	// Logger, the fields that say how to found or join, a heartbeat of 50 ms
	// and an election timeout of 500 ms.
	Config func(name string, c *muster.Config)

	// Start, if set, starts the program's service on a member. It is called
	// after each start of a node. It must not wait for the cluster, because the
	// other members may not run yet.
	//
	// The function that Start returns may be nil. It is called once, when the
	// test has stopped or crashed the member, or when the test ends. The node is
	// closed by then, so calls of its methods have ended or are about to.
	Start func(m *Member) (stop func())

	// State, if set, describes the state of a machine for [Cluster.Agree]. The
	// descriptions of two machines must be equal if and only if their states
	// are. The node applies no command until State returns.
	State func(m statemachine.Machine) (string, error)
}

// Cluster is a set of members on a network in memory.
type Cluster struct {
	t   testing.TB
	opt Options
	net *transport.Memory
	dir string

	mu      sync.Mutex
	members map[string]*Member // the last start of each member
	running map[string]bool
}

// New returns a cluster with no running members. It is cleaned up when the test
// ends.
func New(t testing.TB, opt Options) *Cluster {
	t.Helper()
	if opt.Founders == 0 {
		opt.Founders = 3
	}
	if opt.Machine == nil {
		opt.Machine = func(string) statemachine.Machine { return new(Journal) }
	}
	c := &Cluster{
		t: t, opt: opt, net: transport.NewMemory(), dir: t.TempDir(),
		members: map[string]*Member{}, running: map[string]bool{},
	}
	t.Cleanup(c.cleanup)
	return c
}

// cleanup closes all running members. It reports an error if the commands in two members' [Journal] machines differ.
func (c *Cluster) cleanup() {
	wait.Each(c.Running(), func(_ int, name string) {
		if err := c.Member(name).Close(); err != nil {
			c.t.Errorf("close %s: %v", name, err)
		}
	})
	for _, name := range c.Running() {
		c.Member(name).stopService()
	}
	if err := c.compareJournals(); err != nil {
		c.t.Error(err)
	}
}

// Founders returns the names of the founders.
func (c *Cluster) Founders() []string {
	names := make([]string, c.opt.Founders)
	for i := range names {
		names[i] = fmt.Sprintf("n%d", i+1)
	}
	return names
}

// Addr returns the peer address of a member. The host is the member's name.
func Addr(name string) string { return net.JoinHostPort(name, "2380") }

// Dir returns the data directory of a member.
func (c *Cluster) Dir(name string) string { return filepath.Join(c.dir, name) }

// Config returns the configuration with which a member is started. Founders get
// the addresses of all founders as seeds, or Single if there is only one. All
// other members join through the founders.
func (c *Cluster) Config(name string) muster.Config {
	cfg := muster.Config{
		Name: name, DataDir: c.Dir(name), PeerListen: Addr(name),
		HeartbeatInterval: 50 * time.Millisecond, ElectionTimeout: 500 * time.Millisecond,
		Network: c.net.Node(name),
		Logger:  slog.New(slog.NewTextHandler(c.t.Output(), nil)),
	}
	founders := c.Founders()
	founder := slices.Contains(founders, name)
	if founder && len(founders) == 1 {
		cfg.Single = true
	} else {
		cfg.JoinOnly = !founder
		for _, f := range founders {
			cfg.Seeds = append(cfg.Seeds, Addr(f))
		}
	}
	if c.opt.Config != nil {
		c.opt.Config(name, &cfg)
	}
	return cfg
}

// Start starts the named members. Without names, it starts every founder that is not
// running. It doesn't wait until the cluster is ready; see [Cluster.Ready].
func (c *Cluster) Start(names ...string) {
	c.t.Helper()
	if len(names) == 0 {
		names = slices.DeleteFunc(c.Founders(), c.runs)
	}
	for _, name := range names {
		if _, err := c.TryStart(name); err != nil {
			c.t.Fatalf("start %s: %v", name, err)
		}
	}
}

// TryStart starts one member, and returns an error instead of ending the test.
func (c *Cluster) TryStart(name string) (*Member, error) {
	c.t.Helper()
	if c.runs(name) {
		c.t.Fatalf("start %s: it is already running", name)
	}
	cfg := c.Config(name)
	m := &Member{Name: name, Machine: c.opt.Machine(name), dir: cfg.DataDir}
	if d, ok := m.Machine.(muster.PolicyDefaulter); ok { // the node gets a wrapper without this method
		cfg.Policy = cfg.Policy.Or(d.DefaultPolicy())
	}
	cfg.OnEvent = m.listen(cfg.OnEvent)
	c.net.Up(name)
	node, err := muster.Start(context.Background(), cfg, c.guardMachine(m, cfg))
	if err != nil {
		return nil, err
	}
	if err := checkMachine(c.t, m.Machine); err != nil {
		c.t.Errorf("the snapshots of %s can't be verified: %v", name, err)
	}
	m.Node = node
	c.mu.Lock()
	c.members[name], c.running[name] = m, true
	c.mu.Unlock()
	if c.opt.Start != nil {
		m.stop = c.opt.Start(m)
	}
	return m, nil
}

// Join starts a member that joins through the founders, and waits until it is
// ready.
func (c *Cluster) Join(ctx context.Context, name string) *Member {
	c.t.Helper()
	c.Start(name)
	c.Ready(ctx, name)
	return c.Member(name)
}

// Stop stops the given members, or all running ones, one after another. Each
// transfers its leadership first.
func (c *Cluster) Stop(ctx context.Context, names ...string) {
	c.t.Helper()
	c.end(names, func(m *Member) error { return m.Node.Stop(ctx) })
}

// Crash stops the given members, or all running ones. They are first
// disconnected from the network, so that no other member receives anything from
// them during the shutdown.
func (c *Cluster) Crash(names ...string) {
	c.t.Helper()
	for _, name := range c.orRunning(names) {
		c.net.Down(name)
	}
	c.end(names, func(m *Member) error { return m.Close() })
}

// Restart crashes the given members, or all running ones, and then starts them
// again.
func (c *Cluster) Restart(names ...string) {
	c.t.Helper()
	names = c.orRunning(names)
	if up := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !c.runs(n) }); len(up) > 0 {
		c.Crash(up...)
	}
	c.Start(names...)
}

// Wipe crashes the member if it runs and deletes its data directory. The next
// start creates a new node at the same address.
func (c *Cluster) Wipe(name string) {
	c.t.Helper()
	if c.runs(name) {
		c.Crash(name)
	}
	if err := os.RemoveAll(c.Dir(name)); err != nil {
		c.t.Fatalf("wipe %s: %v", name, err)
	}
}

// CopyDir copies the data directory of a member, which may be running, and
// returns the path of the copy.
func (c *Cluster) CopyDir(name string) (dir string) {
	c.t.Helper()
	dir, err := os.MkdirTemp(c.dir, "copy-of-"+name+"-")
	if err == nil {
		err = copyConsistent(c.Dir(name), dir)
	}
	if err != nil {
		c.t.Fatalf("copy the directory of %s: %v", name, err)
	}
	return dir
}

// ReplaceDir crashes the named member if it is running, and replaces its data directory by a
// copy of dir, which [Cluster.CopyDir] returned. To clone a member at
// another address, pass that member's copy, and make Options.Config set Name to the
// original's name.
func (c *Cluster) ReplaceDir(name, dir string) {
	c.t.Helper()
	c.Wipe(name)
	if err := copyConsistent(dir, c.Dir(name)); err != nil {
		c.t.Fatalf("replace the directory of %s: %v", name, err)
	}
}

func (c *Cluster) end(names []string, how func(*Member) error) {
	c.t.Helper()
	for _, name := range c.orRunning(names) {
		c.mu.Lock()
		m, ran := c.members[name], c.running[name]
		delete(c.running, name)
		c.mu.Unlock()
		if !ran {
			c.t.Fatalf("stop %s: it is not running", name)
		}
		if err := how(m); err != nil {
			c.t.Errorf("stop %s: %v", name, err)
		}
		m.stopService()
	}
}

// orRunning returns names, or the running members if names is empty.
func (c *Cluster) orRunning(names []string) []string {
	if len(names) == 0 {
		return c.Running()
	}
	return names
}

func (c *Cluster) runs(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running[name]
}

// Running returns the names of the members that were started and not stopped,
// sorted. It includes members that stopped because of an error.
func (c *Cluster) Running() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.running))
}

// Member returns the [Member] that was last started under this name, even if it has
// stopped.
func (c *Cluster) Member(name string) *Member {
	c.t.Helper()
	c.mu.Lock()
	m := c.members[name]
	c.mu.Unlock()
	if m == nil {
		c.t.Fatalf("%s has not been started", name)
	}
	return m
}
