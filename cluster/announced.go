package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// Announced is a new member that was announced with etcd's `member add`, or approved,
// and has not joined yet. It is not part of the Raft configuration and doesn't count
// for the quorum. Nodes may join without being announced.
type Announced struct {
	// ID is the ID that `member add` assigned. It differs from the node's Raft ID, which comes
	// from the node's data directory and is unknown until the node joins. After joining, the
	// member keeps the assigned ID as its Alias.
	ID NodeID `json:"id"`
	// PeerURLs are the addresses at which peers will reach the member, as
	// scheme://host:port. They are sorted and never empty. The node that joins
	// with one of these addresses is the announced member.
	PeerURLs []string `json:"peer_urls"`
	Learner  bool     `json:"learner,omitempty"` // the member stays a learner until it is promoted by name
	Index    uint64   `json:"index,omitempty"`   // log index of the announcement
	At       int64    `json:"at,omitempty"`      // Unix milliseconds, by the clock of the member that was asked, or [Approval]
}

// Approval is the value of [Announced.At] for a node that was only approved. It has no field of its own, because
// members of release 0.6.0 would drop that field, and then differ from the others.
const Approval = -1

// IsApproval reports whether the node was only allowed to join, as by `muster approve`. The policy decides whether
// such a node votes, and the node gets no alias.
func (a Announced) IsApproval() bool { return a.At == Approval }

// Role returns the role that was requested for the member. It is Learner for an approval.
func (a Announced) Role() Role {
	if a.Learner || a.IsApproval() {
		return Learner
	}
	return Voter
}

// Addrs returns the peer addresses as host:port, in the order of PeerURLs.
func (a Announced) Addrs() []string {
	var out []string
	for _, u := range a.PeerURLs {
		_, addr, _ := strings.Cut(u, "://")
		out = append(out, addr)
	}
	return out
}

// Expects reports whether addr is one of the peer addresses given to `member add` for this member.
func (a Announced) Expects(addr string) bool {
	return slices.ContainsFunc(a.Addrs(), func(own string) bool { return sameAddr(own, addr) })
}

// sameAddr reports whether two addresses are equal. Host names are
// case-insensitive (RFC 4343).
func sameAddr(a, b string) bool { return strings.EqualFold(a, b) }

// Announcement returns the announced member with the given ID.
func (m *Membership) Announcement(id NodeID) (Announced, bool) {
	return find(m.Announced, id, compareAnnounced)
}

// Announce adds an announced member, or replaces the one with the same ID.
func (m *Membership) Announce(a Announced) {
	m.Announced = put(m.Announced, a, a.ID, compareAnnounced)
}

// Withdraw removes the entry with the given ID from m.Announced.
func (m *Membership) Withdraw(id NodeID) {
	m.Announced = slices.DeleteFunc(m.Announced, func(a Announced) bool { return a.ID == id })
}

// Known returns the member with the given ID or alias.
func (m *Membership) Known(id NodeID) (Member, bool) {
	if mem, ok := m.Member(id); ok {
		return mem, true
	}
	for _, mem := range m.Members {
		if mem.Alias == id && id != 0 {
			return mem, true
		}
	}
	return Member{}, false
}

// At looks up a member by its current, future (MovesTo) or announced peer address. It returns the member's ID and
// whether one was found. The besides parameter names a member to skip.
func (m *Membership) At(addr string, besides NodeID) (NodeID, bool) {
	for _, mem := range m.Members {
		if mem.ID != besides && (sameAddr(mem.PeerAddr, addr) || mem.MovesTo != "" && sameAddr(mem.MovesTo, addr)) {
			return mem.ID, true
		}
	}
	for _, a := range m.Announced {
		if a.ID != besides && a.Expects(addr) {
			return a.ID, true
		}
	}
	return 0, false
}

// Admit adds mem as a learner and returns the member as stored. If mem's address was
// announced with `member add`, [Member.Alias] and [Member.Wanted] come from the
// announcement. Without an announcement, they come from an existing learner with the same
// name, so that a learner keeps them when it rejoins after losing its disk.
func (m *Membership) Admit(mem Member) Member {
	mem.Role = Learner
	mem.Alias, mem.Wanted, mem.MovesTo = 0, 0, ""
	for _, o := range m.Members {
		if o.Name == mem.Name && o.Role == Learner && o.ID != mem.Replaces && o.ID != mem.ID {
			mem.Alias, mem.Wanted = o.Alias, o.Wanted
		}
	}
	i := slices.IndexFunc(m.Announced, func(a Announced) bool { return a.Expects(mem.PeerAddr) })
	if i >= 0 {
		a := m.Announced[i]
		mem.Alias, mem.Wanted = a.ID, Voter
		mem.HTTPS = slices.Contains(a.PeerURLs, "https://"+mem.PeerAddr)
		if a.Learner {
			mem.Wanted = Learner
		}
		m.Withdraw(a.ID)
	}
	m.Put(mem)
	return mem
}

func compareAnnounced(a Announced, id NodeID) int { return cmp.Compare(a.ID, id) }
