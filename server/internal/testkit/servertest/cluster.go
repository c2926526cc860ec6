// Package servertest runs whole servers in virtual time: unchanged servers and real gRPC and HTTP clients
// in a bubble of testing/synctest, on a network and on disks in memory.
//
//	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
//		c.Found(3, nil)
//		c.Leader().PowerOff(crashfs.None)
//		c.WaitReady(c.Running()...)
//	})
//
// A [Host] can be killed, lose power, and get a small or slow disk, a slow store, a slow network or a
// wrong clock. The drill in server/cli/drill combines these faults at random.
//
// Virtual time advances only while all goroutines are blocked, which has three consequences:
//
//   - CPU work takes no time. [Host.SetApplyDelay] stands in for it.
//   - A goroutine that waits for a sync.Mutex does not count as blocked. If the holder sleeps, the clock
//     stops, and [Run] ends the process with the stacks of all goroutines.
//   - A watch of etcd's package clientv3 waits for a global channel, and stops the clock too. Use the
//     generated clients of package etcdserverpb, or remove that channel as the drill's TestMain does.
//
// The public package server/servertest uses the same hosts in real time; see [NewReal].
package servertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
)

// Paths on the disks of all hosts.
const (
	virtualDir = "/virtual"
	DataDir    = virtualDir + "/data"   // the default data directory
	SharedDir  = virtualDir + "/shared" // a directory that all hosts have mounted; see [Cluster.Shared]
)

// TB has the methods of testing.TB that a [Cluster] needs.
type TB interface {
	Helper()
	Cleanup(func())
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// Cluster is a set of hosts on one network. Its methods may be called concurrently.
type Cluster struct {
	// Net connects the hosts with each other, and with the clients, whose host is named "client".
	Net *transport.Memory
	// Shared is the disk behind [SharedDir], for backups. Its paths include SharedDir.
	Shared *crashfs.FS
	// Log gets the log lines of all servers. The default is the test's output. Set it before the first start.
	Log io.Writer
	// LinkDelay, if not nil, returns the additional latency between two hosts. Set it before the first start.
	LinkDelay func(a, b string) time.Duration
	// ZoneDelay is the one-way network latency between members in different zones. Unlike LinkDelay, it is exact, and
	// also applies to connection setup. Set it before starting any member.
	ZoneDelay time.Duration

	t           TB
	real        bool // see NewReal
	processes   sync.WaitGroup
	sharedDelay atomic.Int64 // see SetSharedDelay

	mu    sync.Mutex
	hosts []*Host
}

// Run calls test in a new synctest bubble, with a cluster that has no hosts yet. Afterwards it kills all servers, and
// fails if one of their goroutines remains.
func Run(t *testing.T, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	bubble.Run(t, func(t *testing.T) { test(t, newCluster(t, t.Output())) })
}

// NewReal returns an empty cluster that runs in real time, outside a synctest bubble. Only data directories and peer
// connections are simulated in memory; all other files and sockets are real. The store uses its normal size settings.
// All servers are killed when the test ends.
func NewReal(t TB, log io.Writer) *Cluster {
	c := newCluster(t, log)
	c.real = true
	return c
}

func newCluster(t TB, log io.Writer) *Cluster {
	c := &Cluster{Net: transport.NewMemory(), Shared: crashfs.NewTimed(), Log: log, t: t}
	c.must(c.Shared.MkdirAll(SharedDir, 0o755))
	t.Cleanup(func() {
		for _, h := range c.Hosts() {
			h.Kill()
		}
		c.processes.Wait()
	})
	return c
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Logf writes a line with the virtual time to c.Log.
func (c *Cluster) Logf(format string, args ...any) {
	fmt.Fprintf(c.Log, "## %s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (c *Cluster) logger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
				a.Value = slog.StringValue(a.Value.Time().Format("15:04:05.000"))
			}
			return a
		},
	}))
}

// Add adds a host with an empty disk, without starting it. Hosts are named n1, n2 and so on. The new host is configured
// to join the existing hosts' cluster.
func (c *Cluster) Add() *Host {
	c.mu.Lock()
	defer c.mu.Unlock()
	name := fmt.Sprint("n", len(c.hosts)+1)
	h := &Host{Name: name, c: c, disk: crashfs.NewTimed()}
	h.Config = server.Config{
		Node:   muster.Config{Name: name, DataDir: DataDir, PeerListen: h.PeerAddr(), Seeds: peerAddrs(c.hosts), JoinOnly: true},
		Listen: h.ClientAddr(),
		Auth:   server.Auth{BcryptCost: 4},
	}
	if !c.real {
		h.Config.CacheBytes = 1 << 20
	}
	c.hosts = append(c.hosts, h)
	return h
}

func peerAddrs(hosts []*Host) (addrs []string) {
	for _, h := range hosts {
		addrs = append(addrs, h.PeerAddr())
	}
	return addrs
}

// AddFounders adds n hosts that are configured to found a cluster together, and doesn't start them.
func (c *Cluster) AddFounders(n int) []*Host {
	hosts := make([]*Host, n)
	for i := range hosts {
		hosts[i] = c.Add()
	}
	for _, h := range hosts {
		h.Config.Node.JoinOnly, h.Config.Node.Single, h.Config.Node.Seeds = false, n == 1, nil
		if n > 1 {
			h.Config.Node.Seeds = peerAddrs(hosts)
		}
	}
	return hosts
}

// Found starts a cluster of n new hosts, and waits until they are ready. It first calls prepare for each
// host, unless prepare is nil. Only one goroutine at a time may call it.
func (c *Cluster) Found(n int, prepare func(*Host)) []*Host {
	c.t.Helper()
	hosts := c.AddFounders(n)
	for _, h := range hosts {
		if prepare != nil {
			prepare(h)
		}
		c.must(h.Start())
	}
	c.WaitReady(hosts...)
	// Let the first leader finish its own proposals, so that a fault that the test injects next can't race with them.
	synctest.Wait()
	return hosts
}

// WaitReady waits until the servers of the hosts have caught up with a leader, even if their data differs.
func (c *Cluster) WaitReady(hosts ...*Host) {
	c.t.Helper()
	for _, h := range hosts {
		eventually.NoError(c.t, h.Name+" is ready", func() error {
			s := h.Server()
			if s == nil {
				return fmt.Errorf("no server runs; its last error: %w", h.Err())
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			if err := s.Ready(ctx); !errors.Is(err, muster.ErrStateDiffers) {
				return err
			}
			return nil
		})
	}
}

// Hosts returns all hosts, in the order in which they were added.
func (c *Cluster) Hosts() []*Host {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.hosts)
}

// Running returns the hosts on which a server runs.
func (c *Cluster) Running() []*Host {
	return slices.DeleteFunc(c.Hosts(), func(h *Host) bool { return h.Server() == nil })
}

// Leader returns the host that leads in the highest term, or nil if no running server leads.
func (c *Cluster) Leader() *Host {
	var leader *Host
	var term uint64
	for _, h := range c.Hosts() {
		if s := h.Server(); s != nil {
			if st := s.Status(); st.Leader != 0 && st.Leader == st.Self.ID && st.Term >= term {
				leader, term = h, st.Term
			}
		}
	}
	return leader
}

// Followers returns the running hosts other than the leader.
func (c *Cluster) Followers() []*Host {
	leader := c.Leader()
	return slices.DeleteFunc(c.Running(), func(h *Host) bool { return h == leader })
}
