package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
)

// A node that lost its disk comes back with a new identity and the same name. The
// old and the new member are a pair, and at most one of them is a voter.

// replaces reports whether a is the same node as b, with a new disk.
func replaces(a, b MemberState) bool {
	return a.Member.Replaces == b.Member.ID && a.Member.ID != b.Member.ID
}

// withinPair reports whether the swap is between a wiped member and its replacement.
func (s swap) withinPair() bool { return replaces(s.in, s.out) || replaces(s.out, s.in) }

// blockedByPair reports whether the learner m can't become a voter because of the
// other member of its pair. The new member has to wait until the old one has been
// removed, the old one only if the new one is a voter. The member besides is
// ignored.
func blockedByPair(ms []MemberState, m MemberState, besides cluster.NodeID) bool {
	return slices.ContainsFunc(ms, func(o MemberState) bool {
		return o.Member.ID != besides && (replaces(m, o) || o.Member.Role == cluster.Voter && replaces(o, m))
	})
}

// substitutes returns the learners that can replace the voter out at once.
func (v *view) substitutes(out MemberState) []MemberState {
	return slices.DeleteFunc(slices.Clone(v.learners), func(m MemberState) bool {
		return v.promotionBlocker(m) != "" || blockedByPair(v.Members, m, out.Member.ID)
	})
}

// replacementReady reports whether the voter m is silent, and the same node with a new disk is
// ready to take its vote.
func (v *view) replacementReady(m MemberState) bool {
	return !m.Active && slices.ContainsFunc(v.substitutes(m), func(s MemberState) bool { return replaces(s, m) })
}

// replacementOf returns the active member that replaces m after m has lost its disk.
func (v *view) replacementOf(m MemberState) (MemberState, bool) {
	return first(v.Members, func(o MemberState) bool { return o.Active && replaces(o, m) })
}

// activePartner returns the other member of m's pair if both are active and the
// learner m is not promoted for that reason.
func (v *view) activePartner(m MemberState) (MemberState, bool) {
	return first(v.Members, func(o MemberState) bool {
		return m.Active && o.Active && (replaces(m, o) || o.Member.Role == cluster.Voter && replaces(o, m))
	})
}

// removeReplaced removes silent learners whose replacement is active. There is no
// reason to wait, because their data was lost with their disk.
func (v *view) removeReplaced() (Change, Why) {
	gone := where(v.learners, func(m MemberState) bool {
		_, ok := v.replacementOf(m)
		return ok && !m.Active
	})
	return Change{Remove: ids(gone)}, v.reasons(gone, codeRemovingWiped)
}
