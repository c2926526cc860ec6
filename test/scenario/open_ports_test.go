package scenario_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/mustertest"
)

// onTCP applies the rules for unauthenticated ports to a node. Its address is outside loopback.
func onTCP(_ string, cfg *muster.Config) { cfg.Network = bubble.AsTCP(cfg.Network) }

// checkRefusal checks that err refuses the peer port of the named node, and says how to create a token.
func checkRefusal(t *testing.T, err error, name string) {
	t.Helper()
	if !errors.Is(err, muster.ErrConfig) {
		t.Fatalf("%s: got %v, want ErrConfig", name, err)
	}
	for _, want := range []string{"peer port " + mustertest.Addr(name), "muster.NewToken", "Config.AllowUnauthenticated"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the refusal does not say %q: %v", want, err)
		}
	}
}

func TestOpenPortFoundsNoClusterAlone(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var token string
		c := mustertest.New(t, mustertest.Options{Founders: 1, Config: func(name string, cfg *muster.Config) {
			onTCP(name, cfg)
			cfg.Token = token
		}})
		for range 2 { // the directory of the first start is no existing cluster
			_, err := c.TryStart("n1")
			checkRefusal(t, err, "n1")
		}
		token = muster.NewToken(0)
		propose(t, c.Join(t.Context(), "n1"), "x")
	})
}

// One founder with an open port is enough to let strangers in, so the others must not found with it.
func TestOpenPortFoundsNoClusterWithOthers(t *testing.T) {
	for name, change := range map[string]func(string, *muster.Config){
		"seeds":  func(string, *muster.Config) {},
		"expect": func(_ string, cfg *muster.Config) { cfg.Expect = 3 },
		"others allow it": func(name string, cfg *muster.Config) {
			cfg.AllowUnauthenticated = name != "n3"
		},
		"self-signed TLS": func(_ string, cfg *muster.Config) { cfg.PeerTLS.Auto = true },
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
				onTCP(name, cfg)
				change(name, cfg)
			}})
			c.Start()
			time.Sleep(30 * time.Second)
			for _, name := range c.Founders() {
				m := c.Member(name)
				if m.Status().Stage == "member" {
					t.Fatalf("%s has founded a cluster", name)
				}
				if !c.Config(name).AllowUnauthenticated {
					checkRefusal(t, m.Err(), name)
				}
			}
		})
	}
}

// A port that is protected, or open on request, needs no approval and causes no warning.
func TestProtectedOrWantedPortFounds(t *testing.T) {
	token := muster.NewToken(0)
	for name, change := range map[string]func(*testing.T) func(string, *muster.Config){
		"token": func(*testing.T) func(string, *muster.Config) {
			return func(_ string, cfg *muster.Config) { cfg.Token = token }
		},
		"join token": func(*testing.T) func(string, *muster.Config) {
			return func(_ string, cfg *muster.Config) { cfg.JoinToken = "the token of this cluster" }
		},
		"certificates": func(t *testing.T) func(string, *muster.Config) { return newCertified(t).config },
		"allowed": func(*testing.T) func(string, *muster.Config) {
			return func(_ string, cfg *muster.Config) { cfg.AllowUnauthenticated = true }
		},
		"http": func(*testing.T) func(string, *muster.Config) {
			return func(_ string, cfg *muster.Config) { cfg.PeerListen = "http://" + cfg.PeerListen }
		},
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			change := change(t)
			c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
				onTCP(name, cfg)
				change(name, cfg)
			}})
			if n4 := c.Join(t.Context(), "n4"); why(n4, "open_port") {
				t.Errorf("n4 reports %v", n4.Why())
			}
		})
	}
}

// checkNeedsApproval checks that the running cluster c reports its open ports, takes a wiped member back, and admits
// the node n4 only after approval.
func checkNeedsApproval(t *testing.T, c *mustertest.Cluster) {
	t.Helper()
	ctx := t.Context()
	c.Ready(ctx)
	c.Wipe("n1")
	propose(t, c.Join(ctx, "n1"), "x")
	c.Start("n4")
	c.Until(ctx, "the leader reports n4", func() bool { return why(c.Leader(ctx), reasoncode.NotApproved, "n4") })
	time.Sleep(10 * time.Second)
	if c.Member("n4").Status().Stage == "member" {
		t.Fatal("n4 has joined without approval")
	}
	if !why(c.Member("n1"), "open_port", "peer port n1:2380", "approval") {
		t.Errorf("n1 reports %v", c.Member("n1").Why())
	}
	if _, err := private.NodeOf(c.Leader(ctx).Node).Announce(ctx, []string{"http://" + mustertest.Addr("n4")}, false); err != nil {
		t.Fatal(err)
	}
	c.Ready(ctx)
}

func TestExistingOpenClusterNeedsApproval(t *testing.T) {
	for _, founders := range []int{1, 3} {
		subtestInVirtualTime(t, map[int]string{1: "grown from one", 3: "seeds"}[founders], func(t *testing.T) {
			allowed := true
			c := startCluster(t, mustertest.Options{Founders: founders, Config: func(name string, cfg *muster.Config) {
				onTCP(name, cfg)
				// A stranger may claim anything about itself.
				cfg.AllowUnauthenticated = allowed || name == "n4"
			}})
			if founders == 1 {
				c.Start("n2", "n3")
				c.Until(t.Context(), "all vote", func() bool { return len(voters(c.Member("n1"))) == 3 })
			}
			allowed = false
			c.Restart()
			checkNeedsApproval(t, c)
		})
	}
}

func TestRestoredClusterOpensPortsOnlyOnRequest(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "snapshot")
		saved := startCluster(t, mustertest.Options{Founders: 1})
		propose(t, saved.Member("n1"), "saved")
		saved.SaveSnapshot(t.Context(), file)
		allowed := false
		c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			onTCP(name, cfg)
			cfg.AllowUnauthenticated = allowed
		}})
		c.RestoreSnapshot(file)
		_, err := c.TryStart("n1")
		checkRefusal(t, err, "n1")
		allowed = true
		c.Start()
		c.Ready(t.Context())
		checkAppliedOnce(t, c, "saved")
	})
}

// The members that a recovery has dropped return like wiped members. One that the operator removes afterwards doesn't.
func TestReformedOpenClusterTakesItsMembersBack(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, allowed := t.Context(), true
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			onTCP(name, cfg)
			cfg.AllowUnauthenticated = allowed
		}})
		allowed = false
		c.Crash()
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); err != nil {
			t.Fatal(err)
		}
		c.Wipe("n2")
		c.Wipe("n3")
		c.Start()
		c.Ready(ctx)

		n1, removed := c.Member("n1"), id(c.Member("n3"))
		c.Until(ctx, "n3 is removed", func() bool { return n1.RemoveBelowFloor(ctx, removed) == nil })
		c.Wipe("n3")
		c.Start("n3")
		c.Until(ctx, "the leader reports n3", func() bool { return why(c.Leader(ctx), reasoncode.NotApproved, "n3") })
	})
}

// A leader whose own port is closed must not admit the strangers that reach an open member.
func TestOpenMemberLetsNoStrangerIn(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, upgraded := t.Context(), false
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			switch {
			case name == "n1":
				cfg.PeerListen, cfg.PeerAdvertise = "127.0.0.1:2380", mustertest.Addr(name)
				cfg.Network = bubble.AsTCP(loopbackAs{cfg.Network, mustertest.Addr(name)})
			case name == "n4":
				cfg.Seeds = []string{mustertest.Addr("n2")}
				cfg.Network = dialsOnly{cfg.Network, mustertest.Addr("n2")}
			case upgraded:
				onTCP(name, cfg)
			}
		}})
		upgraded = true
		c.Restart("n2", "n3")
		n1 := c.Member("n1")
		c.Until(ctx, "n1 leads", func() bool { return n1.Transfer(within(t, time.Minute), id(n1)) == nil })
		c.Start("n4")
		time.Sleep(20 * time.Second)
		if len(n1.Status().Members) != 3 || !why(n1, reasoncode.NotApproved, "n4", "unauthenticated port") {
			t.Fatalf("n4 does not wait for approval:\n%s", c.Describe())
		}
		if err := n1.SetPolicy(ctx, map[string]string{"join": string(cluster.JoinOpen)}, ""); err != nil {
			t.Fatal(err)
		}
		c.Until(ctx, "n4 is admitted", func() bool { return len(n1.Status().Members) == 4 })
	})
}

// Founding on loopback and moving to the network afterwards must not get around the rule.
func TestClosedMemberDoesNotOpenByARestart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		joinToken, allowed := "the token of this cluster", false
		c := startCluster(t, mustertest.Options{Founders: 1, Config: func(name string, cfg *muster.Config) {
			onTCP(name, cfg)
			cfg.JoinToken, cfg.AllowUnauthenticated = joinToken, allowed
		}})
		propose(t, c.Member("n1"), "x")
		c.Crash()
		joinToken = ""
		for range 2 {
			_, err := c.TryStart("n1")
			checkRefusal(t, err, "n1")
		}
		allowed = true
		c.Join(t.Context(), "n1")
		checkAppliedOnce(t, c, "x")
	})
}

// A member accepts plain text until all members have the token. Its port is open until then.
func TestOpenClusterClosesWithTheToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, token, tokens := t.Context(), muster.NewToken(0), map[string]string{}
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			onTCP(name, cfg)
			cfg.Token, cfg.AllowUnauthenticated = tokens[name], len(tokens) == 0 || name == "stranger"
		}})
		tokens["n1"] = token
		c.Restart()
		c.Ready(ctx)
		n1 := c.Member("n1")
		c.Until(ctx, "n1 leads", func() bool { return n1.Transfer(within(t, time.Minute), id(n1)) == nil })
		c.Start("stranger")
		c.Until(ctx, "n1 reports the stranger", func() bool { return why(n1, reasoncode.NotApproved, "stranger") })
		c.Crash("stranger")
		for _, name := range []string{"n2", "n3"} {
			tokens[name] = token
			c.Restart(name)
			c.Ready(ctx)
		}
		for _, name := range c.Founders() {
			c.Until(ctx, name+" is closed", func() bool { return !why(c.Member(name), "open_port") })
		}
		tokens["n4"] = token
		c.Join(ctx, "n4")
	})
}

// dialsOnly is a network in which only addr accepts connections.
type dialsOnly struct {
	muster.Network
	addr string
}

func (n dialsOnly) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr != n.addr {
		return nil, syscall.ECONNREFUSED
	}
	return n.Network.Dial(ctx, addr)
}

// loopbackAs is the network of a node that listens on loopback, and that a proxy makes reachable at addr.
type loopbackAs struct {
	muster.Network
	addr string
}

func (n loopbackAs) Listen(string) (net.Listener, error) {
	l, err := n.Network.Listen(n.addr)
	return loopbackListener{l}, err
}

type loopbackListener struct{ net.Listener }

func (loopbackListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 2380} }
