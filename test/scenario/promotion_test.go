package scenario_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// The old leader still feeds n6 after the survivors were compared. n6 must not follow the new leader with that entry.
func TestSurvivorThatGotAheadIsFencedAndRejoins(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, east, west := t.Context(), []string{"n1", "n2", "n3"}, []string{"n4", "n5", "n6"}
		c := startCluster(t, mustertest.Options{Founders: 6, Config: func(name string, cfg *muster.Config) {
			cfg.Policy.VoterZones = []string{"east"}
			if cfg.Zone = "west-" + name; slices.Contains(east, name) {
				cfg.Zone = "east"
			}
		}})
		c.Until(ctx, "east votes", func() bool { return slices.Equal(voters(c.Member("n4")), east) })
		time.Sleep(3 * time.Second)
		propose(t, c.Leader(ctx), "before")
		c.Agree(ctx)
		n5 := id(c.Member("n5"))
		c.Partition([]string{"n4", "n5"}, append(east, "n6"))
		propose(t, c.Member("n6"), "lost")
		c.Crash("n4")
		opt := muster.RecoverOptions{Survivors: []cluster.Member{{Name: "n5"}}}
		if _, err := muster.Recover(c.Dir("n4"), opt); !errors.Is(err, muster.ErrConfig) {
			t.Fatalf("the region of n6 is unknown, but the error is %v", err)
		}
		opt.Survivors = append(opt.Survivors, cluster.Member{Name: "n6"})
		for range 2 {
			if r, err := muster.Recover(c.Dir("n4"), opt); err != nil || r.Generation != 1 || len(r.Policy.VoterZones) != 3 {
				t.Fatalf("%+v, %v", r, err)
			}
		}
		c.Start("n4")
		c.Partition(east, west)
		for name, want := range map[string]error{"n5": muster.ErrNeedsRepair, "n6": muster.ErrOldGeneration} {
			if waitStopped(t, c.Member(name)); !errors.Is(c.Member(name).Err(), want) {
				t.Fatalf("%s has stopped with %v", name, c.Member(name).Err())
			}
		}
		c.Crash("n1", "n2", "n3", "n5", "n6")
		kept, err := muster.Rejoin(c.Dir("n6"))
		if err != nil {
			t.Fatal(err)
		}
		c.Start("n5", "n6")
		c.Until(ctx, "west votes", func() bool { return slices.Equal(voters(c.Member("n6")), west) })
		if id(c.Member("n5")) != n5 {
			t.Error("n5 has a new ID")
		}

		old, inspectErr := muster.Inspect(kept)
		remains, err := muster.OpenRemains(ctx, kept)
		if err != nil || inspectErr != nil {
			t.Fatal(inspectErr, err)
		}
		defer remains.Close()
		var lost []string
		err = remains.Replay(ctx, old.SharedIndex, remains.LastIndex, func(_ uint64, entries []statemachine.Entry) error {
			for _, e := range entries {
				lost = append(lost, string(e.Command))
			}
			return nil
		})
		if err != nil || !slices.Equal(lost, []string{"lost"}) {
			t.Errorf("the lost commands are %q, %v", lost, err)
		}
	})
}
