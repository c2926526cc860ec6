package scenario_test

import (
	"testing"
	"time"

	"github.com/musterhq/muster/mustertest"
)

func TestLastContactAgesOnlyWithoutALeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		wantAges := func(least, most time.Duration) {
			t.Helper()
			for _, name := range c.Running() {
				if age := time.Since(c.Member(name).LastContact()); age < least || age > most {
					t.Errorf("the last contact of %s was %v ago, want %v to %v", name, age, least, most)
				}
			}
		}
		time.Sleep(10 * time.Second)
		c.Partition([]string{"n1"}, []string{"n2"})
		time.Sleep(10 * time.Second)
		wantAges(8*time.Second, 11*time.Second)

		c.Restart("n1")
		if at := c.Member("n1").LastContact(); !at.IsZero() {
			t.Errorf("the last contact after a start without a leader is %v", at)
		}
		c.Heal()
		c.Ready(t.Context())
		time.Sleep(10 * time.Second)
		wantAges(0, c.Config("n1").HeartbeatInterval)
	})
}
