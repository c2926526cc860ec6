package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/replicated"
)

// These are the time limits for recovering from the last fault. Every run must elect a leader within maxLeaderTime, and
// most do within usualLeaderTime; see Result.LateLeader.
const (
	election        = electionTicks * 100 * millisecond
	usualLeaderTime = 4 * election
	maxLeaderTime   = 16 * election
	settleTime      = 120 * second
	maxLeaseTime    = 3*longestLease*second + maxLeaderTime // until an unrenewed lease must have expired
)

// heal ends all faults and checks that the cluster recovers: it has a leader, no
// joint configuration and no pending proposals, and all nodes are members with the
// same state.
func (w *World) heal() {
	w.logf("all faults end")
	w.healing = true
	w.clients.stopped = true
	w.net.repair()
	w.triggers = nil
	for _, n := range w.nodes {
		n.skew = 1
		n.resume()
		n.repairDisk()
		if n.up() {
			n.disk.attach(n.proc)
		}
	}
	w.startAll()
	begun := w.now
	w.await(maxLeaderTime, w.led)
	if w.failure != "" {
		w.fail("no leader %v s after the last fault\n%s", maxLeaderTime/second, w)
		return
	}
	w.leaderTook = w.now - begun
	w.await(maxLeaseTime, w.leasesLeft)
	w.await(settleTime, func() string { return cmp.Or(w.leasesLeft(), w.settled()) }) // a lease may have been granted late
}

// await runs the simulation until cond returns "", and fails if that takes longer than the
// given duration.
func (w *World) await(most instant, cond func() string) {
	until := w.now + most
	why := ""
	for w.failure == "" {
		if why = cond(); why == "" {
			return
		}
		if w.now >= until {
			w.fail("%d s after the last fault: %s\n%s", most/second, why, w)
			return
		}
		w.runUntil(w.now + 100*millisecond)
		w.updateSeeds()
		w.resolveNames()
		w.resolveDoubts()
		w.allowFewerCopies()
		w.startAll() // processes may still end because of earlier faults
	}
}

// updateSeeds acts as an operator who repairs outdated seed lists. If a node knows no
// leader and none of its seeds responds, the node is killed, to restart with the current
// addresses.
func (w *World) updateSeeds() {
	for _, n := range w.nodes {
		served := slices.ContainsFunc(n.seeds, func(seed string) bool { return seed != n.host && w.serves(seed) })
		if n.gone || !n.up() || n.proc.view.Status.Leader != 0 || w.checker.latestAt == 0 || served || slices.Equal(n.seeds, w.hosts()) {
			continue
		}
		w.logf("operator: %s is told other addresses", n.host)
		n.kill()
		n.mode, n.seeds = formation.JoinOnly, w.hosts()
	}
}

// serves reports whether a member answers at the address.
func (w *World) serves(host string) bool {
	return slices.ContainsFunc(w.running(), func(p *process) bool { return p.node.host == host && p.m.InCluster() })
}

// leader returns the leader with the highest term, or nil.
func (w *World) leader() *process {
	var l *process
	for _, p := range w.running() {
		if p.alive() && p.view.Status.State == "leader" && (l == nil || p.view.Status.Term > l.view.Status.Term) {
			l = p
		}
	}
	return l
}

// led checks that a majority follows one leader. It describes the problem, or returns "" if there is none.
func (w *World) led() string {
	l := w.leader()
	if l == nil {
		return "nobody leads"
	}
	follow, voters := 0, l.view.Membership.Voters()
	for _, id := range voters {
		m, _ := l.view.Membership.Member(id)
		if n := w.checker.owners[m.Incarnation]; n != nil && n.up() && n.proc.alive() && n.proc.view.Status.Leader == l.self.NodeID {
			follow++
		}
	}
	if follow <= len(voters)/2 {
		return fmt.Sprintf("%s leads, but only %d of %d voters follow", l, follow, len(voters))
	}
	return ""
}

// settled returns "" if the cluster has recovered completely, and otherwise what is
// missing.
func (w *World) settled() string {
	if why := w.led(); why != "" {
		return why
	}
	l := w.leader()
	s := &l.view.Status
	switch {
	case s.Joint || len(l.view.Membership.Leaving) > 0:
		return "the configuration is joint"
	case s.Applied != s.Last || s.Applied != w.checker.committed():
		return fmt.Sprintf("%s leads with %d applied, %d in its log, %d committed", l, s.Applied, s.Last, w.checker.committed())
	case w.ops.waiting() > 0, slices.ContainsFunc(w.ops.requests, (*request).mayBeQueued):
		return "an operator waits for an answer"
	case l.leaseKeeper != nil && l.leaseKeeper.l.Term() != s.Term:
		return fmt.Sprintf("%s leads, and has not taken the leases over", l)
	case slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.DiskStalled > 0 }):
		return "a disk still counts as stalled"
	}
	for _, n := range w.nodes {
		if n.gone {
			continue
		}
		if why := w.unsettled(n, l); why != "" {
			return n.host + " " + why
		}
	}
	return w.unfinished(l)
}

// unsettled describes why n is not yet a healthy member, or returns "" if it is healthy. l
// is the leader.
func (w *World) unsettled(n *node, l *process) string {
	switch p := n.proc; {
	case p == nil || !p.alive():
		return "is down"
	case !p.m.InCluster():
		why := ""
		for _, r := range p.view.Why {
			why += "; " + r.Text
		}
		return "is no member" + why
	case !slices.ContainsFunc(l.view.Membership.Members, func(m cluster.Member) bool { return m.ID == p.self.NodeID }):
		return "was removed and doesn't know it"
	case !p.known(l):
		return "has another address, zone or name than the membership lists"
	case p.view.Status.Applied != l.view.Status.Applied:
		return fmt.Sprintf("has applied %d of %d", p.view.Status.Applied, l.view.Status.Applied)
	case p.view.Status.Leader != l.self.NodeID:
		return "follows another leader"
	case !n.isWitness() && p.machine.at() != w.checker.committed():
		return fmt.Sprintf("has a machine at %d of %d", p.machine.at(), w.checker.committed())
	case p.machine.differs(&w.checker) != "":
		w.fail("%s has another state than the log makes: %s", p, p.machine.differs(&w.checker))
	case len(p.waiting)+len(p.reading) > 0:
		return "has clients that wait"
	}
	return ""
}

// known reports whether the leader l lists p under its current address, zone and name.
func (p *process) known(l *process) bool {
	m, _ := l.view.Membership.Member(p.self.NodeID)
	return m.PeerAddr == p.self.PeerAddr && m.Zone == p.self.Zone && m.Name == p.self.Name
}

// String describes the state of all nodes, for use in failure messages.
func (w *World) String() string {
	var b strings.Builder
	for _, n := range w.nodes {
		if !n.up() {
			fmt.Fprintf(&b, "  %s: down, gone %v, disk of %s\n", n.host, n.gone, n.inc.NodeID())
			continue
		}
		p := n.proc
		s := &p.view.Status
		fmt.Fprintf(&b, "  %s %s: %s %s term %d leader %s applied %d committed %d log %d-%d joint %v\n",
			n.host, p.self.NodeID, p.view.Stage, s.State, s.Term, s.Leader, s.Applied, s.Committed, s.First, s.Last, s.Joint)
		for _, m := range s.Members {
			fmt.Fprintf(&b, "      %s %s %s match %d active %v %s\n", m.Name, m.ID, m.Role, m.Match, m.Active, m.Progress)
		}
		for _, r := range p.view.Why {
			fmt.Fprintf(&b, "      why: %s: %s\n", r.Code, r.Text)
		}
	}
	return b.String()
}

// unfinished describes an automatic membership change or leadership transfer that the leader l has yet to make, or
// returns "" if none remains.
func (w *World) unfinished(l *process) string {
	m := &l.view.Membership
	if m.Policy.Paused != "" {
		if w.ops.waiting() == 0 {
			w.ops.set(l.node.member(), map[string]string{"paused": ""})
		}
		return "changes are paused"
	}
	w.addForMove(m)
	if lost := w.ops.lost(); len(lost) > 0 {
		return fmt.Sprintf("%s is a member, but its disk is lost", lost[0].Name)
	}
	for _, s := range w.stops {
		if s.open() {
			return fmt.Sprintf("%s is being stopped", s.p.node.host)
		}
	}
	for _, x := range m.Members {
		if x.Wanted == cluster.Learner && x.NodeRole != cluster.ReadReplica && m.Policy.VotesIn(x.Zone) {
			if w.ops.waiting() == 0 {
				w.ops.promote(l, x)
			}
			return fmt.Sprintf("%s is to be promoted by name", x.Name)
		}
		if _, isMember := m.Member(x.Replaces); isMember {
			return fmt.Sprintf("%s replaces a member that is still there", x.Name)
		}
	}
	if n := votersOutside(m); n > 0 {
		return fmt.Sprintf("%d voters are outside voter-zones", n)
	}
	if d := l.view.Status.Degraded; d != nil && len(d.Lacking) > 0 {
		return "the cluster is degraded"
	}
	return cmp.Or(w.checkVoterCount(m), w.checkZones(l, m), w.checkLeaderZone(l, m), w.checkNoPlan(l))
}

// checkVoterCount returns "" if m has as many voters as the policy requires, and otherwise describes the mismatch. A
// cluster with two voters may keep both. After an operator has removed a member or transferred leadership to a learner,
// any number up to the setting target-voters is allowed. Its default doesn't apply if a member was added as a voter.
func (w *World) checkVoterCount(m *replicated.Membership) string {
	voters, want, floor := len(m.Voters()), w.targetOf(m), w.floorOf(m)
	requested := slices.ContainsFunc(m.Members, func(x cluster.Member) bool { return x.Wanted == cluster.Voter })
	policy := m.Policy.Or(w.plan.policy)
	if requested {
		policy.TargetVoters = cmp.Or(policy.TargetVoters, len(m.Members))
	}
	changed := len(m.Removed) > 0 || m.Size > 0 || requested
	kept := voters <= max(2, policy.MinCopies+1) || changed && voters <= cmp.Or(policy.TargetVoters, cluster.DefaultTargetVoters)
	if voters < want || voters > max(want, floor+1-floor%2) && !kept {
		return fmt.Sprintf("%d members vote, and %d should, with a floor of %d", voters, want, floor)
	}
	return ""
}

// checkZones describes the problem if swapping a voter with a learner would spread the
// voters better over the zones, and otherwise returns "". A cluster with two voters is
// exempt, because it would lose its quorum if the new voter failed.
func (w *World) checkZones(l *process, m *replicated.Membership) string {
	if len(m.Voters()) == 2 {
		return ""
	}
	zone := func(x cluster.Member) string { return cmp.Or(x.Zone, x.ID.String()) }
	votes := map[string]int{}
	for _, x := range m.Members {
		if x.Role == cluster.Voter {
			votes[zone(x)]++
		}
	}
	for _, out := range m.Members {
		for _, in := range m.Members {
			if out.Role != cluster.Voter || out.ID == l.self.NodeID || in.Role != cluster.Learner || !w.mayVote(m, in, out) {
				continue
			}
			if out.IsWitness() && !in.IsWitness() && (zone(out) == zone(in) || votes[zone(out)] > votes[zone(in)]) {
				return fmt.Sprintf("the witness %s votes, and %s, which has the data, doesn't", out.Name, in.Name)
			}
			if votes[zone(out)] > votes[zone(in)]+1 {
				return fmt.Sprintf("%s, in a zone with %d votes, votes, and %s, in one with %d, doesn't", out.Name, votes[zone(out)], in.Name, votes[zone(in)])
			}
		}
	}
	return ""
}

// checkLeaderZone describes the problem if the policy's LeaderZones ranks another voter's
// zone above the zone of the leader l. Otherwise it returns "".
func (w *World) checkLeaderZone(l *process, m *replicated.Membership) string {
	zones := m.Policy.Or(w.plan.policy).LeaderZones
	rank := func(x cluster.Member) int {
		if i := slices.Index(zones, x.Zone); i >= 0 {
			return i
		}
		return len(zones)
	}
	self, _ := m.Member(l.self.NodeID)
	for _, x := range m.Members {
		if x.Role == cluster.Voter && !x.IsWitness() && rank(x) < rank(self) {
			return fmt.Sprintf("%s leads from zone %q, and %s in %q votes", self.Name, self.Zone, x.Name, x.Zone)
		}
	}
	return ""
}

// checkNoPlan returns "" if the leader l plans no further membership change, and otherwise
// describes the problem.
func (w *World) checkNoPlan(l *process) string {
	f, err := l.m.Forecast("")
	switch {
	case err != nil:
		return err.Error()
	case len(f.Changes) > 0:
		return "the roster has something to do: " + f.Changes[0].Text
	}
	return ""
}

// checkQuiet checks that the recovered cluster makes no further changes.
func (w *World) checkQuiet() {
	if w.failure != "" {
		return
	}
	at, term := w.checker.committed(), w.checker.term
	w.runUntil(w.now + 2*second)
	if w.failure == "" && (at != w.checker.committed() || term != w.checker.term) {
		w.fail("the cluster was idle at index %d in term %d, and %d s later it is at %d in term %d\n%s", at, term, 2, w.checker.committed(), w.checker.term, w)
	}
}
