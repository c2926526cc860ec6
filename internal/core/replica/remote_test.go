package replica

import (
	"testing"

	"github.com/musterhq/muster/internal/core/membership"
)

func TestRemoteNewcomersDontKeepAVoterFromJoining(t *testing.T) {
	r := leading()
	r.membership.Policy.VoterZones = []string{"east"}
	for i := range membership.MaxNewcomers {
		r.add(newcomer(i))
	}
	for i := range membership.MaxNewcomers {
		if r.EnqueueJoin(newcomer(membership.MaxNewcomers+i)).Wait() == nil {
			t.Fatal("too many remote members may catch up at once")
		}
	}
	near := newcomer(2 * membership.MaxNewcomers)
	near.Zone = "east"
	if wait := r.EnqueueJoin(near).Wait(); wait != nil {
		t.Errorf("a node in the voter zones has to wait: %s", wait.Text)
	}
}

// During a move between regions, voters outside the voter zones still confirm reads, so they need every heartbeat.
func TestVotersOutsideTheVoterZonesConfirmEachRead(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader := w.elect(1)
	leader.rep.membership.Policy.VoterZones = []string{"east"}
	for i := range 3 {
		token := leader.read()
		if w.settle(); leader.seen.reads[token] == 0 {
			t.Fatalf("read %d waits for the next tick", i)
		}
	}
}
