package replicated

import (
	"reflect"
	"testing"

	"github.com/musterhq/muster/cluster"
)

func announcing() Membership {
	var m Membership
	m.Put(cluster.Member{ID: 5, Name: "a", PeerAddr: "a:1", Role: cluster.Voter})
	m.Announce(cluster.Announced{ID: 9, PeerURLs: []string{"http://b:1", "https://B.example:2"}, Learner: true})
	m.Announce(cluster.Announced{ID: 7, PeerURLs: []string{"http://c:1"}})
	return m
}

func TestAnnouncements(t *testing.T) {
	m := announcing()
	if m.Announced[0].ID != 7 || m.Announced[1].ID != 9 {
		t.Errorf("not in the order of IDs: %+v", m.Announced)
	}
	for addr, want := range map[string]cluster.NodeID{"a:1": 5, "A:1": 5, "b.Example:2": 9, "b:2": 0, "": 0} {
		if got, taken := m.At(addr, 0); got != want || taken != (want != 0) {
			t.Errorf("at %q is %v, want %v", addr, got, want)
		}
	}
	if _, taken := m.At("b:1", 9); taken {
		t.Error("its own address is taken")
	}
	copied := m.Clone()
	copied.Announced[1].PeerURLs[0] = "http://x:1"
	copied.Withdraw(7)
	if !reflect.DeepEqual(m, announcing()) {
		t.Errorf("a change of a copy made it %+v", m)
	}
}

// TestAdmit checks that Admit ignores the role and alias that a new member
// claims for itself.
func TestAdmit(t *testing.T) {
	m := announcing()
	got := m.Admit(cluster.Member{ID: 1, Name: "b", PeerAddr: "b.example:2", Role: cluster.Voter, Alias: 5, Wanted: cluster.Voter, MovesTo: "z:1"})
	if want := (cluster.Member{ID: 1, Name: "b", PeerAddr: "b.example:2", Role: cluster.Learner, Alias: 9, Wanted: cluster.Learner}); got != want ||
		len(m.Announced) != 1 {
		t.Errorf("admitted as %+v, %+v left", got, m.Announced)
	}
	if known, _ := m.Known(9); known != got || got.KnownAs() != 9 || !AwaitsPromotion(got) {
		t.Errorf("by its alias it is %+v", known)
	}
	again := m.Admit(cluster.Member{ID: 2, Name: "b", PeerAddr: "b.example:2"})
	if again.Alias != 9 || again.Wanted != cluster.Learner {
		t.Errorf("in place of it, one is %+v", again)
	}
	stranger := m.Admit(cluster.Member{ID: 3, Name: "d", PeerAddr: "d:1"})
	if stranger.Alias != 0 || stranger.Wanted != 0 || stranger.KnownAs() != 3 || !AwaitsPromotion(stranger) {
		t.Errorf("one that nobody announced is %+v", stranger)
	}
}

// TestReformDropsAnnouncements checks that Reform drops all announcements and
// makes the remaining member a voter.
func TestReformDropsAnnouncements(t *testing.T) {
	m := announcing()
	only := m.Admit(cluster.Member{ID: 1, Name: "b", PeerAddr: "b:1"})
	m.Reform(only, 1, 20)
	if got, _ := m.Member(1); len(m.Announced) != 0 || len(m.Members) != 1 || got.Role != cluster.Voter || got.Wanted == cluster.Learner || got.Alias != 9 {
		t.Errorf("left: %+v", m)
	}
}
