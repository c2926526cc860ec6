package diagnose

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reach"
)

// Survey compares this member's state with the reports of the other members, and explains
// the problems that no member can see alone: broken connections, members that don't hear
// the leader, split votes, and settings that differ. A report is nil if its member has not responded.
func Survey(s *State, reports []*reach.Report) []event.Reason {
	if Halted(s.Core) {
		return nil
	}
	seen := map[cluster.NodeID]*reach.Report{s.Reach.Self: &s.Reach}
	hasLeader := s.Reach.Leader != 0
	for _, r := range reports {
		if r != nil {
			seen[r.Self] = r
			hasLeader = hasLeader || r.Leader != 0
		}
	}
	out := append(whyLinks(s, seen), whyLeaderNotHeard(s, seen)...)
	if !hasLeader {
		votes, term := votesOf(seen)
		out = append(out, splitReason(votes, term, len(s.Membership.Voters()), s.name)...)
	}
	return append(out, whySettingsDiffer(s, seen)...)
}

const unknownCause = "the cause is not known"

// direction says whether the messages of one member arrive at another.
type direction struct {
	known, works bool   // works is valid if known is true
	undecided    bool   // the connection is open, but the receiver may have frozen a moment ago
	millis       int64  // how long the messages have not arrived
	err          string // error of the sender
}

// directionFrom returns what is known about the messages from one member to another. The
// receiver's report counts more than the sender's, because the sender can't know whether its
// messages arrive. seen holds the reports of all members that have responded.
func directionFrom(from, to cluster.NodeID, seen map[cluster.NodeID]*reach.Report) direction {
	var w direction
	if r := seen[from]; r != nil {
		if l, ok := r.Link(to); ok {
			w = direction{known: true, works: l.Connected, undecided: l.Connected && !l.Reaches(), millis: l.For, err: l.Err}
		}
	}
	if r := seen[to]; r != nil {
		if l, ok := r.Link(from); ok {
			silence := l.Silence()
			if w.known {
				silence = min(silence, w.millis) // the sender may have only just started or connected
			}
			w.known, w.works, w.undecided, w.millis = true, l.Hears(), false, silence
		}
	}
	return w
}

// pair is two members and the connections between them.
type pair struct {
	a, b     cluster.Member
	toB, toA direction
}

// whyLinks diagnoses broken connections between members. A member that may be down gets a single reason, rather than
// one per connection.
func whyLinks(s *State, seen map[cluster.NodeID]*reach.Report) []event.Reason {
	var pairs []pair
	bad := map[cluster.NodeID]int{} // number of broken connections of each member that may be down
	running := map[cluster.NodeID]bool{}
	for _, report := range seen {
		addRunning(running, report)
	}
	ms := s.MembersByName()
	for i, a := range ms {
		for _, b := range ms[i+1:] {
			p := pair{a, b, directionFrom(a.ID, b.ID, seen), directionFrom(b.ID, a.ID, seen)}
			if p.works() || p.isNew() || anyRefusal(a.ID, b.ID, seen) {
				continue
			}
			pairs = append(pairs, p)
			for _, id := range []cluster.NodeID{a.ID, b.ID} {
				if !running[id] && !p.oneWay() {
					bad[id]++
				}
			}
		}
	}
	var out []event.Reason
	reported := map[cluster.NodeID]bool{}
	for _, p := range pairs {
		gone, by := p.a, p.b
		if bad[p.b.ID] > 0 {
			gone, by = p.b, p.a
		}
		switch {
		case p.oneWay():
			out = append(out, p.whyOneWay())
		case bad[gone.ID] > 0 && seen[by.ID] != nil:
			if !reported[gone.ID] {
				reported[gone.ID] = true
				out = append(out, whyUnreachable(gone, pairs))
			}
		case running[p.a.ID] && running[p.b.ID] && p.toB.err+p.toA.err != "": // no error: one may have just resumed
			since, err := millis(min(p.toB.millis, p.toA.millis)), cmp.Or(p.toB.err, p.toA.err)
			out = append(out, About(p.a.ID, p.a.PeerAddr, LinkDown(p.a.Name, p.b.Name, since, err, p.a.PeerAddr, p.b.PeerAddr)))
		}
	}
	return out
}

// works reports whether neither direction is known to be broken.
func (p pair) works() bool {
	return (p.toB.works || !p.toB.known) && (p.toA.works || !p.toA.known)
}

// anyRefusal reports whether the reachability reports show a refused connection between a and b, in either direction.
func anyRefusal(a, b cluster.NodeID, seen map[cluster.NodeID]*reach.Report) bool {
	is := func(r *reach.Report, peer cluster.NodeID) bool {
		if r == nil {
			return false
		}
		l, _ := r.Link(peer)
		return l.Refused
	}
	return is(seen[a], b) || is(seen[b], a)
}

// oneWay reports whether exactly one direction works, and the other is known to be broken.
func (p pair) oneWay() bool {
	return p.toB.known && p.toA.known && p.toB.works != p.toA.works
}

// isNew reports whether the connections failed too recently to diagnose the cause.
func (p pair) isNew() bool {
	switch {
	case p.toB.undecided || p.toA.undecided:
		return true
	case p.toB.works || !p.toB.known:
		return p.toA.millis < reportDelay
	case p.toA.works || !p.toA.known:
		return p.toB.millis < reportDelay
	}
	return min(p.toB.millis, p.toA.millis) < reportDelay
}

func (p pair) whyOneWay() event.Reason {
	from, to, broken := p.a, p.b, p.toB
	if p.toB.works {
		from, to, broken = p.b, p.a, p.toA
	}
	why := OneWayLinkMembers(to.Name, from.Name, millis(broken.millis), cmp.Or(broken.err, unknownCause), to.PeerAddr)
	return About(from.ID, from.PeerAddr, why)
}

// whyUnreachable explains that a member is unreachable, and lists the members that fail to reach it.
func whyUnreachable(gone cluster.Member, pairs []pair) event.Reason {
	var by []string
	var err string
	since := int64(0)
	for _, p := range pairs {
		other, w := p.b, p.toA
		if p.b.ID == gone.ID {
			other, w = p.a, p.toB
		}
		if p.a.ID != gone.ID && p.b.ID != gone.ID || !w.known || w.works {
			continue
		}
		by = append(by, other.Name)
		since = max(since, w.millis)
		err = cmp.Or(err, w.err)
	}
	slices.Sort(by)
	return About(gone.ID, gone.PeerAddr, PeerUnreachableAll(gone.Name+" at "+gone.PeerAddr, by, millis(since), cmp.Or(err, unknownCause)))
}
