package member

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/units"
)

// peerRuns tracks the latest process start (the run) of each other member, to recognise members that run on an old or
// copied disk. It owns the file "peers", which also holds a summary of this member's log.
type peerRuns struct {
	*shared
	caller *caller

	known  runsByID
	saved  map[cluster.NodeID]wire.Run // as on disk
	saving bool
	asking map[cluster.NodeID]bool // checkOldAddress is in progress for these members

	log       wire.LogSummary // this member's applied entries; updated when an entry of a new term is applied
	savedTerm uint64          // the last term in the summary on disk
}

// peerRun identifies the latest run of a member's process that this node has accepted a connection from.
type peerRun struct {
	run        wire.Run
	movedBoot  string // a later run at another address, after nobody responded at the old one
	copiedBoot string // a run that began while an earlier one was still running, so on a copy of the disk
}

// runsByID describes the last known process of each member. Views share the map, so
// it is copied instead of modified.
type runsByID map[cluster.NodeID]peerRun

func (a runsByID) with(id cluster.NodeID, r peerRun) runsByID {
	out := maps.Clone(a)
	out[id] = r
	return out
}

func (a runsByID) runs() map[cluster.NodeID]wire.Run {
	out := make(map[cluster.NodeID]wire.Run, len(a))
	for id, r := range a {
		out[id] = r.run
	}
	return out
}

func newRuns(runs map[cluster.NodeID]wire.Run) runsByID {
	out := make(runsByID, len(runs))
	for id, r := range runs {
		out[id] = peerRun{run: r}
	}
	return out
}

// checkRun returns a refusal code and an explanation if the peer has restarted from an
// outdated or copied disk, or at a new address that this node has not verified yet. An
// outdated disk lacks votes and entries that the peer has acknowledged, and a copy may
// vote a second time.
func (v *View) checkRun(peer wire.Hello) (wire.RefusalCode, string) {
	id := peer.Self.NodeID
	last, known := v.known[id]
	if !known || peer.Run() == last.run {
		return "", ""
	}
	var cause string
	switch m, isMember := v.Membership.Member(id); {
	case peer.Epoch < last.run.Epoch:
		cause = fmt.Sprintf("an old copy of its data directory: that directory has counted %s, but the cluster has seen %d",
			units.Count(int(peer.Epoch), "start"), last.run.Epoch)
	case !peer.Follows(last.run):
		// Start counts alone can't detect an old disk copy, because restarting it raises its count. So each start also
		// has a random ID, and the peer's disk must contain the last ID that this member saw; see wire.Hello.Follows.
		cause = "an old copy of its data directory: that directory has no record of the last start that the cluster has seen"
	case last.copiedBoot != "" && slices.Contains(peer.Boots, last.copiedBoot):
		cause = "a copy of its data directory: it was started while the original was still running"
	case isMember && peer.Run().Boot != last.movedBoot && !strings.EqualFold(v.Addr(m), peer.Self.PeerAddr):
		// A copy of a running member's disk passes the other checks. Refuse the peer until a probe of its old address
		// has shown whether the original still runs.
		return wire.RefusedMoving, fmt.Sprintf("its address was %s before; this member is checking whether it has left that address",
			v.Addr(m))
	default:
		return "", ""
	}
	return wire.RefusedRolledBack, peer.Self.Name + " runs on " + cause
}

// RecheckPeer checks a peer that is already connected. It returns a refusal if the peer's disk has turned out to be
// outdated or copied, or if this member has halted. The caller must then close the connection.
func (v *View) RecheckPeer(peer wire.Hello) *wire.Refusal {
	code, why := v.checkRun(peer)
	if code != wire.RefusedRolledBack && v.halted() {
		code, why = wire.RefusedDiverged, v.divergedText()
	} else if code != wire.RefusedRolledBack {
		return nil
	}
	return &wire.Refusal{Code: code, Reason: why, From: v.cfg.Self, Member: v.Status.ClusterID}
}

// newRun reports whether the peer is a member that has restarted, or is connecting for
// the first time.
func (v *View) newRun(peer wire.Hello) bool {
	if !v.InCluster() || peer.ClusterID != v.Status.ClusterID || len(peer.Boots) == 0 {
		return false
	}
	last, known := v.known[peer.Self.NodeID]
	return last.run != peer.Run() && (known || v.isMember(peer.Self.NodeID) || len(v.known) < maxPeerAddrs)
}

func (p *peerRuns) load() error {
	var doc peersDoc
	if _, err := p.disk.State.LoadPeers(&doc); err != nil {
		return err
	}
	p.saved, p.known = doc.Met, newRuns(doc.Met)
	p.log, p.savedTerm = doc.Log, doc.Log.Last().Term
	return nil
}

func (p *peerRuns) record(peer wire.Hello) {
	id := peer.Self.NodeID
	r := p.known[id]
	r.run, r.movedBoot = peer.Run(), ""
	p.known = p.known.with(id, r)
	p.saveChanges()
}

// recordAppliedTerm saves the summary of this member's log once an entry of a new term is applied.
func (p *peerRuns) recordAppliedTerm() {
	// Summarize the log only up to the applied index. Later entries, even committed ones, may not be on this member's
	// disk yet.
	if p.rep.AppliedTerm() > p.log.Last().Term && !p.failed {
		applied, _ := p.rep.Indexes()
		p.log = p.rep.LogSummary().Through(applied)
		p.publish() // the handshake must show the term before a snapshot with its entries is sent
		p.saveChanges()
	}
}

// replaceFile rewrites the file "peers" from memory.
func (p *peerRuns) replaceFile() {
	if p.saving {
		return // the write in flight replaces the file anyway, and two writes must not overlap
	}
	if err := p.disk.State.SavePeers(peersDoc{Met: p.saved, Log: p.log}); err != nil {
		p.fail(err)
	}
}

// saveChanges saves the file "peers" if a member has restarted, or an entry of a new term was applied.
func (p *peerRuns) saveChanges() {
	runs, log := p.known.runs(), p.log
	// Run one save at a time, so that old data never overwrites new data. The callback saves any changes made
	// meanwhile.
	if p.saving || maps.Equal(runs, p.saved) && log.Last().Term == p.savedTerm {
		return
	}
	p.saving = true
	var err error
	p.runtime.Later(func() { err = p.disk.State.SavePeers(peersDoc{Met: runs, Log: log}) }, func() {
		p.saving = false
		if err != nil {
			p.fail(err)
			return
		}
		p.saved, p.savedTerm = runs, log.Last().Term
		p.saveChanges()
	})
}

// adopt saves the leader's record of each member's latest process start. It is
// called when this node joins. If saving fails, it stops the member and returns false.
func (p *peerRuns) adopt(runs map[cluster.NodeID]wire.Run) bool {
	runs = maps.Clone(runs)
	delete(runs, p.cfg.Self.NodeID)
	if err := p.disk.State.SavePeers(peersDoc{Met: runs}); err != nil {
		p.fail(err)
		return false
	}
	p.saved, p.known = runs, newRuns(runs)
	return true
}

// forgetRemoved drops the recorded process starts of removed members, because their
// connections are refused anyway.
func (p *peerRuns) forgetRemoved(all replicated.Membership) {
	known := maps.Clone(p.known)
	maps.DeleteFunc(known, func(id cluster.NodeID, _ peerRun) bool {
		_, removed := all.Tombstone(id)
		// Keep members of the outgoing joint configuration: they still vote, so copies of their disks must be detected.
		return removed && !slices.ContainsFunc(all.Leaving, func(x cluster.Member) bool { return x.ID == id })
	})
	p.known = known
}

// checkOldAddress probes the previous address of a member that has restarted at a new
// address. If the old process still responds there, the new process is using a copy of
// the disk.
func (p *peerRuns) checkOldAddress(peer wire.Hello) {
	id := peer.Self.NodeID
	mem, ok := p.view.Membership.Member(id)
	if !ok || p.asking[id] {
		return
	}
	p.asking[id] = true
	p.caller.probe(p.view.Addr(mem), 0, CallTimeout/2, func(there wire.Hello, err error) {
		delete(p.asking, id)
		r, known := p.known[id]
		refusal, refused := errors.AsType[*wire.Refusal](err)
		switch {
		case !known:
			return
		case refused && refusal.From.NodeID == id:
			return // the node is there, but its run is unknown; the next Hello starts another check
		case there.Self.NodeID == id && there.Run() != peer.Run() && there.Epoch <= peer.Epoch:
			// Two processes run with one identity, and could vote for different candidates in one term. The later one
			// is refused.
			r.copiedBoot = peer.Run().Boot
		default:
			// Assume that the member has moved, although the old process may only be unreachable. Once the new process
			// is recorded, checkRun refuses the old one, so this member never accepts both.
			r.movedBoot = peer.Run().Boot
		}
		p.known = p.known.with(id, r)
		p.publish()
	})
}
