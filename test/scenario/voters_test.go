package scenario_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
)

// Whichever member has waited, the founder of a cluster that has grown may then crash at once.
func TestClusterSurvivesACrashAfterWaitForVoters(t *testing.T) {
	for _, name := range []string{"n1", "n2", "n3"} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				c := startCluster(t, mustertest.Options{Founders: 1})
				c.Start("n2", "n3")
				if err := c.Member(name).WaitForVoters(within(t, mustertest.Patience), 3); err != nil {
					t.Fatal(err)
				}
				c.Crash("n1")
				propose(t, c.Leader(t.Context()), "after the crash")
			})
		})
	}
}

func TestWaitForVotersSaysWhatIsMissing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		m := startCluster(t, mustertest.Options{Founders: 1}).Join(t.Context(), "n2")
		err := m.WaitForVoters(within(t, 5*time.Second), 2)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "has 2 members and 1 voter") {
			t.Errorf("with a standby: %v", err)
		}
		time.AfterFunc(time.Second, func() { m.Close() })
		if err := m.WaitForVoters(t.Context(), 2); !errors.Is(err, muster.ErrStopped) {
			t.Errorf("while the node is closed: %v", err)
		}
	})
}

func TestFoundAtOnceSkipsTheWaitForMembers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		for _, atOnce := range []bool{false, true} {
			began := time.Now()
			startCluster(t, mustertest.Options{Founders: 1, Config: func(_ string, c *muster.Config) { c.FoundAtOnce = atOnce }})
			if took := time.Since(began); atOnce && took > 0 || !atOnce && took < time.Second {
				t.Errorf("FoundAtOnce %t: ready after %v", atOnce, took)
			}
		}
	})
}
