package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reach"
)

// seenBy builds what members say of their links. "a-b" means that a's connection
// to b stands and b hears a; what isn't listed is broken for a minute.
func seenBy(heard string, links ...string) (*State, map[cluster.NodeID]*reach.Report) {
	s := &State{}
	ids := map[string]cluster.NodeID{"a": 1, "b": 2, "c": 3}
	for _, name := range []string{"a", "b", "c"} {
		s.Membership.Members = append(s.Membership.Members,
			cluster.Member{ID: ids[name], Name: name, Role: cluster.Voter, PeerAddr: name + ":1"})
	}
	seen := map[cluster.NodeID]*reach.Report{}
	for from, id := range ids {
		if !strings.Contains(heard, from) {
			continue
		}
		r := &reach.Report{Self: id, Name: from}
		for to, peer := range ids {
			if to == from {
				continue
			}
			l := reach.Link{Peer: peer, For: 60_000, Heard: 60_000, Err: "no route"}
			if slices.Contains(links, from+"-"+to) {
				l.Connected, l.Err = true, ""
			}
			if slices.Contains(links, to+"-"+from) {
				l.Heard = 100
			}
			r.Links = append(r.Links, l)
		}
		seen[id] = r
	}
	return s, seen
}

// TestLinksTold: what is told of links, by who was heard and what works.
func TestLinksTold(t *testing.T) {
	all := []string{"a-b", "b-a", "a-c", "c-a", "b-c", "c-b"}
	but := func(broken ...string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(broken, s) })
	}
	for _, x := range []struct {
		heard string
		links []string
		want  []string // code, and words of the text
	}{
		{"abc", all, nil},
		{"abc", but("b-c"), []string{"one_way_link: c has heard nothing from b for 1m, but b hears c: no route"}},
		{"abc", but("c-b"), []string{"one_way_link: b has heard nothing from c for 1m, but c hears b: no route"}},
		{"ab", but("b-c"), []string{"one_way_link: c has heard nothing from b for 1m, but b hears c: no route"}},
		{"abc", but("b-c", "c-b"), []string{"link_down: b and c can't reach each other for 1m: no route"}},
		{"ab", but("b-c", "c-b", "a-c", "c-a"), []string{"peer_unreachable: c at c:1 can't be reached by a and b for 1m: no route"}},
		{"a", but("b-c", "c-b", "a-c", "c-a"), []string{"peer_unreachable: c at c:1 can't be reached by a for 1m: no route"}},
		{"a", but("a-b"), []string{"one_way_link: b has heard nothing from a for 1m, but a hears b: no route"}},
	} {
		s, seen := seenBy(x.heard, x.links...)
		var got []string
		for _, r := range whyLinks(s, seen) {
			got = append(got, r.Code+": "+r.Text)
			if r.WayOut == "" {
				t.Errorf("%s has no way out", r.Code)
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(x.want) {
			t.Errorf("heard %s, without %v:\n got %q\nwant %q", x.heard, len(all)-len(x.links), got, x.want)
		}
	}
}

// TestYoungLinksNotTold: one direction of a link always comes up first.
func TestYoungLinksNotTold(t *testing.T) {
	s, seen := seenBy("abc", "a-b", "b-a", "a-c", "c-a", "c-b")
	for _, r := range seen {
		for i := range r.Links {
			r.Links[i].For = min(r.Links[i].For, reportDelay-1)
		}
	}
	if got := whyLinks(s, seen); len(got) > 0 {
		t.Errorf("told: %v", got)
	}
}

// TestRefusedLinksNotTold: that one refuses the other is told by both of them.
func TestRefusedLinksNotTold(t *testing.T) {
	s, seen := seenBy("abc", "a-b", "b-a", "a-c", "c-a")
	for i := range seen[2].Links {
		if seen[2].Links[i].Peer == 3 {
			seen[2].Links[i].Refused = true
		}
	}
	if got := whyLinks(s, seen); len(got) > 0 {
		t.Errorf("told: %v", got)
	}
}

// A member of release 0.6.0 reports no settings, and one of a later release may report more.
func TestOnlyReportedSettingsAreCompared(t *testing.T) {
	s, seen := seenBy("abc")
	seen[1].Settings = map[string]string{"--max-txn-ops": "128", "--later": "1"}
	seen[2].Settings = map[string]string{"--max-txn-ops": "128"}
	if got := whySettingsDiffer(s, seen); len(got) > 0 {
		t.Errorf("got %v, want no reason", got)
	}
	seen[2].Settings["--later"] = "2"
	if got := whySettingsDiffer(s, seen); len(got) != 1 || got[0].Text != "the members differ in --later: 1 on a; 2 on b" {
		t.Errorf("got %v", got)
	}
}

// A learner holds no elections, so it may name a leader that has stopped.
func TestStoppedLeaderIsNotSaidToLead(t *testing.T) {
	s, seen := seenBy("ab", "a-b", "b-a")
	seen[1].Election.Leaderless, seen[2].Leader = 60_000, 3
	if got := whyLeaderNotHeard(s, seen); len(got) > 0 {
		t.Errorf("got %v, want no reason", got)
	}
}
