package event

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
)

// MemberSilent reports that a member has not responded to the leader for an election timeout, or that its disk hangs.
// The member may be down, or only unreachable.
//
// Only the leader emits the event, once for each silence. A new leader emits it again for the members that are still
// silent, including its predecessor. A leader that is cut off may emit it for all members before it steps down, so act
// on it with the context of Node.Lead. [cluster.MemberStatus.Inactive] has the same information as a state. A new leader
// counts a member's silence from its own election.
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
	return fmt.Sprintf("%s has been silent for %s", nameOr(e.Name, e.ID), Span(e.For))
}

// MemberBack reports that a member responds again. A node emits it after its own [MemberSilent] for that member, even
// if it no longer leads. A member that returns with an empty data directory has a new ID, so [MemberAdded] and
// [MemberRemoved] are emitted instead.
type MemberBack struct {
	ID   cluster.NodeID `json:"id"`
	Name string         `json:"name"`
	For  int64          `json:"for_ms"` // how long it was silent
}

// Kind implements [Event].
func (MemberBack) Kind() string { return "member_back" }

// Text implements [Event].
func (e MemberBack) Text() string {
	return fmt.Sprintf("%s is back after %s", nameOr(e.Name, e.ID), Span(e.For))
}
