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

// divergence stops a cluster whose members have different committed entries, as after a disk was put back to an older
// state. The replica detects the difference in raft's messages. The member also detects it in the Hello of each
// connection, before a snapshot can replace its log. A member that has the evidence saves it, halts, and passes it
// on. The cluster stays halted until an operator re-forms it.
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
	// A removed member stops the cluster only if it has entries that the cluster has lost. Its log also
	// differs if it runs on a copy from a time when it was the only voter, and has elected itself.
	_, removed := v.Membership.Tombstone(peer.Self.NodeID)
	return !removed || peer.Log.Supersedes(v.log)
}

// divergedFrom reports whether this member must exchange no entries or snapshots with the peer,
// because the two logs differ or this member has halted. A peer that is known to run on an old
// copy of its disk is refused for that instead, which doesn't stop the cluster.
func (v *View) divergedFrom(peer wire.Hello) bool {
	if peer.ClusterID != v.Status.ClusterID || !v.halted() && !v.differsFrom(peer) {
		return false
	}
	code, _ := v.checkRun(peer)
	return code == ""
}

// evidenceIn returns the log summaries in the peer's Hello that show that members have different committed entries,
// or nil.
func (v *View) evidenceIn(peer wire.Hello) []wire.MemberLog {
	// A peer that is not in the membership can halt this member only if its own log differs. It can't be ignored,
	// because the entry that added it may be among the lost ones.
	if reported := v.Lists(peer) && len(peer.Diverged) > 0; !reported && !v.differsFrom(peer) {
		return nil
	}
	// The peer's log is expected to differ if the cluster was re-formed on one side only, or if the peer is known to
	// run on a copied disk. Such a peer is refused, and must not stop the cluster.
	generation, _ := v.checkGeneration(peer)
	if run, _ := v.checkRun(peer); generation != "" || run != "" {
		return nil
	}
	return append(slices.Clip(peer.Diverged), memberLog(peer.Self, peer.Log))
}

// divergedText returns the reason for refusing a peer when the members have different committed entries. It names the
// log to keep, because a member of an earlier release shows the operator only this text.
func (v *View) divergedText() string {
	if !v.halted() {
		return "its log has other committed entries than that of " + v.cfg.Self.Name + "; keep all data directories"
	}
	return wording.Sprintf("the cluster has lost acknowledged writes; keep the data directory of %s, and run `muster why` at %s",
		v.diverged.Keep().Name, v.cfg.Self.Name)
}

// found halts the member after the replica has found that the peer d has different committed entries.
func (dv *divergence) found(d *replica.Diverged) {
	peer, _ := dv.view.Membership.Member(d.Peer)
	node := wire.Identity{NodeID: d.Peer, Name: dv.view.Name(d.Peer), PeerAddr: dv.addrs.peers()[d.Peer], NodeRole: peer.NodeRole}
	dv.halt(memberLog(node, d.Log))
}

func memberLog(node wire.Identity, log wire.LogSummary) wire.MemberLog {
	return wire.MemberLog{ID: node.NodeID, Name: node.Name, Addr: node.PeerAddr, Log: log, Witness: !node.NodeRole.StoresData()}
}

// halt takes this member out of Raft because the members have different committed entries. It saves the summaries of
// the given logs and of its own, and passes them on to the other members.
func (dv *divergence) halt(logs ...wire.MemberLog) {
	// Halt first, so that the log stays as it is even if the state can't be saved.
	dv.rep.Halt()
	next, first := dv.state, len(dv.state.Diverged) == 0
	own := memberLog(dv.cfg.Self, dv.rep.LogSummary())
	var changed bool
	// The saved summaries keep the member halted after a restart, when the peer that has shown the difference may be
	// down.
	if next.Diverged, changed = next.Diverged.Merge(append(logs, own)...); !changed || dv.failed || !dv.save(next) {
		return
	}
	dv.publish()
	if first {
		dv.emit(event.LogsDiffer{Keep: next.Diverged.Keep().Name})
	}
	dv.spreadEvidence()
}

// spreadEvidence tells all members why this member has halted. It sends each a Probe, whose handshake carries the
// evidence in both directions.
func (dv *divergence) spreadEvidence() {
	addrs := dv.addrs.peers()
	// The member that has the lost writes may be missing from this member's membership.
	for _, x := range dv.state.Diverged {
		if _, listed := addrs[x.ID]; !listed && x.ID != dv.cfg.Self.NodeID && x.Addr != "" {
			addrs[x.ID] = x.Addr
		}
	}
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		dv.exchangeHellos(id, addrs[id])
	}
}

// exchangeHellos probes a member, unless such a probe is in flight.
func (dv *divergence) exchangeHellos(id cluster.NodeID, addr string) {
	if dv.exchanging[id] {
		return
	}
	dv.exchanging[id] = true
	dv.caller.probe(addr, id, CallTimeout, func(wire.Hello, error) { delete(dv.exchanging, id) })
}

// isKept reports whether the members have different committed entries, and this member has the log to keep.
func (dv *divergence) isKept() bool {
	return len(dv.state.Diverged) > 0 && dv.state.Diverged.Keep().ID == dv.cfg.Self.NodeID
}

// BetterCopy returns the name of the member whose log should be kept, if the members have different committed entries
// and that member is not self.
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
	if complete.Witness {
		why = diagnose.ConflictLogsDifferWitness(complete.Name, index, complete.Log.Commit, dv.cfg.Cluster)
	}
	return []event.Reason{diagnose.About(keep.ID, keep.Addr, why)}
}

// SetStoredLog adds the summary of the log on disk to the View of a member that is not running. Peers see the summary
// in the Hello, so the member gets no snapshot from a peer with other committed entries. disk.Log may be nil.
func (v *View) SetStoredLog(disk Disk) {
	if disk.Log == nil {
		return
	}
	var doc peersDoc
	_, _ = disk.State.LoadPeers(&doc) // without the document, the terms of compacted entries are unknown
	v.log = replica.SummarizeLog(disk.Log, doc.Log)
}
