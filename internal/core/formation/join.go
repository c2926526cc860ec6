package formation

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// askToJoin asks the members of cluster id, one after the other, to add this
// node. It asks only members that have responded to a Probe, because that
// response shows whether this node is itself a founder of the cluster.
func (f *Formation) askToJoin(id cluster.ClusterID) {
	if f.joinCluster != id {
		f.joinCluster, f.joinAddr, f.joinWait, f.joinReply = id, "", 0, nil
	}
	if f.joinWait > 0 || f.awaitsFirstResponse() && f.ticks < retryTicks {
		return
	}
	addr := f.nextMember(id)
	if addr == "" {
		return
	}
	f.joinAddr, f.joinWait, f.joinInFlight = addr, timeoutRetries*retryTicks, true
	f.out.Calls = append(f.out.Calls, Call{Addr: addr, Request: wire.Request{
		Join: &wire.Join{Self: f.cfg.Self, Cluster: f.cfg.Cluster},
	}})
}

// awaitsFirstResponse reports whether the first probe of a configured address is still pending. That address may belong
// to a second cluster, and this node should find out before it chooses a cluster to join.
func (f *Formation) awaitsFirstResponse() bool {
	return f.findPeer(func(p *peer) bool { return p.configured() && p.unanswered() }) != nil
}

// nextMember returns the address of the next live member to ask, round-robin, or "" if no member responds.
func (f *Formation) nextMember(id cluster.ClusterID) string {
	lowest := ""
	for p := range f.allPeers() {
		if !p.live || !p.probed || !p.inCluster(f.cfg.Cluster) || p.hello.ClusterID != id {
			continue
		}
		if p.addr > f.joinAddr {
			return p.addr
		}
		if lowest == "" {
			lowest = p.addr
		}
	}
	return lowest
}

// joinFailed handles a failed call to addr. If the call was the current join request,
// it shortens the wait before the next member is asked.
func (f *Formation) joinFailed(addr string) {
	if f.joinInFlight && addr == f.joinAddr {
		f.joinInFlight, f.joinWait = false, min(f.joinWait, retryTicks)
	}
}

// handleJoinReply handles a member's response to a request to join.
func (f *Formation) handleJoinReply(p *peer, r wire.JoinReply) {
	// Decide again which cluster to join: this node may have seen a second one while the request was in flight.
	id, ok := f.joinTarget()
	if !ok || !p.inCluster(f.cfg.Cluster) || p.hello.ClusterID != id || f.joinCluster != id {
		return
	}
	f.joinInFlight = false
	switch r.Status {
	case wire.JoinPending:
		f.joinWait = min(f.joinWait, retryTicks)
	case wire.JoinRefused:
		f.joinWait = slowRetries * retryTicks
	case wire.JoinDone:
		m, ok := f.findSelf(id, r)
		if !ok {
			return
		}
		// Only a learner may start with an empty log. If the cluster lists this node as a voter, the disk has lost
		// entries and votes. The response then stays in f.joinReply, where rolledBack sees it and prevents joining.
		if m.Role == cluster.Learner {
			f.finishJoin(p.addr, id, r)
			return
		}
	default:
		return
	}
	f.joinReply = &r
}

// findSelf returns this node's entry in r.Membership. It returns false if there is no
// such entry, or if the membership is not that of the cluster with the given ID.
func (f *Formation) findSelf(id cluster.ClusterID, r wire.JoinReply) (cluster.Member, bool) {
	if r.Membership == nil || r.Membership.ID != id {
		return cluster.Member{}, false
	}
	m, ok := r.Membership.Member(f.cfg.Self.NodeID)
	return m, ok && m.Incarnation == f.cfg.Self.Incarnation
}

// finishJoin records that this node has joined a cluster as a learner; via is the
// address of the member that responded. Any accepted founding proposal is dropped,
// because it can no longer be committed.
func (f *Formation) finishJoin(via string, id cluster.ClusterID, r wire.JoinReply) {
	f.d.Stage, f.d.ClusterID, f.d.Founded = wire.InCluster, id, false
	f.d.Accepted, f.d.Genesis = wire.Ballot{}, nil
	f.d.Backup = f.backupOf(id)
	f.finish()
	f.out.Joined = &r
	f.out.Events = append(f.out.Events, event.Joined{Cluster: id, Via: via})
}
