package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// operators holds the simulated operators, who request membership changes through any member.
type operators struct {
	w        *World
	requests []*request // in the order in which they were made
}

// request is a membership or policy change that a simulated operator has requested.
type request struct {
	o     *operators
	p     *process // the member that is asked
	what  string
	c     wire.Change
	until instant
	sent  instant // when the request was last sent
	over  bool
}

// open reports whether the operator still waits for a response.
func (r *request) open() bool { return !r.over && r.p.alive() }

// mayBeQueued reports whether the request may still be pending at the leader. A request can outlive the member that
// forwarded it.
func (r *request) mayBeQueued() bool { return !r.over && r.o.w.now < r.sent+5*second }

// waiting returns the number of operators' requests that still wait for a response.
func (o *operators) waiting() (n int) {
	for _, r := range o.requests {
		if r.open() {
			n++
		}
	}
	return n
}

// ask sends the change c to p, and retries until the response is final. Like muster's own
// commands, it uses one request ID for all attempts.
func (o *operators) ask(p *process, what string, c wire.Change) {
	c.Request = fmt.Sprintf("operator-%d", len(o.requests)+1)
	if c.Why == "" {
		c.Why = whyAsked
	}
	r := &request{o: o, p: p, what: what, c: c, until: o.w.now + 20*second}
	o.requests = append(o.requests, r)
	o.w.logf("operator at %s: %s", p.node.host, what)
	r.try()
	p.settle()
}

// try sends the request once. If the response is not final, it is sent again later.
func (r *request) try() {
	if !r.open() {
		return
	}
	if !r.p.m.InCluster() {
		r.over = true
		return
	}
	r.sent = r.o.w.now
	answered := false
	answer := func(x wire.ChangeReply) {
		if !answered && r.open() {
			answered = true
			r.answer(x)
		}
	}
	r.p.m.Change(r.c, answer)
	r.p.m.Drive()
	r.p.input("operator's timeout", 3*second, func() {
		answer(wire.ChangeReply{Status: wire.ChangeUnknown, Code: "timeout", Reason: "no answer in time"})
	})
}

func (r *request) answer(x wire.ChangeReply) {
	w := r.o.w
	if final := x.Status == wire.ChangeApplied || x.Status == wire.ChangeRefused; !final && w.now < r.until {
		w.schedule(100*millisecond, "operator", r.p, r.try)
		return
	}
	r.over = true
	w.logf("operator at %s: %s: %s %s %s", r.p.node.host, r.what, x.Status, x.Code, x.Reason)
	w.saw("an operator heard " + string(x.Status))
	if x.Code == "below_floor" {
		w.saw(floorRefused)
	}
	if x.Status == wire.ChangeApplied {
		w.after(0, "look", func() { r.o.applied(r.p, r.c, x) }) // after the member has published its new status
	}
}

// applied is called when p learns from reply r that change c was applied. It checks that the members removed by c are
// gone. If p is one of them, it stops p, unless p is the leader.
func (o *operators) applied(p *process, c wire.Change, r wire.ChangeReply) {
	for _, s := range c.Steps {
		if s.Op != wire.OpRemove {
			continue
		}
		if o.isMember(s.Member.ID) {
			o.w.fail("%s was told that %s is removed at index %d, but it isn't as of %d", p, s.Member.ID, r.Index, o.w.checker.latestAt)
		}
		if p.alive() && s.Member.ID == p.self.NodeID && p.view.Status.Leader != p.self.NodeID {
			p.m.Left(r.Index)
			p.settle()
		}
	}
}

// join starts another machine, which asks to join.
func (o *operators) join() {
	w := o.w
	if len(w.nodes) >= maxNodes {
		return
	}
	n := w.add(formation.JoinOnly, w.hosts())
	w.logf("operator: %s is to join", n.host)
	n.start()
}

// remove removes a member.
func (o *operators) remove(p *process, id cluster.NodeID, name string) {
	o.ask(p, "remove "+name, wire.Change{Steps: []wire.Step{{Op: wire.OpRemove, Member: cluster.Member{ID: id}}}})
}

// removeBelowFloor removes a member even if too few voters remain.
func (o *operators) removeBelowFloor(p *process, id cluster.NodeID, name string) {
	steps := []wire.Step{{Op: wire.OpRemove, Member: cluster.Member{ID: id}, BelowFloor: true}}
	o.ask(p, "remove "+name+" whatever the floor", wire.Change{Steps: steps, Why: whyBelowFloor})
}

// transfer transfers leadership to a member.
func (o *operators) transfer(p *process, id cluster.NodeID, name string) {
	o.ask(p, "transfer to "+name, wire.Change{Steps: []wire.Step{{Op: wire.OpTransfer, Member: cluster.Member{ID: id}}}})
}

// lost returns the members whose disk is gone.
func (o *operators) lost() []cluster.Member {
	var out []cluster.Member
	for _, m := range o.w.checker.latest.Members {
		n := o.w.checker.owners[m.Incarnation]
		if n == nil || n.inc != m.Incarnation || n.stale {
			out = append(out, m)
		}
	}
	return out
}

// mayWipe reports whether the cluster survives the loss of a node's disk: no change
// is pending, all other members are running and up to date, and a majority remains.
func (o *operators) mayWipe(n *node) bool {
	t := &o.w.checker
	if o.waiting() > 0 || len(t.latest.Leaving) > 0 || len(o.lost()) > 0 {
		return false
	}
	if slices.ContainsFunc(o.w.nodes, (*node).lacksEntries) {
		return false
	}
	voters := t.latest.Voters()
	if t.latestAt == 0 { // still founding, or just founded
		return o.w.plan.founders > 2 && !slices.ContainsFunc(o.w.nodes, func(n *node) bool { return n.lives > 0 })
	}
	// Keep the data of at least one founding node. If all had empty disks, they could create a second cluster; see
	// "Limits" in docs/operate/members/formation.md.
	seeds := o.w.nodes[:o.w.plan.founders]
	knowsCluster := func(x *node) bool { return x != n && !t.clusterOf[x.inc].IsZero() }
	if len(seeds) > 1 && slices.Contains(seeds, n) && !slices.ContainsFunc(seeds, knowsCluster) {
		return false
	}
	if _, ok := t.latest.Member(n.inc.NodeID()); !ok {
		return true // it has no data to lose
	}
	if len(voters) < 3 {
		return false
	}
	for _, m := range t.latest.Members {
		x := t.owners[m.Incarnation]
		if x == n {
			continue
		}
		if x == nil || !x.up() || x.proc.view == nil {
			return false
		}
		s := x.proc.view.Status
		applied := s.Applied == t.committed() && s.Last == t.committed()
		if x.isWitness() {
			applied = s.Applied >= t.lastConfChange && s.Last <= t.committed()
		}
		if s.Joint || !applied || s.Leader == 0 {
			return false
		}
	}
	return true
}

// settings lists the edits that simulated operators make to the cluster's policy. One edit is invalid on purpose.
var settings = []map[string]string{
	{"target-voters": "1"},
	{"target-voters": "3"}, {"target-voters": "3"},
	{"target-voters": "5"}, {"target-voters": "5"},
	{"target-voters": ""},
	{"floor": "1"}, {"floor": "2"}, {"floor": "3"},
	{"floor": ""}, {"floor": ""},
	{"dead-after": "2s"}, {"dead-after": "5s"}, {"dead-after": "never"},
	{"dead-after": "2s", "remove-after": "5s"},
	{"remove-after": ""},
	{"leader-zones": "z1"}, {"leader-zones": "z3,z2"},
	{"leader-zones": ""},
	{"stability": "1500ms"}, {"stability": ""},
	{"target-voters": "3", "floor": "5"},
}

// setPolicy makes a simulated operator edit the cluster's policy.
func (w *World) setPolicy(f Fault) {
	w.ops.set(w.node(f.A).member(), settings[f.N%uint64(len(settings))])
}

// pauseChanges pauses automatic changes of the membership.
func (w *World) pauseChanges(f Fault) {
	w.ops.set(w.node(f.A).member(), map[string]string{"paused": "by hand"})
}

func (w *World) resumeChanges(f Fault) {
	w.ops.set(w.node(f.A).member(), map[string]string{"paused": ""})
}

// set asks p to change the given policy settings.
func (o *operators) set(p *process, edits map[string]string) {
	if p == nil {
		return
	}
	var words []string
	for _, key := range slices.Sorted(maps.Keys(edits)) {
		words = append(words, key+"="+edits[key])
	}
	o.ask(p, "policy "+strings.Join(words, " "), wire.Change{Policy: edits})
}

// announce simulates `etcdctl member add` or `muster approve`, usually with the address of the next
// node that will be created.
func (w *World) announce(f Fault) {
	p := w.node(f.A).member()
	if p == nil {
		return
	}
	at := host(len(w.nodes))
	if f.N%8 == 0 {
		at = w.node(f.B).host // there may be a member at this address
	}
	a := cluster.Announced{ID: cluster.NodeID(f.N), PeerURLs: []string{"http://" + at}, Learner: f.N%3 > 0}
	if !a.Learner && f.B%4 == 0 {
		a.At = cluster.Approval
	}
	w.ops.ask(p, "announce "+at, wire.Change{Steps: []wire.Step{{Op: wire.OpAnnounce, Member: cluster.Member{ID: a.ID}, Announced: &a}}})
}

// withdraw asks to undo an earlier `member add`. The added node may have joined in the
// meantime.
func (w *World) withdraw(f Fault) {
	p := w.node(f.A).member()
	if p == nil || len(p.view.Membership.Announced) == 0 || len(w.ops.lost()) > 0 {
		return
	}
	all := p.view.Membership.Announced
	a := all[f.B%len(all)]
	w.ops.remove(p, a.ID, "the member announced at "+a.Addrs()[0])
}

// promote asks for the promotion of a member, which may be a voter already.
func (w *World) promote(f Fault) {
	p := w.node(f.A).member()
	if p == nil {
		return
	}
	ms := p.view.Membership.Members
	held := slices.IndexFunc(ms, func(m cluster.Member) bool { return m.Wanted == cluster.Learner })
	if held < 0 || f.N%2 == 0 {
		held = f.B % len(ms)
	}
	w.ops.promote(p, ms[held])
}

// promote asks p to promote the member m. If m was added with `member add`, the request uses the ID which that command
// has returned.
func (o *operators) promote(p *process, m cluster.Member) {
	o.ask(p, "promote "+m.Name, wire.Change{Steps: []wire.Step{{Op: wire.OpVote, Member: cluster.Member{ID: m.KnownAs()}}}})
}

// isMember reports whether id belongs to a member, or to a node that was added with `member add` and has not joined
// yet.
func (o *operators) isMember(id cluster.NodeID) bool {
	t := &o.w.checker
	_, known := t.latest.Known(id)
	_, announced := t.latest.Announcement(id)
	_, removed := t.latest.Tombstone(id)
	_, wasMember := t.ever[id]
	return known || announced || wasMember && !removed
}

// checkAskedFor checks that only an operator's request promotes a member added with `member add --learner`.
func (t *checker) checkAskedFor(w *World, id cluster.NodeID, at uint64, before *replicated.Membership) {
	m, _ := before.Member(id)
	if m.Wanted != cluster.Learner {
		return
	}
	if w.ops.askedFor(wire.OpVote, m) {
		w.saw(promotedByName)
		return
	}
	w.fail("%s was announced as a learner and is promoted at index %d, though nobody asked for it", m.Name, at)
}

// askedFor reports whether an operator has ever requested the operation for the member m.
func (o *operators) askedFor(op wire.ChangeOp, m cluster.Member) bool {
	return slices.ContainsFunc(o.requests, func(r *request) bool {
		s := r.c.Steps
		return len(s) == 1 && s[0].Op == op && (s[0].Member.ID == m.ID || s[0].Member.ID == m.Alias)
	})
}
