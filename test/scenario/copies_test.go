package scenario_test

import (
	"testing"
	"time"

	"github.com/musterhq/muster/mustertest"
)

func TestRestoredNodeIsDegradedUntilOthersVote(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		reJournal(t, c, "n1", "monday")
		c.Start("n1")
		c.Ready(t.Context())
		if time.Sleep(time.Minute); !why(c.Member("n1"), "degraded") {
			t.Errorf("alone, n1 reports %v", c.Member("n1").Why())
		}
		c.Join(t.Context(), "n2")
		c.Ready(t.Context())
		if time.Sleep(time.Minute); !why(c.Member("n1"), "degraded") {
			t.Errorf("with a learner, for which no write waits, n1 reports %v", c.Member("n1").Why())
		}
		c.Join(t.Context(), "n3")
		c.Ready(t.Context())
		if time.Sleep(time.Minute); why(c.Member("n1"), "degraded") {
			t.Errorf("with three voters, n1 reports %v", c.Member("n1").Why())
		}
	})
}
