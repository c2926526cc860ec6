package sim

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/history"
)

// The promotion of a standby region loses acknowledged writes, so it comes at the end of a run. It has these checks:
//
//   - The standby region elects no leader by itself.
//   - The promoted region has every entry that one of its members had applied.
//   - Its members keep their identities, and get the votes.
//   - The members of the old region stop when the link returns. One that has applied a lost entry never follows the
//     new leader with its old disk.

var (
	promotedAfterLoss = expect("regions: the standby was promoted after the other region was lost")
	promotedAfterCut  = expect("regions: the standby was promoted while the other region took writes")
	promotedInMove    = expect("regions: a region was promoted halfway through a move")
	promotionCrashed  = expect("regions: a survivor crashed during a promotion")
	oldMemberFollowed = expect("regions: a member of the old region returned with its data")
	oldMemberStopped  = expect("regions: a member of the old region stopped with writes that only it had")
)

// oldRegionTime is how long the old region's members may keep running after they can reach the new region again.
const oldRegionTime = 8 * second

// promoteStandby simulates a failover between regions. The region with the voters fails, the standby region takes over,
// and then the failed region returns.
func (w *World) promoteStandby() {
	region := otherRegion(w.votingRegion())
	old, survivors := w.nodesIn(w.votingRegion()), w.nodesIn(region)
	if !slices.ContainsFunc(survivors, func(n *node) bool { return !n.isWitness() }) {
		return
	}
	moves := w.rng.IntN(3) == 0
	if moves {
		w.setVoterZones(w.leader(), region)
		for i := 0; i < 3*electionTicks && !isMoving(&w.checker.latest); i++ {
			w.writeFor(heartbeatTime)
		}
		w.writeFor(w.jitter(5 * w.plan.linkDelay))
	} else {
		if w.rng.IntN(2) == 0 {
			w.isolate(survivors[w.rng.IntN(len(survivors))]) // it falls behind
		}
		w.writeFor(w.jitter(2 * second))
	}
	w.net.reconnect()
	if w.cutRegions(); w.rng.IntN(2) == 0 {
		w.killRegion(otherRegion(region))
	}
	w.writeFor(4 * election)
	if i := slices.IndexFunc(survivors, func(n *node) bool { return n.up() && n.proc.leads() }); i >= 0 && !moves {
		w.fail("%s of the standby region has become the leader by itself", survivors[i].host)
	} else if i < 0 && w.failure == "" {
		w.promoteRegion(region)
		w.bringBack(old)
	}
	w.net.reconnect()
	w.clients.stopped = false
	w.clients.start()
	if w.runUntil(w.now + 2*second); w.failure == "" {
		w.heal()
	}
	if w.checkQuiet(); w.failure == "" {
		w.checkHistories()
	}
}

// writeFor writes new keys through all members. The clients' histories don't include these writes, which may be lost.
func (w *World) writeFor(d instant) {
	for until := w.now + d; w.now < until && w.failure == ""; w.runUntil(w.now + heartbeatTime) {
		if p := w.randomMember(); p != nil {
			op := -int(w.stamp())
			cmd := command{Op: op, Kind: history.Put, Key: fmt.Sprint("new", op)}.encode()
			p.input("write", w.jitter(heartbeatTime), func() { p.m.Propose(cmd) })
		}
	}
}

// promoteRegion takes the steps of `muster recover quorum`, and waits until the members of the region vote.
func (w *World) promoteRegion(region string) {
	survivors := w.nodesIn(region)
	data := slices.DeleteFunc(slices.Clone(survivors), (*node).isWitness)
	best := slices.MaxFunc(data, func(a, b *node) int { return a.proc.logEnd().Compare(b.proc.logEnd()) })
	shared, all := w.checker.sharedWith(best.proc), best.proc.view.Membership
	opt := recovery.Options{Cluster: clusterName, Now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	for _, n := range survivors {
		opt.Survivors = append(opt.Survivors, cluster.Member{Name: n.name, PeerAddr: n.host})
		if !n.isWitness() && n.proc.applied > shared {
			w.fail("%s has applied entry %d, and the best survivor %s has only %d", n.host, n.proc.applied, best.host, shared)
		}
	}
	if isMoving(&all) {
		w.saw(promotedInMove)
	} else if w.leader() != nil {
		w.saw(promotedAfterCut)
	} else {
		w.saw(promotedAfterLoss)
	}
	w.logf("operator: the %s is promoted from %s, which has the committed entries up to %d", region, best.host, shared)
	best.kill()
	opt.FS = best.fs
	if _, err := recovery.ForceNew(dataDir, opt); err != nil {
		w.fail("the %s can't be promoted from %s: %v", region, best.host, err)
		return
	}
	for _, n := range w.others(best) {
		n.givenUp = true
		n.hasLostEntries = n.up() && !n.isWitness() && n.proc.applied > shared
	}
	w.checker.fork(shared)
	crashes := w.rng.IntN(4)
	for until := w.now + 2*maxLeaderTime; w.failure == ""; w.writeFor(heartbeatTime) {
		for _, n := range survivors {
			n.start()
		}
		if crashes > 0 && w.rng.IntN(6) == 0 {
			crashes--
			w.saw(promotionCrashed)
			survivors[w.rng.IntN(len(survivors))].crash(crashfs.Mode(w.rng.IntN(crashfs.Modes)), w.rng.Uint64())
		}
		if why := w.unpromoted(region, &all); why == "" {
			return
		} else if w.now > until {
			w.fail("after the promotion of the %s, %s\n%s", region, why, w)
		}
	}
}

func (p *process) logEnd() replicated.LogEnd {
	r := p.m.Recovered()
	return replicated.LogEnd{Term: r.LastTerm, Index: r.Last}
}

// sharedWith returns the highest index up to which p's log matches the committed log.
func (t *checker) sharedWith(p *process) uint64 {
	for index := min(t.committed(), p.log.LastIndex()); ; index-- {
		committed, _ := t.at(index)
		if term, err := p.log.Term(index); err != nil || term == committed.term {
			return index
		}
	}
}

// unpromoted describes what is still missing for the given standby region to take over, or returns "" if the failover
// is complete. The before parameter is the pre-failover membership.
func (w *World) unpromoted(region string, before *replicated.Membership) string {
	for _, n := range w.nodesIn(region) {
		if _, same := before.Member(n.inc.NodeID()); !same && !n.isWitness() {
			w.fail("the survivor %s has lost its identity in the promotion", n.host)
		} else if n.givenUp || !n.up() {
			return n.host + " doesn't follow"
		}
	}
	m := &w.checker.latest
	if w.votingRegion() != region || votersOutside(m) > 0 || len(m.Voters()) < w.targetOf(m) {
		return fmt.Sprintf("%d members vote, and voter-zones is %v", len(m.Voters()), m.Policy.VoterZones)
	}
	return w.led()
}

// bringBack reconnects the nodes of a failed region after the standby region has taken over. Those that exit as a
// result rejoin with empty disks.
func (w *World) bringBack(old []*node) {
	w.net.reconnect()
	w.await(oldRegionTime, func() string {
		if i := slices.IndexFunc(old, func(n *node) bool { return n.givenUp && !n.refused }); i >= 0 {
			return old[i].host + " of the old region goes on"
		}
		return ""
	})
	for _, n := range old {
		if n.refused {
			w.saw(oldMemberStopped)
			n.rejoin()
		} else if _, ok := w.checker.ever[n.inc.NodeID()]; ok && !n.isWitness() {
			w.saw(oldMemberFollowed)
		}
		if n.hasLostEntries {
			w.fail("%s had applied entries that the promotion has lost, and has not stopped for good", n.host)
		}
	}
}

// rejoin makes a node join again as a new member, after a recovery from a lost quorum has excluded it. On a real node,
// package repair does this.
func (n *node) rejoin() {
	n.hasLostEntries = n.hasLostEntries && !n.refused
	n.wipe()
	n.mode, n.seeds = formation.JoinOnly, n.w.hosts()
}

// fork resets the checker after a forced recovery that has kept the log only up to the given index. The checker forgets
// the later entries, and the leaders and memberships that it has seen.
func (t *checker) fork(kept uint64) {
	old := newChecker()
	old.first, old.owners, old.clusterOf, old.real, old.removed, old.ever = t.first, t.owners, t.clusterOf, t.real, t.removed, t.ever
	old.keys, old.copies, old.witnesses = t.keys, t.copies, t.witnesses
	old.latest.Generation = t.latest.Generation + 1
	old.hadSingleVoter, old.lost = true, map[int]bool{}
	for op, x := range t.applied {
		if x.index > kept {
			old.lost[op] = true
		}
	}
	for _, s := range t.log {
		if s.entry.GetIndex() <= kept {
			old.log = append(old.log, s)
			old.replay(s)
		}
	}
	*t = old
}

// replay applies the commands of a committed entry to the checker's reference state machine again.
func (t *checker) replay(s entrySum) {
	if !hasCommands(s.entry) {
		return
	}
	err := wire.ReadCommands(s.entry.GetData(), func(_ wire.RequestID, cmd []byte) {
		var c command
		if err := json.Unmarshal(cmd, &c); err != nil {
			panic(err) // the same entry was decoded when it was committed
		}
		r := registers{state: t.model}
		t.applied[c.Op] = outcome{index: s.entry.GetIndex(), won: r.carryOut(c)}
	})
	if err != nil {
		panic(fmt.Sprintf("sim: %v", err)) // the same entry was decoded when it was committed
	}
}
