package cmdline

import "github.com/musterhq/muster/cluster"

// Role returns the text for a member in a table's ROLE column.
func Role(role cluster.Role, node cluster.NodeRole, leads bool) string {
	switch {
	case leads:
		return "leader"
	case node.MayLead():
		return role.String()
	case node.MayVote() && role != cluster.Voter:
		return node.String() + " (learner)"
	}
	return node.String()
}
