package event

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/units"
)

// MemberSilent reports that a member has not responded to the leader for an election timeout, or that its disk hangs.
// The member may be down, or only unreachable.
//
// Only the leader emits the event. About an election timeout after each election, the leader emits either MemberSilent
// or [MemberBack] for every member, including itself. After that it emits them when a member's state changes, and for
// each new member. So the current leader's last event for an ID is that member's state, whatever earlier leaders said.
//
// A leader that is cut off may emit MemberSilent for all others before it steps down, so act on the event with the
// context of Node.Lead. [cluster.MemberStatus.Inactive] has the same information as a state. A new leader counts a
// member's silence from its own election.
type MemberSilent struct {
	ID   cluster.NodeID `json:"id"`
	Name string         `json:"name"`
	Term uint64         `json:"term"`   // the term in which this node is the leader
	For  int64          `json:"for_ms"` // how long the member has been silent, as far as this node knows
}

// Kind implements [Event].
func (MemberSilent) Kind() string { return "member_silent" }

// Text implements [Event].
func (e MemberSilent) Text() string {
	return fmt.Sprintf("%s has been silent for %s", nameOr(e.Name, e.ID), units.Span(e.For))
}

// MemberBack reports that a member responds. Only the leader emits it: when a silence ends, and once in each term for a
// member that may never have been silent; see [MemberSilent].
//
// A member that returns with an empty data directory has a new ID. Its old ID stays silent until [MemberRemoved].
type MemberBack struct {
	ID   cluster.NodeID `json:"id"`
	Name string         `json:"name"`
	Term uint64         `json:"term"`   // in which this node is the leader
	For  int64          `json:"for_ms"` // how long the member was silent; 0 if no silence was reported in this term
}

// Kind implements [Event].
func (MemberBack) Kind() string { return "member_back" }

// Text implements [Event].
func (e MemberBack) Text() string {
	if e.For == 0 {
		return nameOr(e.Name, e.ID) + " responds"
	}
	return fmt.Sprintf("%s is back after %s", nameOr(e.Name, e.ID), units.Span(e.For))
}
