package event

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wording"
)

// TwoClusters reports that this member met a member of a different cluster, and that both
// clusters have the same name.
type TwoClusters struct {
	Name    string            `json:"name"`
	Cluster cluster.ClusterID `json:"cluster"` // this member's cluster
	Other   cluster.ClusterID `json:"other"`
	Peer    cluster.NodeID    `json:"peer"`
	Addr    string            `json:"addr"`
}

// Kind implements [Event].
func (TwoClusters) Kind() string { return "conflict_two_clusters" }

// Text implements [Event].
func (e TwoClusters) Text() string {
	return fmt.Sprintf("two clusters are named %q: %s at %s is in %s, but this node is in %s", e.Name, e.Peer, e.Addr, e.Other, e.Cluster)
}

// LogsDiffer reports that members have conflicting committed entries, for example after a disk rollback. This member
// stays halted until an operator recovers the cluster.
type LogsDiffer struct {
	// Keep names the best member found so far to recover the cluster from. A better one may turn up later, so check the
	// current reason with the code "conflict_logs_differ" before recovering.
	Keep string `json:"keep"`
}

// Kind implements [Event].
func (LogsDiffer) Kind() string { return "conflict_logs_differ" }

// Text implements [Event].
func (e LogsDiffer) Text() string {
	return wording.Sprintf("the cluster stops, because members have lost acknowledged writes: keep the data directory of %s, "+
		"and run `muster why`", e.Keep)
}

// ReformedTwice reports a split brain: the cluster was recovered from a lost quorum twice, from different surviving
// members, and this member has met a member of the other resulting cluster.
type ReformedTwice struct {
	Peer cluster.NodeID `json:"peer"`
	Name string         `json:"name"`
	Addr string         `json:"addr"`
}

// Kind implements [Event].
func (ReformedTwice) Kind() string { return "conflict_reformed_twice" }

// Text implements [Event].
func (e ReformedTwice) Text() string {
	return fmt.Sprintf("the cluster was re-formed twice: %s at %s is in the other of the two clusters", e.Name, e.Addr)
}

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

// GenesisAbandoned reports that this node withdrew its agreement to found a cluster,
// because an operator declared some of the other founding members permanently lost.
type GenesisAbandoned struct {
	Cluster cluster.ClusterID `json:"cluster"` // the cluster that the genesis would have founded
	Gone    []string          `json:"gone"`    // names of the lost founders
}

// Kind implements [Event].
func (GenesisAbandoned) Kind() string { return "genesis_abandoned" }

// Text implements [Event].
func (e GenesisAbandoned) Text() string {
	return fmt.Sprintf("abandoned the founding of cluster %s: an operator says that %s will not come back",
		e.Cluster, strings.Join(e.Gone, ", "))
}
