package membership

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// maxForecast is the maximum number of changes in a forecast.
const maxForecast = 64

// Forecast returns the changes that [Plan] would make one after the other until
// nothing is left to do, without making any. suppose is "", or a list of
// assumptions separated by commas. Members are given by name or ID:
//
//	remove NAME        an operator removes the member
//	fail NAME          the member stops responding for good
//	recover NAME       the member responds again and is caught up
//	add [ZONE]         a new member joins, in that zone, and catches up
//	add-witness [ZONE] the same for a witness
//	set KEY=VALUE      a setting of the policy is changed, see cluster.PolicyKeys
//
// Settings are changed first, the other assumptions apply in the given order. Time
// advances when the next change needs it. Active members stay active, silent ones
// silent, and members that lag go on lagging. A change in flight counts as done.
//
// tick is the length of a tick. An error means that suppose is invalid.
func Forecast(s State, p cluster.Policy, tick cluster.Duration, suppose string) (event.Forecast, error) {
	f := event.Forecast{If: suppose, Changes: []event.ForecastStep{}, Waiting: []event.Reason{}, Before: strength(s), After: strength(s)}
	all, err := parseAssumptions(suppose)
	if err != nil {
		return f, err
	}
	x := simulation{State: s, settings: p}
	// The simulation changes members in place, and must not touch the caller's state.
	x.Members = slices.Clone(s.Members)
	x.Joint, x.Pending = false, false
	if err := x.changeSettings(all); err != nil {
		return f, err
	}
	x.policy = PolicyOf(x.settings, tick)
	for _, a := range all {
		if err := x.assume(a); err != nil {
			return f, err
		}
		if x.refused != nil {
			f.Refused = x.refused
			return f, nil
		}
	}
	x.run()
	x.waiting = slices.Concat(x.whyDegraded(cmp.Or(s.Size, f.Before.Voters)), x.waiting)
	f.Changes, f.Waiting, f.After = append(f.Changes, x.steps...), append(f.Waiting, x.waiting...), strength(x.State)
	return f, nil
}

// simulation is a copy of the cluster's state on which [Forecast] tries out membership changes.
type simulation struct {
	State
	settings   cluster.Policy
	policy     Policy // from settings
	steps      []event.ForecastStep
	waiting    Why           // why nothing more happens
	refused    *event.Reason // why an assumed removal is refused
	ticks      int           // since the forecast began
	prefix     string        // text before the next step: how much time has passed
	leaderless bool          // no voter is left that could lead
}

func (x *simulation) run() {
	idle := false // no change since the time last advanced
	for len(x.steps) < maxForecast {
		c, why := x.plan()
		if !c.Empty() {
			x.apply(c, why)
			idle = false
			continue
		}
		if !idle || !sameReasons(why, x.waiting) {
			x.waiting = why
		}
		idle = true
		if !x.advance() {
			return
		}
	}
}

// plan calls Plan on the simulated cluster. If the cluster has no leader, it returns
// an empty change with the reason that there is no quorum.
func (x *simulation) plan() (Change, Why) {
	if x.leaderless {
		v := newView(x.State, x.policy)
		return Change{}, Why{v.whyNoQuorum()}
	}
	return Plan(x.State, x.policy)
}

// sameReasons reports whether a and b have the same codes for the same members.
// Their texts may differ, because they contain durations.
func sameReasons(a, b Why) bool {
	return slices.EqualFunc(a, b, func(x, y event.Reason) bool { return x.Code == y.Code && x.Peer == y.Peer })
}

// apply adds a change to the forecast and makes it in the simulated cluster.
func (x *simulation) apply(c Change, why Why) {
	step := event.ForecastStep{Text: x.prefix + x.describe(c), Why: []event.Reason{}, Promote: c.Promote,
		Demote: c.Demote, Remove: c.Remove, Lead: c.Lead}
	for _, r := range why {
		if r.Peer != 0 && c.affects(r.Peer) {
			step.Why = append(step.Why, r)
		}
	}
	x.steps, x.prefix = append(x.steps, step), ""
	x.Members = slices.DeleteFunc(x.Members, func(m MemberState) bool { return slices.Contains(c.Remove, m.Member.ID) })
	x.Removed = slices.Concat(x.Removed, c.Remove)
	for i := range x.Members {
		switch m := &x.Members[i].Member; {
		case slices.Contains(c.Promote, m.ID):
			m.Role = cluster.Voter
		case slices.Contains(c.Demote, m.ID):
			m.Role = cluster.Learner
		}
	}
	if c.Lead != 0 {
		x.Leader = c.Lead
	}
	x.elect()
}

// elect chooses a new leader if the current leader has failed or is no longer a voter.
func (x *simulation) elect() {
	m, ok := find(x.Members, x.Leader)
	if x.Leader == 0 && !x.leaderless || ok && m.Active && m.Member.Role == cluster.Voter {
		return
	}
	best := x.bestCandidate(Change{})
	x.Leader, x.leaderless = best.Member.ID, best.Member.ID == 0
	if !x.leaderless && strength(x.State).Survives >= 0 {
		text := x.prefix + "another voter is elected leader, say " + x.label(best)
		x.steps = append(x.steps, event.ForecastStep{Text: text, Why: []event.Reason{}})
		x.prefix = ""
	}
}

// bestCandidate returns the active voter with the longest log, other than the leader
// and the members that c affects.
func (x *simulation) bestCandidate(c Change) (best MemberState) {
	for _, m := range x.Members {
		if m.Member.Role == cluster.Voter && isCurrentCopy(m) && m.Member.ID != x.Leader && !c.affects(m.Member.ID) &&
			(best.Member.ID == 0 || m.Match > best.Match) {
			best = m
		}
	}
	return best
}

// advance moves the simulated time to the policy's next deadline. It returns false if there is none.
func (x *simulation) advance() bool {
	next := 0
	until := func(have, want int) {
		if d := want - have; d > 0 && (next == 0 || d < next) {
			next = d
		}
	}
	for _, m := range x.Members {
		if m.Active || m.Member.ID == x.Leader {
			until(m.ActiveTicks, x.policy.StabilityTicks)
			continue
		}
		until(m.SilentTicks, x.policy.DeadTicks)
		until(m.SilentTicks, x.policy.RemoveTicks)
		if m.Unseen {
			until(m.SilentTicks, x.policy.LearnerExpiryTicks)
		}
	}
	for i := range x.Members {
		if m := &x.Members[i]; m.Active || m.Member.ID == x.Leader {
			m.ActiveTicks += next
		} else {
			m.SilentTicks += next
		}
	}
	x.ticks += next
	x.prefix = "after " + span(x.ticks, x.policy.Tick) + ": "
	return next > 0
}

func strength(s State) event.Strength {
	v := newView(s, Policy{})
	out := event.Strength{Voters: len(v.voters), Active: countActive(v.voters), Learners: len(v.learners)}
	out.Quorum = majority(out.Voters)
	// Compute how many more voters may fail. A quorum must remain, and so must one voter that has all acknowledged
	// writes and can lead.
	out.Survives = min(out.Active-out.Quorum, len(where(v.voters, isCurrentCopy))-1)
	return out
}
