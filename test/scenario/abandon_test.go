package scenario_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// writeAccepted writes an accepted genesis to the disks of all founders, as if they
// had crashed after accepting it.
func writeAccepted(t *testing.T, c *mustertest.Cluster) {
	t.Helper()
	g := wire.Genesis{Protocol: wire.GenesisProtocol, Cluster: "muster", Nonce: make([]byte, 16)}
	var dirs []*datadir.Dir
	for _, name := range c.Founders() {
		d, err := datadir.Open(c.Dir(name), datadir.Options{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		inc := d.Identity().Incarnation
		dirs = append(dirs, d)
		g.Seeds = append(g.Seeds, mustertest.Addr(name))
		g.Founders = append(g.Founders, wire.Identity{Incarnation: inc, NodeID: inc.NodeID(), Name: name, PeerAddr: mustertest.Addr(name)})
	}
	slices.SortFunc(g.Founders, func(a, b wire.Identity) int { return a.Incarnation.Compare(b.Incarnation) })
	ballot := wire.Ballot{Counter: 1, Node: g.Founders[0].Incarnation}
	for _, d := range dirs {
		state := member.State{Durable: formation.Durable{Stage: wire.Accepted, Promised: ballot, Accepted: ballot, Genesis: g.Encode()}}
		if err := errors.Join(d.SaveState(state), d.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestGenesisIsAbandoned checks that the last of three founders needs an
// operator when the others have lost their disks after accepting a genesis.
// They may have founded a cluster. The operator's decision must be durable.
func TestGenesisIsAbandoned(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{})
		writeAccepted(t, c)
		c.Wipe("n2")
		c.Wipe("n3")
		c.Start()
		time.Sleep(time.Minute)
		told := false
		for _, name := range c.Running() {
			checkNoCluster(t, c.Member(name))
			told = told || why(c.Member(name), "accepted_genesis_blocks", "n2", "n3")
		}
		if !told {
			t.Errorf("no reason was given:\n%s", c.Describe())
		}
		n1 := c.Member("n1")
		if err := n1.AbandonGenesis(t.Context(), []string{"n2"}); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("n3 was not named: %v", err)
		}
		if err := c.Member("n2").AbandonGenesis(t.Context(), []string{"n3"}); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("n2 holds no genesis, but the error is %v", err)
		}
		c.Isolate("n1") // so that it founds nothing before the restart
		if err := n1.AbandonGenesis(t.Context(), []string{"n2", "n3"}); err != nil {
			t.Fatalf("abandon the genesis: %v\n%s", err, c.Describe())
		}
		time.Sleep(time.Second)
		if !saw(n1, "genesis_abandoned") {
			t.Error("it doesn't tell of it")
		}
		c.Restart("n1")
		c.Heal()
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
		if err := c.Member("n1").AbandonGenesis(t.Context(), []string{"n2", "n3"}); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("abandon a genesis on a member: %v", err)
		}
	})
}
