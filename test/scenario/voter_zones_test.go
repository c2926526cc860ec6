package scenario_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
)

func TestConfiguredVoterZonesAreStoredOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, east, west := t.Context(), []string{"n1", "n2", "n3"}, []string{"n4", "n5", "n6"}
		c := startCluster(t, mustertest.Options{Founders: 6, Config: func(name string, cfg *muster.Config) {
			cfg.Policy = cluster.Policy{VoterZones: []string{"east"}, RemoveAfter: cluster.Duration(5 * time.Second)}
			if cfg.Zone = "west"; slices.Contains(east, name) {
				cfg.Zone = "east"
			}
		}})
		votesIn := func(zone string, names []string) bool {
			m := c.Member(names[0])
			return slices.Equal(voters(m), names) && m.Status().Policy.Get("voter-zones") == zone && !m.Status().Joint
		}
		c.Until(ctx, "east votes", func() bool { return votesIn("east", east) })
		if err := c.Leader(ctx).Transfer(within(t, time.Minute), id(c.Member("n4"))); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("transfer to a standby: %v, want ErrRefused", err)
		}

		// The standbys are away for longer than remove-after, both before and after the move is requested.
		c.Partition(east, west)
		time.Sleep(10 * time.Second)
		if err := c.Member("n1").SetPolicy(ctx, map[string]string{"voter-zones": "west"}, ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if l := c.Leader(ctx); !why(l, reasoncode.RemovalWaits, "n4") || !why(l, "move_waits", "n4") {
			t.Fatal(c.Describe())
		}
		c.Heal()
		c.Until(ctx, "west votes", func() bool { return votesIn("west", west) })

		c.Restart(c.Running()...)
		time.Sleep(10 * time.Second)
		if !votesIn("west", west) {
			t.Fatalf("the configuration has undone the move:\n%s", c.Describe())
		}
	})
}
