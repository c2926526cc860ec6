package testproc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

// Cluster is a set of members. Their ports stay reserved until Close, so they can restart at the same addresses.
type Cluster struct {
	Members []*Member
	Ports   loopback.Ports // callers may reserve further ports here
}

// NewCluster returns a cluster that the named members found together, without starting them. Their data directories
// and logs are in dir. The caller must call Close. Tests use [Founders].
func NewCluster(dir string, config Config, names ...string) (*Cluster, error) {
	c := new(Cluster)
	addrs, err := c.Ports.ReserveAny(2 * len(names))
	if err != nil {
		c.Close()
		return nil, err
	}
	for i, name := range names {
		c.Members = append(c.Members, MemberAt(dir, name, addrs[2*i], addrs[2*i+1], config))
	}
	for _, m := range c.Members {
		m.Founders = slices.Clone(c.Members)
	}
	return c, nil
}

// Start starts all members. It doesn't wait until they are ready.
func (c *Cluster) Start() error {
	for _, m := range c.Members {
		if err := m.Start(); err != nil {
			return fmt.Errorf("start %s: %w", m.Name, err)
		}
	}
	return nil
}

// WaitReady calls [Member.WaitReady] for each member.
func (c *Cluster) WaitReady() error {
	for _, m := range c.Members {
		if err := m.WaitReady(); err != nil {
			return fmt.Errorf("wait for %s: %w", m.Name, err)
		}
	}
	return nil
}

// Await calls ready until it returns nil. It returns an error if ctx ends first, or if a member doesn't run.
func (c *Cluster) Await(ctx context.Context, ready func() error) error {
	return Await(ctx, ready, c.Processes()...)
}

// Processes returns the processes of all members, whether they run or not.
func (c *Cluster) Processes() (all []*Process) {
	for _, m := range c.Members {
		all = append(all, &m.Process)
	}
	return all
}

// Endpoints returns the client addresses of the members, in the order of c.Members.
func (c *Cluster) Endpoints() (addrs []string) {
	for _, m := range c.Members {
		addrs = append(addrs, m.Client)
	}
	return addrs
}

// Close kills all members, waits until they have ended, and releases the ports.
func (c *Cluster) Close() {
	for _, m := range c.Members {
		m.Kill()
	}
	c.Ports.Release()
}

// Founders returns a cluster of n members, named n1, n2 and so on, without starting them. It calls
// [Member.KillAtEnd] for each, and closes the cluster when the test ends.
func Founders(t testing.TB, n int, config Config) *Cluster {
	t.Helper()
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint("n", i+1)
	}
	c, err := NewCluster(t.TempDir(), config, names...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	for _, m := range c.Members {
		m.KillAtEnd(t)
	}
	return c
}

// NewMember is like [MemberAt], but reserves two ports until the test ends, and calls [Member.KillAtEnd].
func NewMember(t testing.TB, dir, name string, config Config) *Member {
	t.Helper()
	addrs := loopback.Addrs(t, 2)
	m := MemberAt(dir, name, addrs[0], addrs[1], config)
	m.KillAtEnd(t)
	return m
}

// KillAtEnd kills the member when the test ends. It fails the test if muster has reported a data race, and shows the
// member's log if the test has failed.
//
// Cleanups run in reverse order. Call KillAtEnd again after setting up something that must outlast the process, such
// as a mounted disk.
func (m *Member) KillAtEnd(t testing.TB) {
	t.Cleanup(func() {
		m.Kill()
		if m.logShown || m.Done() == nil {
			return
		}
		if log := m.Output(); m.Kind != KindEtcd && strings.Contains(log, "WARNING: DATA RACE") {
			t.Errorf("%s had a data race:\n%s", m.Name, log)
		} else if t.Failed() {
			t.Logf("--- %s\n%s", m.Name, m.LastLines(shownLines))
		}
		m.logShown = t.Failed()
	})
}

// shownLines is how many lines of each member's log a failed test shows.
const shownLines = 200
