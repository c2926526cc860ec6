package replica

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// TestStopWaitsForMemberThatMayRespond checks that a stopping voter waits for a member that has been silent
// only briefly. The cluster has two voters, and needs both to promote the learner n3.
func TestStopWaitsForMemberThatMayRespond(t *testing.T) {
	for _, c := range []struct {
		name              string
		silent, stopping  cluster.NodeID
		lostMessage, dies bool
	}{
		{name: "new learner stays silent", silent: 3, stopping: 2},
		{name: "new learner dies", silent: 3, stopping: 2, dies: true},
		{name: "voter stays silent after a lost message", silent: 2, stopping: 1, lostMessage: true},
		{name: "voter dies after a lost message", silent: 2, stopping: 1, lostMessage: true, dies: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, 2, 3)
			leader := w.elect(1).rep
			w.ticks(3 * leader.cfg.ElectionTicks) // the leader is no longer new
			w.join(3).hung = true                 // n3 never catches up
			if c.lostMessage {
				w.ticks(1) // all have responded
				leader.Unreachable(c.silent)
			}
			w.isolate(c.silent)
			want := func(when string, status wire.ChangeStatus) {
				t.Helper()
				if _, got := leader.changes.standDown(wire.Change{}, c.stopping); got == nil || got.Status != status {
					t.Fatalf("%s: got %+v, want %s", when, got, status)
				}
			}
			want("while the member may respond", wire.ChangePending)

			if c.dies {
				reportCrash(leader, c.silent)
			} else {
				w.ticks(leader.cfg.ElectionTicks + 1)
			}
			want("when the member is gone", wire.ChangeRefused)
		})
	}
}
