package sharedport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/mustertest"
)

// hosts are three hosts with a shared port each.
type hosts struct {
	t      *testing.T
	memory *transport.Memory
	ports  []*Port
	dir    string
	base   muster.Config
}

func newHosts(t *testing.T, base muster.Config) *hosts {
	h := &hosts{t: t, memory: transport.NewMemory(), dir: t.TempDir(), base: base}
	for i := range 3 {
		p := open(t, h.memory.Node(hostName(i)), hostName(i)+":0")
		h.ports, h.base.Seeds = append(h.ports, p), append(h.base.Seeds, p.Addr())
	}
	return h
}

func hostName(i int) string { return fmt.Sprint("h", i) }

func start(t *testing.T, cfg muster.Config) *mustertest.Member {
	journal := &mustertest.Journal{}
	n := must(muster.Start(t.Context(), cfg, journal))
	t.Cleanup(func() { n.Close() })
	return &mustertest.Member{Node: n, Name: cfg.Name, Machine: journal}
}

// start starts the node of a group on host i.
func (h *hosts) start(group string, i int) *mustertest.Member {
	cfg := h.base
	cfg.Name, cfg.DataDir = hostName(i), filepath.Join(h.dir, group+hostName(i))
	return start(h.t, h.ports[i].Config(group, cfg))
}

func (h *hosts) startAll(group string) []*mustertest.Member {
	return []*mustertest.Member{h.start(group, 0), h.start(group, 1), h.start(group, 2)}
}

// write proposes a command at the first member, and waits until all have applied it.
func write(t *testing.T, members []*mustertest.Member, command string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, m := range members {
		if err := m.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			must(m.Propose(ctx, []byte(command)))
		}
		if n := m.Journal().Count(command); n != 1 {
			t.Fatalf("%s has applied %q %d times", m.Name, command, n)
		}
	}
}

func wantReason(t *testing.T, m *mustertest.Member, text string) {
	t.Helper()
	if why := fmt.Sprint(m.Why()); !strings.Contains(why, text) {
		t.Errorf("%s: Why = %s, want a reason with %q", m.Name, why, text)
	}
}

// forEachSecurity runs a test without and with authentication and TLS.
func forEachSecurity(t *testing.T, test func(*testing.T, muster.Config)) {
	for name, cfg := range map[string]muster.Config{
		"plain":         {},
		"token":         {Token: muster.NewToken(0)},
		"token and TLS": {JoinToken: "0123456789abcdef", PeerTLS: muster.PeerTLS{Auto: true}},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, cfg) }) })
	}
}

func TestGroupsWithEqualSettingsStaySeparate(t *testing.T) {
	forEachSecurity(t, func(t *testing.T, cfg muster.Config) {
		cfg.Cluster = "same"
		h := newHosts(t, cfg)
		a := h.startAll("a")
		write(t, a, "for a")

		// The only node at the third seed belongs to another group.
		b := []*mustertest.Member{h.start("b", 0), h.start("b", 1)}
		time.Sleep(10 * time.Second)
		wantReason(t, b[0], `the process is up, but doesn't run group "b"`)

		b = append(b, h.start("b", 2))
		write(t, b, "for b")
		if a[0].Status().ClusterID == b[0].Status().ClusterID {
			t.Error("the groups are one cluster")
		}
		for _, m := range slices.Concat(a, b) {
			if commands, members := m.Journal().Commands(), m.Status().Members; len(commands) != 1 || len(members) != 3 {
				t.Errorf("%s has the commands %v and the members %v", m.Name, commands, members)
			}
		}
	})
}

func TestEarlyFailover(t *testing.T) {
	for _, crash := range []string{"node", "process"} {
		t.Run(crash, func(t *testing.T) {
			forEachSecurity(t, func(t *testing.T, cfg muster.Config) {
				h := newHosts(t, cfg)
				group, other := h.startAll("g"), h.startAll("other")
				write(t, group, "before")
				write(t, other, "before")
				time.Sleep(3 * time.Second)
				old, otherTerm := group[0].Status(), other[0].Status().Term
				i := slices.IndexFunc(group, func(m *mustertest.Member) bool { return m.Status().Self.ID == old.Leader })
				survivor := group[(i+1)%3]

				if crash == "process" {
					h.memory.Down(hostName(i))
				}
				group[i].Close()
				time.Sleep(300 * time.Millisecond) // the election timeout is 1 s
				if leader := survivor.Status().Leader; leader == 0 || leader == old.Leader {
					t.Fatalf("no new leader: %v", survivor.Why())
				}
				if crash == "node" {
					time.Sleep(5 * time.Second)
					wantReason(t, survivor, `doesn't run group "g"`)
					if term := other[0].Status().Term; term != otherTerm {
						t.Errorf("the other group went from term %d to %d", otherTerm, term)
					}
				}

				h.memory.Up(hostName(i))
				group[i] = h.start("g", i)
				write(t, group, "after")
			})
		})
	}
}

func TestSharedAndPlainNodesExplainTheirMismatch(t *testing.T) {
	forEachSecurity(t, func(t *testing.T, cfg muster.Config) {
		memory := transport.NewMemory()
		cfg.Seeds = []string{"shared:1", "plain:1"}
		cfg.Name, cfg.DataDir = "shared", t.TempDir()
		shared := start(t, open(t, memory.Node("shared"), "shared:1").Config("muster", cfg))
		cfg.Name, cfg.DataDir, cfg.Network, cfg.PeerListen = "plain", t.TempDir(), memory.Node("plain"), "plain:1"
		plain := start(t, cfg)
		time.Sleep(10 * time.Second)
		wantReason(t, shared, `that node has a port of its own, and this node is in group "muster" of a shared port`)
		wantReason(t, plain, "the other side shares its port among several groups")
	})
}

func TestNodesStopAfterTheirPortIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHosts(t, muster.Config{})
		group := h.startAll("g")
		write(t, group, "before")
		time.Sleep(3 * time.Second)
		for _, p := range h.ports {
			p.Close()
		}
		write(t, group, "after")
		for _, m := range group {
			if err := m.Stop(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestConfig(t *testing.T) {
	p := open(t, nil, "127.0.0.1:0")
	var log strings.Builder
	cfg := p.Config("g", muster.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	cfg.Logger.Info("text")
	if cfg.Cluster != "g" || cfg.PeerListen != p.Addr() || !strings.Contains(log.String(), "group=g") {
		t.Errorf("Cluster %q, PeerListen %q, log %q", cfg.Cluster, cfg.PeerListen, log.String())
	}
	if cfg := p.Config("g", muster.Config{Cluster: "own"}); cfg.Cluster != "own" {
		t.Errorf("Cluster %q", cfg.Cluster)
	}
}

func TestPortOnTheNetworkOfMustertest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ports := map[string]*Port{}
		c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			if ports[name] == nil {
				ports[name] = open(t, cfg.Network, cfg.PeerListen)
			}
			*cfg = ports[name].Config("g", *cfg)
		}})
		c.Start()
		c.Ready(t.Context())
		c.Crash("n1")
		must(c.Leader(t.Context()).Propose(t.Context(), []byte("x")))
		c.Start("n1")
		c.Ready(t.Context())
		if n := c.Member("n1").Journal().Count("x"); n != 1 {
			t.Errorf("n1 has applied the command %d times", n)
		}
	})
}

// A shared TCP port is no network of the program's own: outside loopback, a group needs a token.
func TestOpenPortFoundsNoGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, bubble.AsTCP(transport.NewMemory().Node("h0")), "h0:2380")
		cfg := p.Config("a", muster.Config{Name: "h0", DataDir: t.TempDir(), Single: true})
		if _, err := muster.Start(t.Context(), cfg, &mustertest.Journal{}); !errors.Is(err, muster.ErrConfig) {
			t.Fatalf("got %v, want ErrConfig", err)
		}
		cfg.Token = muster.NewToken(0)
		write(t, []*mustertest.Member{start(t, cfg)}, "x")
	})
}
