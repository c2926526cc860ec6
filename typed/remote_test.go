package typed

import (
	"testing"
	"time"
)

func TestCommandsDontWaitForAllMembersWithVoterZones(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		if err := c.Member("n1").SetPolicy(c.ctx, map[string]string{"voter-zones": "east"}, "test"); err != nil {
			c.t.Fatal(err)
		}
		c.Stop(c.ctx, "n3")
		time.Sleep(5 * time.Second)
		if _, err := c.on("n1").Submit(c.ctx, operation{Op: "add", Addr: ownedAddr{Owner: "lost in JSON"}}); err != nil {
			c.t.Error(err)
		}
	})
}
