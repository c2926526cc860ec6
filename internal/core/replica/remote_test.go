package replica

import "testing"

func TestRemoteNewcomersDontKeepAVoterFromJoining(t *testing.T) {
	r := leading()
	r.membership.Policy.VoterZones = []string{"east"}
	for i := range maxNewcomers {
		r.add(newcomer(i))
	}
	for i := range maxNewcomers {
		if r.EnqueueJoin(newcomer(maxNewcomers+i)) == nil {
			t.Fatal("too many remote members may catch up at once")
		}
	}
	near := newcomer(2 * maxNewcomers)
	near.Zone = "east"
	if wait := r.EnqueueJoin(near); wait != nil {
		t.Errorf("a node in the voter zones has to wait: %s", wait.Reason)
	}
}
