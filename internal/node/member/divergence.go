package member

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wording"
)

// divergence halts a cluster whose members have different committed entries, as after a disk was rolled back. The
// replica detects the conflict in Raft messages. The member also detects it in each handshake, before a snapshot can
// replace its log. A member that finds a conflict saves summaries of the logs, leaves Raft, and tells the other
// members. The cluster stays halted until an operator recovers it from one member.
type divergence struct {
	*shared
	caller *caller
	addrs  *addressBook

	exchanging map[cluster.NodeID]bool // members to which a probe of exchangeHellos is in flight
}

// processID returns a number that identifies this process among all starts of all members; see
// [replica.Config.Process].
func (cfg *Config) processID() uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, cfg.Self.NodeID, cfg.Boots)
	return h.Sum64()
}

// halted reports whether the member has stopped because the logs of the members differ.
func (v *View) halted() bool { return len(v.diverged) > 0 }

// differsFrom reports whether the peer is in this cluster, and its log contradicts this member's.
func (v *View) differsFrom(peer wire.Hello) bool {
	if !v.InCluster() || peer.ClusterID != v.Status.ClusterID || !v.log.Contradicts(peer.Log) {
		return false
	}
	// A conflict with a removed member's log counts only if that member holds committed entries that the cluster has
	// lost. Other conflicts must not halt the cluster: the member may have restarted from an old disk copy on which it
	// was the only voter, and written entries of its own.
	_, removed := v.Membership.Tombstone(peer.Self.NodeID)
	return !removed || peer.Log.Supersedes(v.log)
}

// divergedFrom reports whether replication with the peer must stop: either their logs conflict, or an earlier conflict
// has halted this member. It ignores a peer that runs from an old copy of its disk (see checkRun), because such a peer
// must not halt the cluster.
func (v *View) divergedFrom(peer wire.Hello) bool {
	if peer.ClusterID != v.Status.ClusterID || !v.halted() && !v.differsFrom(peer) {
		return false
	}
	code, _ := v.checkRun(peer)
	return code == ""
}

// evidenceIn checks a peer's Hello for evidence that members have committed different entries. It returns the log
// summaries that show the conflict, or nil.
func (v *View) evidenceIn(peer wire.Hello) []wire.MemberLog {
	// Trust conflict reports only from known members. Still compare logs with an unknown peer, because the entry that
	// added it may be one of those that were lost.
	if reported := v.Lists(peer) && len(peer.Diverged) > 0; !reported && !v.differsFrom(peer) {
		return nil
	}
	// Ignore the peer's log if only one side has been through a quorum recovery, or if the peer runs on a copied disk.
	// A conflict is expected then. The peer is refused anyway, and must not halt the cluster.
	generation, _ := v.checkGeneration(peer)
	if run, _ := v.checkRun(peer); generation != "" || run != "" {
		return nil
	}
	return append(slices.Clip(peer.Diverged), memberLog(peer.Self, peer.Log))
}

// divergedText returns the reason for refusing a peer when the members have different committed entries. It names the
// log to keep.
func (v *View) divergedText() string {
	if !v.halted() {
		return "its log has other committed entries than that of " + v.cfg.Self.Name + "; keep all data directories"
	}
	return wording.Sprintf("the cluster has lost acknowledged writes; keep the data directory of %s, and run `muster why` at %s",
		v.diverged.Keep().Name, v.cfg.Self.Name)
}

// found halts the member when the replica reports that its committed entries conflict with those of d.Peer.
func (dv *divergence) found(d *replica.Diverged) {
	peer, _ := dv.view.Membership.Member(d.Peer)
	node := wire.Identity{NodeID: d.Peer, Name: dv.view.Name(d.Peer), PeerAddr: dv.addrs.peers()[d.Peer], NodeRole: peer.NodeRole}
	dv.halt(memberLog(node, d.Log))
}

func memberLog(node wire.Identity, log wire.LogSummary) wire.MemberLog {
	return wire.MemberLog{ID: node.NodeID, Name: node.Name, Addr: node.PeerAddr, Log: log, NoData: !node.NodeRole.StoresData()}
}

// halt takes this member out of Raft because the members' committed entries have diverged. It saves the given log
// summaries along with its own, and sends them to the other members.
func (dv *divergence) halt(logs ...wire.MemberLog) {
	// Leave Raft first, so that the log stays unchanged even if the state file can't be saved.
	dv.rep.Halt()
	next, first := dv.state, len(dv.state.Diverged) == 0
	own := memberLog(dv.cfg.Self, dv.rep.LogSummary())
	var changed bool
	// Save the log summaries, so that the member stays halted after a restart even if the conflicting peer is down.
	if next.Diverged, changed = next.Diverged.Merge(append(logs, own)...); !changed || dv.failed || !dv.save(next) {
		return
	}
	dv.publish()
	if first {
		dv.emit(event.LogsDiffer{Keep: next.Diverged.Keep().Name})
	}
	dv.spreadEvidence()
}

// spreadEvidence tells all members why this member has left Raft. It probes each of them, because the handshake carries
// the reason.
func (dv *divergence) spreadEvidence() {
	addrs := dv.addrs.peers()
	// Also tell the members whose logs are part of the conflict. This member may not list them, for example if the
	// entries that added them are among those lost.
	for _, x := range dv.state.Diverged {
		if _, listed := addrs[x.ID]; !listed && x.ID != dv.cfg.Self.NodeID && x.Addr != "" {
			addrs[x.ID] = x.Addr
		}
	}
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		dv.exchangeHellos(id, addrs[id])
	}
}

// exchangeHellos probes a member to exchange handshake messages, unless an exchange is already in flight.
func (dv *divergence) exchangeHellos(id cluster.NodeID, addr string) {
	if dv.exchanging[id] {
		return
	}
	dv.exchanging[id] = true
	dv.caller.probe(addr, id, CallTimeout, func(wire.Hello, error) { delete(dv.exchanging, id) })
}

// isKept reports whether the members have conflicting logs, and the operator should recover from this member's log.
func (dv *divergence) isKept() bool {
	return len(dv.state.Diverged) > 0 && dv.state.Diverged.Keep().ID == dv.cfg.Self.NodeID
}

// BetterCopy names the member to recover the cluster from after the members' logs have diverged. ok is false if no
// divergence is known, or if this member has the best log itself.
func (s *State) BetterCopy(self cluster.NodeID) (name string, ok bool) {
	if len(s.Diverged) == 0 {
		return "", false
	}
	if keep := s.Diverged.Keep(); keep.ID != self {
		return keep.Name, true
	}
	return "", false
}

func (dv *divergence) why() []event.Reason {
	d := dv.state.Diverged
	if len(d) == 0 {
		return nil
	}
	keep, complete := d.Keep(), d.WithLostEntries()
	var names []string
	index, theirs := complete.Log.Commit, uint64(0)
	for _, x := range d {
		if at := complete.Log.DiffersAt(x.Log); x.Log.Contradicts(complete.Log) || at > 0 && at <= complete.Log.Commit {
			names, index, theirs = append(names, x.Name), min(index, at), max(theirs, x.Log.Commit)
		}
	}
	slices.Sort(names)
	why := diagnose.ConflictLogsDiffer(keep.Name, index, keep.Log.Commit, names, theirs, dv.cfg.Cluster)
	if complete.NoData {
		why = diagnose.ConflictLogsDifferWitness(complete.Name, index, complete.Log.Commit, dv.cfg.Cluster)
	}
	return []event.Reason{diagnose.About(keep.ID, keep.Addr, why)}
}

// SetStoredLog adds a summary of the log on disk to the View of a member that is not running. The handshake includes
// the summary, so a peer with conflicting entries sends this member no snapshot. disk.Log may be nil.
func (v *View) SetStoredLog(disk Disk) {
	if disk.Log == nil {
		return
	}
	var doc peersDoc
	_, _ = disk.State.LoadPeers(&doc) // without the document, the terms of compacted entries are unknown
	v.log = replica.SummarizeLog(disk.Log, doc.Log)
}
