package virtual

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// The response to a join request contains each member's boot ID. A huge ID would push it over its size limit.
func TestStolenWitnessCannotKeepNodesFromJoining(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		x := s.steal()
		hello := x.genuine
		hello.Epoch++
		hello.Boots = append([]string{strings.Repeat("x", wire.MaxControl-1000)}, hello.Boots...)
		x.hello.Store(&hello)
		_, _, err := x.Call(t.Context(), s.Leader().PeerAddr(), 0, wire.Request{Probe: &wire.Probe{}})
		check(t, err)
		check(t, x.Close())

		added := c.Add()
		node := &added.Config.Node
		node.Token, node.JoinOnly, node.Seeds = s.data[0].Config.Node.Token, true, []string{s.Leader().PeerAddr()}
		start(t, added)
		c.WaitReady(added)
	})
}

// Decoding a frame can take many times its size in memory.
func TestMemberRefusesALargeFrameOfAWitness(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		x, to := s.steal(), s.Leader().Server().Status().Self
		x.SetPeers(map[cluster.NodeID]string{to.ID: to.PeerAddr})
		eventually.True(t, "the witness is connected", func() bool { return x.Peers()[0].Connected })
		// keepsConnection sends n messages of the given size at once.
		keepsConnection := func(n, size int) bool {
			since := x.Peers()[0].Since
			x.Send(to.ID, &wire.Batch{Raft: slices.Repeat([]*raftpb.Message{{Context: make([]byte, size)}}, n)})
			time.Sleep(time.Second)
			return x.Peers()[0].Since.Equal(since)
		}
		time.Sleep(time.Second)
		if !keepsConnection(100, 8<<10) {
			t.Error("the member refuses many small messages")
		}
		if keepsConnection(1, 100<<10) {
			t.Error("the member accepts a large message")
		}
	})
}
