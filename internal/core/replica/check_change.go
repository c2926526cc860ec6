package replica

import (
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/setting"
)

// check validates the change c against the membership m. It returns an error code and a message, both empty if c is
// valid. It is a pure function, so the same rules hold when c is proposed and when it is applied.
func check(m *replicated.Membership, c wire.Change) (code, why string) {
	if c.Require != nil {
		return checkRequirement(m, c)
	}
	if c.Keyring != nil {
		return checkKeyring(m, c)
	}
	if (len(c.Steps) == 0) == (len(c.Policy) == 0) {
		return reasoncode.Invalid, "a change has either steps or settings of the policy"
	}
	if len(c.Policy) > 0 {
		if _, err := m.Policy.Edited(c.Policy); err != nil {
			return reasoncode.Invalid, err.Error()
		}
		// Refuse a duration such as 7d. Release 0.6.0 refuses it too, so accepting it would leave the members with
		// different policies.
		if !maps.Equal(c.Policy, setting.Portable(c.Policy)) {
			return reasoncode.Invalid, "the member that got this request can't read the duration; write it as in 90s or 168h"
		}
		return "", ""
	}
	var mayLead, withoutData, mayNotVote int // numbers of voters after the change
	count := func(role cluster.NodeRole, n int) {
		switch {
		case role.MayLead():
			mayLead += n
		case role.MayVote():
			withoutData += n
		default:
			mayNotVote += n
		}
	}
	for _, mem := range m.Members {
		if mem.Role == cluster.Voter {
			count(mem.NodeRole, 1)
		}
	}
	for i, s := range c.Steps {
		// Refuse two steps for the same member. Each step is checked against the membership before the change, so the
		// check of the second step would miss the effect of the first.
		if slices.ContainsFunc(c.Steps[:i], func(o wire.Step) bool { return o.Member.ID == s.Member.ID }) {
			return reasoncode.Invalid, fmt.Sprintf("two steps for member %s", s.Member.ID)
		}
		if code, why = checkStep(m, s); why != "" {
			return code, why
		}
		if why = nameTaken(m, c, s); why != "" {
			return reasoncode.Invalid, why
		}
		have, _ := m.Member(s.Member.ID)
		switch {
		case s.Op == wire.OpPromote:
			count(have.NodeRole, 1)
		case have.Role == cluster.Voter && (s.Op == wire.OpDemote || s.Op == wire.OpRemove):
			count(have.NodeRole, -1)
		}
	}
	switch {
	case mayLead == 0: // nothing could be committed, not even a change that adds a voter
		return reasoncode.Invalid, "the last voter can't be removed or demoted"
	case withoutData > 1, mayNotVote > 0:
		return reasoncode.Invalid, "at most one witness may vote, and no read replica"
	}
	return "", ""
}

func checkStep(m *replicated.Membership, s wire.Step) (code, why string) {
	id := s.Member.ID
	mem, isMember := m.Member(id)
	tombstone, removed := m.Tombstone(id)
	_, announced := m.Announcement(id)
	_, known := m.Known(id)
	holder, _ := TokenHolder(m, s.Member.WitnessToken)
	unknown := fmt.Sprintf("no member has the ID %s", id)
	switch s.Op {
	case wire.OpAnnounce:
		if known || announced || removed || id == 0 {
			return reasoncode.IDTaken, fmt.Sprintf("the ID %s is in use", id)
		}
		return checkAddrs(m, s, false)
	case wire.OpReaddress:
		if !isMember && !announced {
			return reasoncode.UnknownMember, unknown
		}
		return checkAddrs(m, s, isMember)
	case wire.OpWithdraw:
		if !announced {
			return reasoncode.UnknownMember, fmt.Sprintf("no announced member has the ID %s", id)
		}
		return "", ""
	}
	switch {
	case removed:
		// Refuse any step for the ID of a removed member. If the ID were added again, a lagging peer could still tell
		// the new member that it was removed, which would make the new member stop.
		why = fmt.Sprintf("member %s (%s) was removed at index %d: an identity is never used again", id, tombstone.Name, tombstone.Index)
	case !isMember && s.Op != wire.OpAdd:
		why = unknown
	case s.Op == wire.OpAdd && isMember:
		why = fmt.Sprintf("%s is already a member", id)
	case s.Op == wire.OpAdd && !s.Member.NodeRole.Known():
		why = fmt.Sprintf("the members don't support the role %.100q", s.Member.NodeRole)
	case s.Op == wire.OpAdd && holder != 0:
		why = "the witness token was used by another node"
	case s.Op == wire.OpPromote && mem.Role != cluster.Learner,
		s.Op == wire.OpWant && (mem.Role == cluster.Voter || s.Member.Wanted != cluster.Voter):
		why = fmt.Sprintf("member %s (%s) is not a learner", id, mem.Name)
	case s.Op == wire.OpDemote && mem.Role != cluster.Voter:
		why = fmt.Sprintf("member %s (%s) is not a voter", id, mem.Name)
	case !slices.Contains([]wire.ChangeOp{wire.OpAdd, wire.OpPromote, wire.OpDemote, wire.OpRemove, wire.OpUpdate, wire.OpWant}, s.Op):
		why = fmt.Sprintf("unknown step %q", s.Op)
	default:
		return "", ""
	}
	return reasoncode.Invalid, why
}

func checkAddrs(m *replicated.Membership, s wire.Step, isMember bool) (code, why string) {
	switch a := s.Announced; {
	case a == nil || len(a.PeerURLs) == 0 || slices.Contains(a.Addrs(), ""):
		return reasoncode.Invalid, "a member needs a peer address"
	case isMember && len(a.PeerURLs) > 1:
		return reasoncode.Invalid, "a member has one peer address"
	}
	for _, addr := range s.Announced.Addrs() {
		if other, taken := m.At(addr, s.Member.ID); taken {
			return reasoncode.PeerAddrTaken, fmt.Sprintf("the peer address %s belongs to member %s", addr, other)
		}
	}
	return "", ""
}

// nameTaken returns an explanation if step s would give a member the name of another
// member, and "" otherwise. The duplicate is allowed if change c removes the other
// member, or if both are the same node with an old and a new disk.
func nameTaken(m *replicated.Membership, c wire.Change, s wire.Step) string {
	if s.Op != wire.OpAdd && s.Op != wire.OpUpdate {
		return ""
	}
	mem := s.Member
	if have, ok := m.Member(mem.ID); ok {
		mem.Replaces = have.Replaces
	}
	for _, o := range m.Members {
		removed := slices.ContainsFunc(c.Steps, func(s wire.Step) bool { return s.Op == wire.OpRemove && s.Member.ID == o.ID })
		if o.ID != mem.ID && o.Name == mem.Name && !removed && o.ID != mem.Replaces && o.Replaces != mem.ID {
			return fmt.Sprintf("the name %q belongs to member %s at %s, which may still answer: "+
				"choose another name and an empty data directory, or stop that one", mem.Name, o.ID, o.PeerAddr)
		}
	}
	return ""
}
