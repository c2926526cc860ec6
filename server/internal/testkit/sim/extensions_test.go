package sim

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// Operators use the replication lag to judge how many writes a failover to the standby region may lose.
func TestLagIsNeverTooSmall(t *testing.T) {
	checked := 0
	for i := range depth.Pick[uint64](1, 6) {
		seed := RegionSeeds + 1 + i
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			p := newPlan(seed)
			p.measuresLag = true
			r := runPlan(nil, seed, p, NewScript(seed))
			if r.Failure != "" {
				t.Error(r.Failure)
			}
			checked += r.Counters[lagChecked]
		})
	}
	if checked == 0 {
		t.Error("no lag was measured")
	}
}
