package event

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
)

// NameConflict reports that the leader refuses to add a node, because a member at another
// address has the node's name.
type NameConflict struct {
	Name       string         `json:"name"`
	Addr       string         `json:"addr"`   // peer address of the refused node
	Member     cluster.NodeID `json:"member"` // the member that has the name
	MemberAddr string         `json:"member_addr"`
}

// Kind implements [Event].
func (NameConflict) Kind() string { return "name_conflict" }

// Text implements [Event].
func (e NameConflict) Text() string {
	return fmt.Sprintf("the node at %s can't join: its name %s belongs to member %s at %s",
		e.Addr, e.Name, e.Member, e.MemberAddr)
}
