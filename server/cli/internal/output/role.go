package output

import "github.com/musterhq/muster/cluster"

// Role returns the word for a member in the column ROLE of a table.
func Role(role cluster.Role, node cluster.NodeRole, leads bool) string {
	switch {
	case leads:
		return "leader"
	case node == cluster.Witness && role != cluster.Voter:
		return "witness (learner)"
	case node != cluster.DataNode:
		return node.String()
	}
	return role.String()
}
