package scenario_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

const feature cluster.Feature = "multiply"

// supportExcept returns options with which all nodes support the feature, except those
// that are set in old when they start.
func supportExcept(old map[string]bool) mustertest.Options {
	return mustertest.Options{Config: func(name string, cfg *muster.Config) {
		if !old[name] {
			cfg.Features = cluster.Features{feature}
		}
	}}
}

// A feature is required only if all members run and support it. From then on, a program
// without it can't open a member's data directory, connect, or join.
func TestRequiredFeature(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, old := t.Context(), map[string]bool{"n3": true, "n4": true}
		c := startCluster(t, supportExcept(old))
		refused := func(text string) {
			t.Helper()
			err := c.Member("n1").Require(within(t, time.Minute), feature)
			if !errors.Is(err, muster.ErrRefused) || !strings.Contains(err.Error(), text) {
				t.Fatalf("got %v, want a refusal with %q", err, text)
			}
		}
		restart := func(name string, asOld bool) {
			t.Helper()
			old[name] = asOld
			c.Restart(name)
			c.Ready(ctx)
		}
		refused("n3 does not support")
		c.Crash("n3")
		refused("n3 must confirm")
		restart("n3", false)
		restart("n1", true) // the refused attempts have recorded nothing
		restart("n1", false)

		before := c.CopyDir("n3")
		if err := follower(ctx, c).Require(within(t, time.Minute), feature); err != nil {
			t.Fatal(err)
		}
		c.Start("n4")
		c.Until(ctx, "n4 is refused", func() bool { return why(c.Member("n4"), "seed_refuses", string(feature)) })
		restart("n4", false)
		if s := c.Member("n4").Status(); !s.Features.Has(feature) {
			t.Fatalf("n4 has the features %v", s.Features)
		}
		c.Crash("n4")
		old["n4"] = true
		if _, err := c.TryStart("n4"); !errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), string(feature)) {
			t.Fatalf("open without the feature: %v", err)
		}

		// An earlier copy of a disk has no record, so only the other members can refuse it.
		c.ReplaceDir("n3", before)
		old["n3"] = true
		c.Start("n3")
		c.Until(ctx, "n3 is refused", func() bool { return why(c.Member("n3"), "peer_refuses", string(feature)) })
		if s := c.Member("n3").Status(); s.Leader != 0 {
			t.Fatalf("n3 follows %s", s.Leader)
		}
	})
}

// If Require succeeds, no node without the feature takes part, whenever it tries to join or
// a member goes back to the earlier program.
func TestRequireDuringChanges(t *testing.T) {
	for seed := range uint64(depth.Pick(4, 12)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				random, old := rand.New(rand.NewPCG(seed, 0)), map[string]bool{}
				c := startCluster(t, supportExcept(old))
				delay, done := time.Duration(random.IntN(3))*50*time.Millisecond, make(chan error, 1)
				go func() {
					time.Sleep(delay)
					done <- c.Member("n1").Require(within(t, time.Minute), feature)
				}()
				time.Sleep(50 * time.Millisecond)
				name := "n4"
				if seed%2 == 0 {
					name = "n3"
					c.Crash(name)
				}
				old[name] = true
				m, startErr := c.TryStart(name)
				err := <-done
				time.Sleep(5 * time.Second)
				propose(t, c.Member("n1"), "x")
				takesPart := startErr == nil && m.Status().Leader != 0
				if required := c.Member("n2").Status().Features.Has(feature); required != (err == nil) || required && takesPart {
					t.Fatalf("Require: %v; required: %t; %s takes part: %t", err, required, name, takesPart)
				}
			})
		})
	}
}

// The status follows a member through an upgrade and a downgrade, and claims nothing while the member is down.
func TestStatusHasTheFeaturesOfConnectedMembers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, old := t.Context(), map[string]bool{}
		c := startCluster(t, supportExcept(old))
		n1, id := c.Member("n1"), c.Member("n3").Status().Self.ID
		for _, old["n3"] = range []bool{true, false, true} {
			c.Crash("n3")
			c.Until(ctx, "the features of n3 are unknown", func() bool { return n1.Status().Supported[id] == nil })
			c.Restart("n3")
			c.Until(ctx, "the features of n3 are known", func() bool { return n1.Status().Supported[id] != nil })
			st := n1.Status()
			if st.Supported[id].Has(feature) == old["n3"] || !st.Supported[st.Self.ID].Has(feature) || st.Features.Has(feature) {
				t.Fatalf("n3 is old: %t; the members support %v, and the cluster requires %v", old["n3"], st.Supported, st.Features)
			}
		}
	})
}
