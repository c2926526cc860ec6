package member

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

const (
	maxPeerAddrs  = 256 // maximum number of members that are known only from their Hello
	maxDiscovered = 64  // maximum number of addresses from discovery
)

// Discovered takes the addresses that all discovery providers list now. The node uses them
// to find a cluster or, as a member, when it knows no leader. For the latter, addresses
// accumulate over calls, and the newest maxDiscovered addresses are kept.
func (m *Member) Discovered(addrs []string) {
	if m.failed {
		return
	}
	found := slices.DeleteFunc(slices.Clone(addrs), func(a string) bool {
		return a == "" || a == m.cfg.Self.PeerAddr || slices.Contains(m.cfg.Seeds, a)
	})
	slices.Sort(found)
	found = slices.Compact(found)
	for _, a := range m.discovered {
		if !slices.Contains(found, a) {
			found = append(found, a)
		}
	}
	m.discovered = found[:min(len(found), maxDiscovered)]
	if m.formation != nil {
		m.formation.SetDiscovered(addrs)
	}
}

// newAddress reports whether the peer's address should be recorded. That is the case
// if a member has moved, or if this node doesn't know the peer as a member. This node
// must be able to respond to an unknown peer, which may be a newly added member or
// even the leader. For the same reason, a node in no cluster records the addresses of
// all members.
func (v *View) newAddress(peer wire.Hello) bool {
	id, addr := peer.Self.NodeID, peer.Self.PeerAddr
	if !v.InCluster() {
		return peer.Cluster == v.Status.Cluster && !peer.ClusterID.IsZero() && peer.Self.Incarnation != v.cfg.Self.Incarnation
	}
	if peer.ClusterID != v.Status.ClusterID {
		return false
	}
	if m, ok := v.Membership.Member(id); ok {
		return !strings.EqualFold(v.Addr(m), addr)
	}
	last, known := v.peerAddrs[id]
	return !v.leaving(id) && last != addr && (known || len(v.peerAddrs) < maxPeerAddrs)
}

func (m *Member) setPeers() {
	all := m.Membership()
	maps.DeleteFunc(m.peerAddrs, func(id cluster.NodeID, addr string) bool {
		mem, _ := all.Member(id)
		_, removed := all.Tombstone(id)
		return removed || mem.PeerAddr == addr
	})
	m.forgetRemoved(all)
	m.runtime.SetPeers(m.peers())
}

// peers returns the addresses of all other members. It omits a member that is listed with
// this node's own address: that member's disk was lost, and this node has replaced it.
func (m *Member) peers() map[cluster.NodeID]string {
	peers := map[cluster.NodeID]string{}
	all := m.Membership()
	// A member that is being removed still votes until the joint configuration ends, so it must stay reachable.
	for _, mem := range slices.Concat(all.Leaving, all.Members) {
		if mem.WitnessToken == "" || m.cfg.Self.WitnessToken == "" { // neither of two such witnesses dials
			peers[mem.ID] = mem.PeerAddr
		}
	}
	delete(peers, m.cfg.Self.NodeID)
	maps.Copy(peers, m.peerAddrs)
	maps.DeleteFunc(peers, func(_ cluster.NodeID, addr string) bool { return addr == m.cfg.Self.PeerAddr })
	return peers
}

// probeRounds is the number of election timeouts between two Probes that look for members of
// other clusters.
const probeRounds = 10

// probeUnknown runs at each tick. Without a leader, it sends a Probe to a seed or a discovered
// address every election timeout, because all members may have new addresses. The Hellos on
// that connection are enough for both sides to learn the other's address. With a leader, it
// does so less often, and only for addresses that belong to no known member. A member of
// another cluster with the same name may be there.
func (m *Member) probeUnknown() {
	if m.probing || m.ticks%uint64(m.cfg.ElectionTicks) != 0 {
		return
	}
	round, addrs := m.ticks/uint64(m.cfg.ElectionTicks), slices.Concat(m.cfg.Seeds, m.discovered)
	if m.view.Status.Leader != 0 {
		if round%probeRounds != 0 {
			return
		}
		round /= probeRounds
		known := slices.Collect(maps.Values(m.peers()))
		addrs = slices.DeleteFunc(addrs, func(a string) bool { return a == m.cfg.Self.PeerAddr || slices.Contains(known, a) })
	}
	if len(addrs) == 0 {
		return
	}
	again := m.probeAgain != ""
	addr := cmp.Or(m.probeAgain, addrs[round%uint64(len(addrs))])
	m.probing, m.probeAgain = true, ""
	m.call(addr, 0, wire.Request{Probe: &wire.Probe{}}, CallTimeout, func(_ wire.Response, _ wire.Hello, err error) {
		m.probing = false
		if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Code == wire.RefusedMoving && !again {
			m.probeAgain = addr // one of the two has moved; the other checks that now, and then accepts it
		}
	})
}
