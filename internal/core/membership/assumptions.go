package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
)

// assumption is a hypothetical event for [Forecast], such as "fail n2".
type assumption struct{ verb, object string }

const assumptionForms = "remove NAME, fail NAME, recover NAME, add [ZONE], add-witness [ZONE], set KEY=VALUE; " +
	"several separated by commas"

var verbs = []string{"remove", "fail", "recover", "add", "add-witness", "set"}

// parseAssumptions parses a comma-separated list of assumptions. Zone lists contain commas too, so an item that doesn't
// start with a known verb continues the previous setting's value.
func parseAssumptions(text string) ([]assumption, error) {
	var all []assumption
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		verb, object, _ := strings.Cut(strings.TrimSpace(part), " ")
		a := assumption{verb, strings.TrimSpace(object)}
		if n := len(all); n > 0 && all[n-1].verb == "set" && !slices.Contains(verbs, verb) {
			all[n-1].object += "," + part
			continue
		}
		if !a.valid() {
			return nil, fmt.Errorf("%q is not a valid assumption: want %s", strings.TrimSpace(part), assumptionForms)
		}
		all = append(all, a)
	}
	return all, nil
}

func (a assumption) valid() bool {
	switch a.verb {
	case "remove", "fail", "recover":
		return a.object != ""
	case "add", "add-witness":
		return true
	case "set":
		key, _, ok := strings.Cut(a.object, "=")
		return ok && key != ""
	}
	return false
}

// changeSettings applies the "set" assumptions to the policy. It applies them
// together, because a setting may be valid only in combination with another setting.
func (x *simulation) changeSettings(all []assumption) error {
	edits := map[string]string{}
	for _, a := range all {
		if key, value, _ := strings.Cut(a.object, "="); a.verb == "set" {
			edits[strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
	}
	edited, err := x.settings.Edited(edits)
	if err == nil {
		err = CheckPolicy(x.assumedMembers(all), x.settings, edited)
	}
	if err != nil && len(edits) > 0 {
		return err
	}
	if _, ok := edits["paused"]; ok || edited.Paused != "" {
		x.Paused = edited.Paused
	}
	x.settings = edited
	return nil
}

// assumedMembers returns the current members, plus the hypothetical members that the assumptions add.
func (x *simulation) assumedMembers(all []assumption) (members []cluster.Member) {
	for _, m := range x.Members {
		members = append(members, m.Member)
	}
	for _, a := range all {
		switch a.verb {
		case "add":
			members = append(members, cluster.Member{Role: cluster.Voter, Zone: a.object})
		case "add-witness":
			members = append(members, cluster.Member{NodeRole: cluster.Witness, Zone: a.object})
		}
	}
	return members
}

func (x *simulation) assume(a assumption) error {
	switch a.verb {
	case "set":
		return nil
	case "add":
		x.add(a.object, cluster.DataNode)
		return nil
	case "add-witness":
		x.add(a.object, cluster.Witness)
		return nil
	}
	i, err := x.findMember(a.object)
	if err != nil {
		return err
	}
	m := &x.Members[i]
	switch a.verb {
	case "fail":
		if m.Active || m.Member.ID == x.Leader {
			m.Active, m.ActiveTicks, m.SilentTicks, m.CaughtUp, m.Snapshotting, m.Stalled = false, 0, 0, false, false, false
		}
	case "recover":
		*m = x.healthyMember(m.Member)
	case "remove":
		x.remove(*m)
	}
	x.elect()
	return nil
}

// remove simulates an operator's removal of m, and sets x.refused if the removal is
// refused. If m is the leader, another voter becomes the leader first.
func (x *simulation) remove(m MemberState) {
	c, why := PlanRemove(x.State, x.policy, m.Member.ID, false)
	if to := x.bestCandidate(c); why == nil && m.Member.ID == x.Leader && to.Member.ID != 0 {
		x.apply(Change{Lead: to.Member.ID}, Why{about(to, diagnose.AskedForLead(x.label(to), name(m)))})
		c, why = PlanRemove(x.State, x.policy, m.Member.ID, false)
	}
	if x.refused = why; why == nil {
		x.apply(c, Why{about(m, diagnose.AskedFor(x.label(m)))})
	}
}

func (x *simulation) add(zone string, role cluster.NodeRole) {
	m := cluster.Member{ID: 1, Name: "new", Zone: zone, Role: cluster.Learner, NodeRole: role}
	for n := 2; slices.ContainsFunc(x.Members, func(o MemberState) bool { return o.Member.Name == m.Name }); n++ {
		m.Name = fmt.Sprintf("new-%d", n)
	}
	for _, o := range x.Members {
		m.ID = max(m.ID, o.Member.ID+1)
	}
	x.Size = cmp.Or(x.Size, strength(x.State).Voters) // as the leader records it
	x.Members = append(x.Members, x.healthyMember(m))
}

func (x *simulation) healthyMember(m cluster.Member) MemberState {
	return MemberState{Member: m, Match: x.LastIndex, Active: true, ActiveTicks: x.policy.StabilityTicks, CaughtUp: true}
}

// findMember returns the index of the member with the given name or ID. A node that
// rejoined with a new disk may be listed twice under one name; findMember then picks
// the newer member.
func (x *simulation) findMember(text string) (int, error) {
	found := -1
	var names []string
	for i, m := range x.Members {
		if m.Member.Name == text && (found < 0 || replaces(m, x.Members[found])) {
			found = i
		}
		names = append(names, name(m))
	}
	if id, err := cluster.ParseNodeID(text); found < 0 && err == nil {
		found = slices.IndexFunc(x.Members, func(m MemberState) bool { return m.Member.ID == id })
	}
	if found < 0 {
		return 0, fmt.Errorf("no member is called %q: the members are %s. The valid assumptions are %s",
			text, strings.Join(names, ", "), assumptionForms)
	}
	return found, nil
}
