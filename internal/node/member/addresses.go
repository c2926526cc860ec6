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
	maxPeerAddrs  = 256 // maximum number of members that are known only from their handshake
	maxDiscovered = 64  // maximum number of addresses from discovery
)

// addressBook tracks the addresses of the other members, and searches for members that have moved.
type addressBook struct {
	*shared
	caller *caller
	runs   *peerRuns

	fromHellos map[cluster.NodeID]string // addresses from handshakes that are newer than those in the membership
	discovered []string                  // addresses found by discovery, newest first
	probing    bool                      // a request of probeUnknown is in flight
	probeAgain string                    // address that probeUnknown probes next, or "" for the next in turn
}

// Discovered gives the member the current addresses from the discovery providers. A new node uses them to find a
// cluster. An existing member remembers the last maxDiscovered addresses, and probes them when it has no leader.
func (m *Member) Discovered(addrs []string) {
	if m.failed {
		return
	}
	m.addrs.addDiscovered(addrs)
	if m.formation != nil {
		m.formation.SetDiscovered(addrs)
	}
}

func (b *addressBook) addDiscovered(addrs []string) {
	found := slices.DeleteFunc(slices.Clone(addrs), func(a string) bool {
		return a == "" || a == b.cfg.Self.PeerAddr || slices.Contains(b.cfg.Seeds, a)
	})
	slices.Sort(found)
	found = slices.Compact(found)
	for _, a := range b.discovered {
		if !slices.Contains(found, a) {
			found = append(found, a)
		}
	}
	b.discovered = found[:min(len(found), maxDiscovered)]
}

// candidates returns the addresses at which to look for members: the seeds and the results of discovery.
func (b *addressBook) candidates() []string { return slices.Concat(b.cfg.Seeds, b.discovered) }

// record notes the address that a node advertises. It takes effect at the next call of update.
func (b *addressBook) record(node wire.Identity) { b.fromHellos[node.NodeID] = node.PeerAddr }

// newAddress reports whether the peer's address should be recorded, because the peer has moved or is not in this node's
// membership. An unlisted peer may be a newly added member or even the leader, so this node must be able to send to it.
// A node that has not joined yet records the address of every member that it meets.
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

// update forgets removed members, and passes the addresses of the other members to the network.
func (b *addressBook) update() {
	all := b.Membership()
	maps.DeleteFunc(b.fromHellos, func(id cluster.NodeID, addr string) bool {
		mem, _ := all.Member(id)
		_, removed := all.Tombstone(id)
		return removed || mem.PeerAddr == addr
	})
	b.runs.forgetRemoved(all)
	b.runtime.SetPeers(b.peers())
}

// peers returns the addresses of all other members. It omits a member that is listed with
// this node's own address: that member's disk was lost, and this node has replaced it.
func (b *addressBook) peers() map[cluster.NodeID]string {
	peers := map[cluster.NodeID]string{}
	all := b.Membership()
	// A member that is being removed still votes until the joint configuration ends, so it must stay reachable.
	for _, mem := range slices.Concat(all.Leaving, all.Members) {
		if mem.WitnessToken == "" || b.cfg.Self.WitnessToken == "" { // members with witness tokens never dial each other
			peers[mem.ID] = mem.PeerAddr
		}
	}
	delete(peers, b.cfg.Self.NodeID)
	maps.Copy(peers, b.fromHellos)
	maps.DeleteFunc(peers, func(_ cluster.NodeID, addr string) bool { return addr == b.cfg.Self.PeerAddr })
	return peers
}

// probeRounds is the number of election timeouts between two Probes that look for members of
// other clusters.
const probeRounds = 10

// probeUnknown runs on each tick, and probes seeds and discovered addresses. While there is no leader, it probes one
// per election timeout, in case all members have moved; the handshake exchanges the current addresses. With a leader,
// it probes less often and skips known members, to detect another cluster with the same name.
func (b *addressBook) probeUnknown() {
	if b.probing || b.ticks%b.cfg.timeouts(1) != 0 {
		return
	}
	round, addrs := b.ticks/b.cfg.timeouts(1), b.candidates()
	if b.view.Status.Leader != 0 {
		if round%probeRounds != 0 {
			return
		}
		round /= probeRounds
		known := slices.Collect(maps.Values(b.peers()))
		addrs = slices.DeleteFunc(addrs, func(a string) bool { return a == b.cfg.Self.PeerAddr || slices.Contains(known, a) })
	}
	if len(addrs) == 0 {
		return
	}
	again := b.probeAgain != ""
	addr := cmp.Or(b.probeAgain, addrs[round%uint64(len(addrs))])
	b.probing, b.probeAgain = true, ""
	b.caller.probe(addr, 0, CallTimeout, func(_ wire.Hello, err error) {
		b.probing = false
		if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Code == wire.RefusedMoving && !again {
			b.probeAgain = addr // retry once, after the change of address has been verified
		}
	})
}
