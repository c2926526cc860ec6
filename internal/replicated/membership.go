// Package replicated defines the membership, which the library replicates besides the state machine. It also has the
// rules about members that only muster's own packages need.
package replicated

import (
	"cmp"
	"maps"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// Outcome records the result of one membership request. If the request is
// repeated with the same ID, it gets the same response.
type Outcome struct {
	Request string `json:"request"`           // ID of the request
	Index   uint64 `json:"index"`             // log index of the decision
	Refused string `json:"refused,omitempty"` // why the request was refused; empty if it was applied
}

// MaxOutcomes is the number of [Outcome]s that a [Membership] keeps.
const MaxOutcomes = 1024

// Membership lists the members of the cluster at one log index. It depends on
// nothing but the log.
type Membership struct {
	// When adding a field that no cluster version gates, also add it to sentMembership in package member.

	Cluster string            `json:"cluster"` // name of the cluster
	ID      cluster.ClusterID `json:"id"`
	// Generation is the number of times that the cluster was re-formed after it
	// had lost a majority for good. See Reform.
	Generation uint64 `json:"generation,omitempty"`
	// ReformedBy is the surviving member from which the cluster was rebuilt in its last recovery from a lost quorum.
	ReformedBy cluster.NodeID `json:"reformed_by,omitempty"`
	// Rejoin says which members may return automatically after the last recovery from a lost quorum. It admits none
	// unless that recovery compared the logs of the surviving members.
	Rejoin Rejoin `json:"rejoin,omitzero"`

	// Size is the cluster's original number of voters. It is recorded when the first non-founder joins, and is 0 until
	// then. A removal that leaves fewer voters lowers it.
	Size int `json:"size,omitempty"`

	Members  []cluster.Member    `json:"members"`            // sorted by ID, no duplicates
	Removed  []cluster.Tombstone `json:"removed,omitempty"`  // sorted by ID, no duplicates
	Leaving  []cluster.Member    `json:"leaving,omitempty"`  // removed, but still in the current joint configuration
	Outcomes []Outcome           `json:"outcomes,omitempty"` // oldest first, at most MaxOutcomes
	Policy   cluster.Policy      `json:"policy,omitzero"`    // the settings that were changed

	Announced []cluster.Announced `json:"announced,omitempty"` // members announced but not joined yet; sorted by ID, no duplicates

	Features cluster.Features `json:"features,omitempty"` // the features that the cluster requires, oldest first

	// Keyring holds the cluster's certificate authorities and cluster tokens, encrypted, if the cluster uses a token.
	// KeyringVersion counts the changes to Keyring.
	Keyring        string `json:"keyring,omitempty"`
	KeyringVersion uint64 `json:"keyring_version,omitempty"`
}

// Rejoin determines which members may rejoin automatically, as new members, after a quorum recovery has dropped them.
type Rejoin struct {
	// Kept is the end of the log from which the cluster was rebuilt after losing its quorum. A member may discard its
	// own log if Kept is at least as up to date; see [LogEnd.Covers].
	Kept KeptLog `json:"kept"`
	// Index is the index of the log entry that records the recovery from a lost quorum.
	Index uint64 `json:"index"`
	// Approved lists the members that may rejoin without an operator's approval, as a map from name to peer address.
	// They are the survivors whose logs were compared during the quorum recovery.
	Approved map[string]string `json:"approved,omitempty"`
}

// KeptLog describes the log from which a cluster was rebuilt after losing its quorum. The other members compare their
// own logs with it.
type KeptLog struct {
	LogEnd
	Committed uint64 `json:"committed,omitempty"` // index up to which the old cluster has the same entries
	Revision  int64  `json:"revision,omitempty"`  // see RecoverOptions in package muster
	// ReformedBy is [Membership.ReformedBy] in the surviving log. It distinguishes two clusters that have separately
	// gone through the same number of quorum recoveries.
	ReformedBy cluster.NodeID `json:"reformed_by,omitempty"`
	// Members is set if the quorum recovery kept the other members as learners instead of removing them. That happens
	// only in a cluster with [cluster.Policy.VoterZones].
	Members bool `json:"members,omitempty"`
}

// LogEnd identifies the last entry of a member's log.
type LogEnd struct {
	Generation uint64 `json:"generation"`
	Term       uint64 `json:"term"`
	Index      uint64 `json:"index"`
}

// Compare returns a positive number if the log that ends in e is more up to date than the one that ends in o (Raft
// thesis, section 3.6.1), and 0 if they are equal.
func (e LogEnd) Compare(o LogEnd) int {
	return cmp.Or(cmp.Compare(e.Generation, o.Generation), cmp.Compare(e.Term, o.Term), cmp.Compare(e.Index, o.Index))
}

// Covers reports whether e is known, and at least as up to date as o. It returns false if the two logs have been
// through different numbers of recoveries from a lost quorum, because the log from before a recovery may hold writes
// that the later log lacks.
func (e LogEnd) Covers(o LogEnd) bool {
	return e.Index > 0 && e.Generation == o.Generation && e.Compare(o) >= 0
}

// Clone returns a copy that shares no memory with m.
func (m Membership) Clone() Membership {
	m.Rejoin.Approved = maps.Clone(m.Rejoin.Approved)
	m.Members = slices.Clone(m.Members)
	m.Removed = slices.Clone(m.Removed)
	m.Leaving = slices.Clone(m.Leaving)
	m.Outcomes = slices.Clone(m.Outcomes)
	m.Policy.LeaderZones = slices.Clone(m.Policy.LeaderZones)
	m.Policy.VoterZones = slices.Clone(m.Policy.VoterZones)
	m.Features = slices.Clone(m.Features)
	m.Announced = slices.Clone(m.Announced)
	for i := range m.Announced {
		m.Announced[i].PeerURLs = slices.Clone(m.Announced[i].PeerURLs)
	}
	return m
}

// Member returns the member with the given ID.
func (m *Membership) Member(id cluster.NodeID) (cluster.Member, bool) {
	return find(m.Members, id, compareMember)
}

// ByName returns the member with the given name. After a disk loss, the old member and its replacement temporarily
// share a name; ByName then returns the replacement.
func (m *Membership) ByName(name string) (cluster.Member, bool) {
	var found cluster.Member
	for _, mem := range m.Members {
		if mem.Name == name && (found.ID == 0 || mem.Replaces == found.ID) {
			found = mem
		}
	}
	return found, found.ID != 0
}

// Renewed returns a copy of m with the name, addresses and zone that the member has reported. A read replica may also
// report that it is now a data node.
func Renewed(m, reported cluster.Member) cluster.Member {
	m.Name, m.PeerAddr, m.Zone = reported.Name, reported.PeerAddr, reported.Zone
	m.ClientAddr, m.ClientMore = reported.ClientAddr, reported.ClientMore
	if sameAddr(m.MovesTo, m.PeerAddr) {
		m.MovesTo = ""
	}
	if MayBecome(m.NodeRole, reported.NodeRole) {
		m.NodeRole = reported.NodeRole
	}
	return m
}

// Renewal is like [Renewed], for a member that asks to update its own entry. If the reported name is taken, the member
// keeps its old name, so that the rest of the update is not refused.
func (m *Membership) Renewal(have, reported cluster.Member) cluster.Member {
	if _, taken := m.ByName(reported.Name); taken {
		reported.Name = have.Name
	}
	return Renewed(have, reported)
}

// Put adds a member, or replaces the one with the same ID.
func (m *Membership) Put(mem cluster.Member) {
	m.Members = put(m.Members, mem, mem.ID, compareMember)
}

// find returns the element with the given ID from a list that is sorted by ID.
func find[E any](list []E, id cluster.NodeID, compare func(E, cluster.NodeID) int) (e E, ok bool) {
	if i, ok := slices.BinarySearchFunc(list, id, compare); ok {
		return list[i], true
	}
	return e, false
}

// put adds e to a list that is sorted by ID, or replaces the element with the
// same ID.
func put[E any](list []E, e E, id cluster.NodeID, compare func(E, cluster.NodeID) int) []E {
	i, ok := slices.BinarySearchFunc(list, id, compare)
	if ok {
		list[i] = e
		return list
	}
	return slices.Insert(list, i, e)
}

// Remove moves a member from m.Members to m.Leaving, and adds a tombstone with the given
// log index. The caller must later delete the member from m.Leaving.
func (m *Membership) Remove(id cluster.NodeID, index uint64) {
	i, ok := slices.BinarySearchFunc(m.Members, id, compareMember)
	if !ok {
		return
	}
	t := cluster.Tombstone{ID: id, Name: m.Members[i].Name, Index: index, WitnessToken: m.Members[i].WitnessToken}
	m.Leaving = append(m.Leaving, m.Members[i])
	m.Members = slices.Delete(m.Members, i, i+1)
	m.Size = min(m.Size, max(1, len(m.Voters())))
	j, _ := slices.BinarySearchFunc(m.Removed, id, compareTombstone)
	m.Removed = slices.Insert(m.Removed, j, t)
}

// Reform makes the given member the cluster's sole voter, to recover from a permanent loss
// of quorum. It removes all other members at the given log index, clears m.Announced, and
// sets m.Generation. If m.Rejoin keeps the members, they become learners instead.
func (m *Membership) Reform(only cluster.Member, generation, index uint64) {
	for _, mem := range m.Clone().Members {
		if m.Rejoin.Kept.Members && mem.Name != only.Name {
			mem.Role = cluster.Learner
			m.Put(mem)
		} else if mem.ID != only.ID {
			m.Remove(mem.ID, index)
		}
	}
	only.Role, only.NodeRole, only.Replaces = cluster.Voter, cluster.DataNode, 0
	if only.Wanted == cluster.Learner {
		only.Wanted = cluster.Voter
	}
	m.Put(only)
	m.Leaving, m.Announced, m.Generation, m.ReformedBy = nil, nil, generation, only.ID
}

// Tombstone returns the tombstone of a removed member.
func (m *Membership) Tombstone(id cluster.NodeID) (cluster.Tombstone, bool) {
	return find(m.Removed, id, compareTombstone)
}

// Voters returns the IDs of all voters, sorted.
func (m *Membership) Voters() []cluster.NodeID {
	var ids []cluster.NodeID
	for _, mem := range m.Members {
		if mem.Role == cluster.Voter {
			ids = append(ids, mem.ID)
		}
	}
	return ids
}

// Record stores the outcome of a membership request. It drops the oldest outcome if there are more than [MaxOutcomes].
func (m *Membership) Record(o Outcome) {
	if n := len(m.Outcomes) - MaxOutcomes + 1; n > 0 {
		m.Outcomes = slices.Delete(m.Outcomes, 0, n)
	}
	m.Outcomes = append(m.Outcomes, o)
}

// Outcome returns the recorded outcome of a request.
func (m *Membership) Outcome(request string) (Outcome, bool) {
	for i := len(m.Outcomes) - 1; i >= 0; i-- {
		if m.Outcomes[i].Request == request {
			return m.Outcomes[i], true
		}
	}
	return Outcome{}, false
}

func compareMember(m cluster.Member, id cluster.NodeID) int { return cmp.Compare(m.ID, id) }

func compareTombstone(t cluster.Tombstone, id cluster.NodeID) int { return cmp.Compare(t.ID, id) }
