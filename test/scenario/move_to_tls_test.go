package scenario_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// movingCluster is a cluster of three that has started in plain text, and may move to TLS.
type movingCluster struct {
	*tokenCluster
	tls map[string]func(string, *muster.Config) // by the name of the node; nil for plain text
}

func newMovingCluster(t *testing.T) *movingCluster {
	c := &movingCluster{newTokenCluster(t), map[string]func(string, *muster.Config){}}
	c.token = ""
	c.more = func(name string, cfg *muster.Config) {
		if set := c.tls[name]; set != nil {
			set(name, cfg)
		}
		cfg.PeerTLS.Rolling = true
	}
	return c
}

// restart restarts a member with the given TLS settings, and checks that all members serve.
func (c *movingCluster) restart(name string, tls func(string, *muster.Config)) {
	c.t.Helper()
	c.tls[name] = tls
	c.Stop(c.t.Context(), name)
	c.Start(name)
	c.Ready(c.t.Context())
	for _, other := range c.Running() {
		propose(c.t, c.Member(other), "after the restart of "+name)
	}
}

func (c *movingCluster) awaitEnd() {
	c.t.Helper()
	for _, name := range c.Running() {
		c.Until(c.t.Context(), name+" refuses plain text", func() bool { return !private.NodeOf(c.Member(name).Node).MovingToTLS() })
	}
}

func autoTLS(_ string, cfg *muster.Config) { cfg.PeerTLS.Auto = true }

func TestRunningClusterMovesToTLS(t *testing.T) {
	depth.Slow(t)
	for name, settings := range map[string]func(*testing.T) func(string, *muster.Config){
		"files": func(t *testing.T) func(string, *muster.Config) { return newCertified(t).config },
		"auto":  func(*testing.T) func(string, *muster.Config) { return autoTLS },
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			c, tls := newMovingCluster(t), settings(t)
			c.Start()
			c.Ready(t.Context())
			time.Sleep(time.Second)
			c.restart("n1", tls)
			c.awaitWhy("n1", "tls_pending", "n2 runs without TLS")
			time.Sleep(2 * time.Second) // until the leader no longer reports the restart
			if reasons := c.Member("n2").Why(); len(reasons) > 0 {
				t.Errorf("a member without TLS reports %v", reasons)
			}
			c.restart("n2", tls)
			c.restart("n1", nil) // the move can be given up
			c.restart("n1", tls)
			c.restart("n1", tls) // and it outlasts a restart
			c.restart("n3", tls)
			c.awaitEnd()

			time.Sleep(3 * time.Second)
			c.takeTraffic()
			for _, name := range c.Running() {
				propose(t, c.Member(name), "a confidential command")
				if reasons := c.Member(name).Why(); len(reasons) > 0 {
					t.Errorf("%s reports %v", name, reasons)
				}
			}
			if bytes.Contains(c.takeTraffic(), []byte("confidential")) {
				t.Error("a connection in plain text is still in use")
			}
			c.Crash("n3")
			c.restart("n1", tls)
			if private.NodeOf(c.Member("n1").Node).MovingToTLS() {
				t.Error("a restart has begun the move again")
			}
			c.Start("n4")
			c.awaitWhy("n1", "tls_expected")
		})
	}
}

// If the move ended when all members merely have certificates, a wrong one would cut its member off.
func TestWrongCertificateDelaysTheEndOfTheMove(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c, right := newMovingCluster(t), newCertified(t).config
		c.Start()
		c.Ready(t.Context())
		time.Sleep(time.Second)
		c.restart("n1", right)
		c.restart("n2", right)
		c.restart("n3", newCertified(t).config)
		c.awaitWhy("n1", "tls_pending", "n3 can't be reached with TLS")
		c.restart("n2", right)
		c.restart("n3", right)
		c.awaitEnd()
	})
}

func TestClusterWithTLSNeverAcceptsPlainText(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c, files := newMovingCluster(t), newCertified(t).config
		c.tls["n1"], c.tls["n2"], c.tls["n3"] = files, files, files
		c.Start()
		c.Ready(t.Context())
		time.Sleep(time.Second)
		c.Crash("n1")
		c.tls["n1"] = nil // by mistake
		c.Start("n1")
		c.awaitWhy("n2", "tls_expected")
		time.Sleep(5 * time.Second)
		c.Crash("n1")
		c.Crash("n3") // so that a move could not end
		c.tls["n1"] = func(name string, cfg *muster.Config) {
			files(name, cfg)
			cfg.PeerTLS.PlainPeers = true
		}
		c.Start("n1")
		if private.NodeOf(c.Member("n1").Node).MovingToTLS() {
			t.Error("n1 accepts plain text")
		}
	})
}

func TestNewNodeWithTLSJoinsDuringTheMove(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.Start()
		c.Ready(t.Context())
		time.Sleep(time.Second)
		c.tls["n4"] = func(_ string, cfg *muster.Config) { cfg.PeerTLS = muster.PeerTLS{Auto: true, PlainPeers: true} }
		c.Start("n4")
		c.Ready(t.Context())
		for _, name := range []string{"n1", "n2", "n3"} {
			c.restart(name, autoTLS)
		}
		c.awaitEnd()
	})
}

// The flags of a new node may be left over from the move. A member that refuses plain text shows that the move has
// ended, so the node must not stay open while another member is down.
func TestNewNodeAfterTheMoveDoesNotWaitForAMemberThatIsDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c, files := newMovingCluster(t), newCertified(t).config
		c.tls["n1"], c.tls["n2"], c.tls["n3"] = files, files, files
		c.Start()
		c.Ready(t.Context())
		time.Sleep(time.Second)
		c.Crash("n3")
		c.tls["n4"] = func(name string, cfg *muster.Config) {
			files(name, cfg)
			cfg.PeerTLS.PlainPeers = true
		}
		c.Start("n4")
		c.awaitEnd()
	})
}

func TestMoveWaitsForAMemberThatIsDown(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.Start()
		c.Ready(t.Context())
		time.Sleep(time.Second)
		c.restart("n1", autoTLS)
		c.restart("n2", autoTLS)
		c.Crash("n3")
		time.Sleep(time.Minute)
		c.awaitWhy("n1", "tls_pending", "n3 does not respond")
		c.Start("n3")
		c.Ready(t.Context())
	})
}
