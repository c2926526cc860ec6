package membership

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// A node that lost its disk comes back with a new identity and the same name. The
// old and the new member are a pair, and at most one of them is a voter.
//
// A name proves nothing, though: a second node may have been given it by mistake. The old
// disk is known to be gone only if the new member runs at the old member's address. Otherwise
// the old member is treated like any silent member. It keeps its vote until dead-after, and
// can return until remove-after.

// AtAddressOf reports whether m runs at the old member's address, or at the new address that an operator has announced
// for that member.
func AtAddressOf(m, old cluster.Member) bool {
	return strings.EqualFold(m.PeerAddr, old.PeerAddr) || old.MovesTo != "" && strings.EqualFold(m.PeerAddr, old.MovesTo)
}

// wiped reports whether m has joined with the name and at the address of the member old, which shows that old's disk
// is gone.
func wiped(old, m MemberState) bool { return replaces(m, old) && AtAddressOf(m.Member, old.Member) }

// mayReplace reports whether m may now replace the old member of the same name. The old member must be dead or have
// lost its disk.
func (v *view) mayReplace(m, old MemberState) bool {
	return !old.Active && wiped(old, m) || replaces(m, old) && v.isDead(old)
}

// awaitsDeadAfter reports whether m is waiting to replace an older member with the same name. The older member must
// first be unresponsive for Policy.DeadTicks.
func (v *view) awaitsDeadAfter(m MemberState) bool {
	old, ok := find(v.Members, m.Member.Replaces)
	return ok && !v.mayReplace(m, old)
}

// replaces reports whether a is the same node as b, with a new disk.
func replaces(a, b MemberState) bool {
	return a.Member.Replaces == b.Member.ID && a.Member.ID != b.Member.ID
}

// withinPair reports whether both members of the swap are the same node, before and
// after it lost its disk.
func (s swap) withinPair() bool { return replaces(s.in, s.out) || replaces(s.out, s.in) }

// blockedByPair reports whether learner m can't be promoted because ms lists its node twice, once with an old disk and
// once with a new one. The new member is blocked until the old one is removed, and the old member is blocked while the
// new one is a voter. The besides parameter names a member to ignore.
func blockedByPair(ms []MemberState, m MemberState, besides cluster.NodeID) bool {
	return slices.ContainsFunc(ms, func(o MemberState) bool {
		return o.Member.ID != besides && (replaces(m, o) || o.Member.Role == cluster.Voter && replaces(o, m))
	})
}

// blockedByPair reports whether learner m can't be promoted because its node is listed twice, once with its old disk
// and once with its new one. Unlike the function of the same name, this method ignores the old entry if it is a dead
// learner, since dead learners can linger until the remove-after timeout.
func (v *view) blockedByPair(m MemberState, besides cluster.NodeID) bool {
	if old, ok := find(v.learners, m.Member.Replaces); ok && v.isDead(old) {
		m.Member.Replaces = 0
	}
	return blockedByPair(v.Members, m, besides)
}

// substitutes returns the learners that are ready to be promoted in place of the given
// voter.
func (v *view) substitutes(out MemberState) []MemberState {
	all := v.candidates(out.Member.ID, out.Member.ID)
	if old := where(all, func(m MemberState) bool { return hasData(m) && !v.policy.inZones(m) }); len(old) > 0 {
		return old // a failure should not start a move that has to wait
	}
	return atMostOneWithoutData(all)
}

// candidates returns the learners eligible for promotion. The out argument is the voter to be replaced, or 0. A node
// that rejoined with a new disk is ineligible while its old ID is still a voter. The lost argument, if nonzero, exempts
// one such old ID.
func (v *view) candidates(out, lost cluster.NodeID) []MemberState {
	return where(v.learners, func(m MemberState) bool {
		// A node that rejoined with a new disk must catch up like any learner, and may only replace its own old voter.
		// If both were voters, the quorum would count a disk that no longer exists.
		return v.promotionBlocker(m) == "" && !v.blockedByPair(m, lost) && v.mayVote(m, out)
	})
}

// replacementReady reports whether voter m is unresponsive, and its node has rejoined
// with a new disk as a learner that is ready for promotion.
func (v *view) replacementReady(m MemberState) bool {
	return !m.Active && slices.ContainsFunc(v.substitutes(m), func(s MemberState) bool { return wiped(m, s) })
}

// replacementOf returns m's successor: the same node, rejoined as a new member after losing its disk. It returns false
// if m has no active successor.
func (v *view) replacementOf(m MemberState) (MemberState, bool) {
	return first(v.Members, func(o MemberState) bool { return o.Active && wiped(m, o) })
}

// activePartner returns the member that blocks learner m's promotion because both are the same node with different
// disks (see blockedByPair). It returns false unless both members are active.
func (v *view) activePartner(m MemberState) (MemberState, bool) {
	return first(v.Members, func(o MemberState) bool {
		return m.Active && o.Active && (replaces(m, o) || o.Member.Role == cluster.Voter && replaces(o, m))
	})
}

// removeReplaced removes each unresponsive learner whose node has rejoined with a new
// disk and is active. There is no reason to wait, because the learner's data was lost
// with the old disk.
func (v *view) removeReplaced() (Change, Why) {
	gone := where(v.learners, func(m MemberState) bool {
		_, ok := v.replacementOf(m)
		return ok && !m.Active
	})
	return Change{Remove: ids(gone)}, aboutEach(gone, func(m MemberState) event.Reason {
		successor, _ := v.replacementOf(m)
		return diagnose.RemovingWiped(v.label(m), successor.Member.ID)
	})
}
