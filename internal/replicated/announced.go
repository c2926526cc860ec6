package replicated

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
)

// Expects reports whether addr is one of the peer addresses of the announced member.
func Expects(a cluster.Announced, addr string) bool {
	return slices.ContainsFunc(a.Addrs(), func(own string) bool { return sameAddr(own, addr) })
}

// Announcement returns the announced member with the given ID.
func (m *Membership) Announcement(id cluster.NodeID) (cluster.Announced, bool) {
	return find(m.Announced, id, compareAnnounced)
}

// Announce adds an announced member, or replaces the one with the same ID.
func (m *Membership) Announce(a cluster.Announced) {
	m.Announced = put(m.Announced, a, a.ID, compareAnnounced)
}

// Withdraw removes the entry with the given ID from m.Announced.
func (m *Membership) Withdraw(id cluster.NodeID) {
	m.Announced = slices.DeleteFunc(m.Announced, func(a cluster.Announced) bool { return a.ID == id })
}

// Known returns the member with the given ID or alias.
func (m *Membership) Known(id cluster.NodeID) (cluster.Member, bool) {
	if mem, ok := m.Member(id); ok {
		return mem, true
	}
	for _, mem := range m.Members {
		if mem.Alias == id && id != 0 {
			return mem, true
		}
	}
	return cluster.Member{}, false
}

// At looks up a member by its current, future (MovesTo) or announced peer address. It returns the member's ID and
// whether one was found. The besides parameter names a member to skip.
func (m *Membership) At(addr string, besides cluster.NodeID) (cluster.NodeID, bool) {
	for _, mem := range m.Members {
		if mem.ID != besides && (sameAddr(mem.PeerAddr, addr) || mem.MovesTo != "" && sameAddr(mem.MovesTo, addr)) {
			return mem.ID, true
		}
	}
	for _, a := range m.Announced {
		if a.ID != besides && Expects(a, addr) {
			return a.ID, true
		}
	}
	return 0, false
}

// Admit adds mem as a learner and returns the member as stored. If mem's address was
// announced with `member add`, [cluster.Member.Alias] and [cluster.Member.Wanted] come from the
// announcement. Without an announcement, they come from an existing learner with the same
// name, so that a learner keeps them when it rejoins after losing its disk.
func (m *Membership) Admit(mem cluster.Member) cluster.Member {
	mem.Role = cluster.Learner
	mem.Alias, mem.Wanted, mem.MovesTo = 0, 0, ""
	for _, o := range m.Members {
		if o.Name == mem.Name && o.Role == cluster.Learner && o.ID != mem.Replaces && o.ID != mem.ID {
			mem.Alias, mem.Wanted = o.Alias, o.Wanted
		}
	}
	i := slices.IndexFunc(m.Announced, func(a cluster.Announced) bool { return Expects(a, mem.PeerAddr) })
	if i >= 0 {
		a := m.Announced[i]
		mem.Alias, mem.Wanted = a.ID, cluster.Voter
		mem.HTTPS = slices.Contains(a.PeerURLs, "https://"+mem.PeerAddr)
		if a.Learner {
			mem.Wanted = cluster.Learner
		}
		m.Withdraw(a.ID)
	}
	m.Put(mem)
	return mem
}

func compareAnnounced(a cluster.Announced, id cluster.NodeID) int { return cmp.Compare(a.ID, id) }

// sameAddr reports whether two addresses are equal. Host names are case-insensitive (RFC 4343).
func sameAddr(a, b string) bool { return strings.EqualFold(a, b) }
