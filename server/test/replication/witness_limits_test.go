package replication

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// The response to a join has the ID of each member's last start, and a size limit.
func TestStolenWitnessCannotKeepNodesFromJoining(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		x := s.steal()
		hello := x.genuine
		hello.Epoch++
		hello.Boots = append([]string{strings.Repeat("x", wire.MaxControl-1000)}, hello.Boots...)
		_, _, err := x.Call(transport.WithHello(t.Context(), hello), s.Leader().PeerAddr(), 0, wire.Request{Probe: &wire.Probe{}})
		check(t, err)
		check(t, x.Close())

		added := c.Add()
		node := &added.Config.Node
		node.Token, node.JoinOnly, node.Seeds = s.data[0].Config.Node.Token, true, []string{s.Leader().PeerAddr()}
		start(t, added)
		c.WaitReady(added)
	})
}
