package scenario_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/mustertest"
)

// TestStopWaitsForReplacement checks that one of two voters doesn't stop while the third member
// is catching up. The other voter could not promote that member alone.
func TestStopWaitsForReplacement(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{Config: func(_ string, c *muster.Config) {
			c.ElectionTimeout, c.SnapshotSendBytesPerSecond = 10*time.Second, 128<<10
		}})
		leader, gone := c.Leader(ctx), follower(ctx, c)
		propose(t, leader, strings.Repeat("x", 512<<10))
		if err := leader.RemoveBelowFloor(ctx, id(gone)); err != nil {
			t.Fatal(err)
		}
		waitStopped(t, gone)
		c.Crash(gone.Name)
		c.Start("n4")
		c.Until(ctx, "n4 is catching up", func() bool {
			return slices.ContainsFunc(leader.Status().Members, func(m cluster.MemberStatus) bool {
				return m.DueToVote && m.Connected
			})
		})
		if err := leader.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		c.Crash(leader.Name)
		propose(t, c.Leader(ctx), "after")
	})
}
