package sim

import (
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
)

// These are the events that the simulator counts; see [World.saw]. Events declared with expect() must occur at least
// once in 1000 runs, which shows that the injected faults are severe enough to reveal bugs.
var (
	leaderDied           = expect("a leader died")
	leaderDiedInJoint    = expect("a leader died in a joint configuration")
	failoverAfterCrash   = expect("a member gave up a crashed leader early")
	failoverAfterRestart = expect("a member gave up a restarted leader early")
	falseFailover        = expect("a member gave up a running leader early")
	founderDied          = expect("a founder died between its promise and its founding")
	joinerDied           = expect("a joiner died before it was a member")
	learnerDied          = expect("a learner died before its first snapshot")
	snapshotInstalled    = expect("a snapshot was installed")
	snapshotStale        = expect("a snapshot was refused as overtaken")
	snapshotDuringChange = expect("a snapshot was installed during a change of roles")
	logCompacted         = expect("a log was compacted")
	memberRemoved        = expect("a member was removed")
	learnerPromoted      = expect("a learner was promoted")
	voterDemoted         = expect("a voter was demoted")
	memberJoined         = expect("a node joined")
	powerInOperation     = expect("the power failed during a disk operation")
	diskFailed           = expect("a write or sync failed")
	diskFull             = expect("a disk was full")
	diskStalled          = expect("a disk stalled")
	leaderStalled        = expect("a leader found that its disk had stalled")
	messageLost          = expect("a message was lost")
	messageTwice         = expect("a message arrived twice")
	streamCut            = expect("a stream of a snapshot was cut")
	streamUnreported     = expect("the end of a stream was not reported")
	forwardRejected      = expect("a forwarded command was rejected")
	batchApplied         = expect("a batch of commands was applied")
	batchFailed          = expect("a batch of commands was dropped or canceled")
	unknownHappened      = expect("an unknown outcome had happened")
	unknownDidNot        = expect("an unknown outcome had not happened")
	staleLeaderAsked     = expect("a leader that others had deposed was asked for a read")
	diskWiped            = expect("a member lost its disk")
	diskRestored         = expect("an older copy was put back on a member's disk")
	diskCloned           = expect("a copy of a member's disk came up elsewhere")
	memberMoved          = expect("a member came back at another address")
	rolledBackTold       = expect("a node heard that its disk is not trusted")
	rolledBackAgain      = expect("a node that was not trusted was refused at its start")
	quorumLost           = expect("a majority of the voters was down")
	policyChanged        = expect("the policy was changed")
	changesPaused        = expect("automatic changes were paused")
	changesResumed       = expect("automatic changes went on")
	stoodDown            = expect("a voter that was told to stop gave its role away")
	shrankAtStop         = expect("a cluster shrank towards its size when a voter stopped")
	floorRefused         = expect("a removal was refused because of the floor")
	belowFloor           = expect("a removal went below the floor")
	wipedSwapped         = expect("a wiped voter was swapped for its successor")
	deadReplaced         = expect("a dead voter was replaced")
	votesSpread          = expect("a vote was moved to another zone")
	cleanedUp            = expect("the roster removed a member")
	zoneDown             = expect("a whole zone was down")
	zoneCut              = expect("a whole zone was cut off")
	announcedCame        = expect("an announced member joined")
	promotedByName       = expect("a learner was promoted by name")
	_                    = expect("an operator heard refused")
	_                    = expect("an operator heard applied")

	// These events occur only in simulations of the etcd-compatible store.
	historyCompacted  = expect("history was compacted")
	pastRead          = expect("a revision of the past was read")
	watchMoved        = expect("a watch went on at another member")
	watchCompacted    = expect("a watch heard that what it wanted is compacted")
	leasesTakenOver   = expect("a leader took leases over")
	leaseEnded        = expect("a lease ended because its time was over")
	leaseRenewed      = expect("a lease was renewed")
	renewedAtOnce     = expect("a lease was renewed without asking a quorum")
	renewedByDeposed  = expect("a deposed leader renewed a lease")
	leaseCheckpointed = expect("a lease checkpoint was written")
	checkpointReset   = expect("a renewal reset a lease checkpoint")
	expiryTooLate     = "a deposed leader ended a lease, and was refused" // too rare to be expected
	lockTaken         = expect("a lock was taken")
	fencedOff         = expect("a write was fenced off")
)

var expectedEvents []string

func expect(what string) string {
	expectedEvents = append(expectedEvents, what)
	return what
}

// ExpectedEvents returns the events that must occur at least once in a thousand runs.
func ExpectedEvents() []string {
	list := slices.Clone(expectedEvents)
	for _, m := range moments {
		list = append(list, triggered(m))
	}
	return list
}

func triggered(at moment) string { return "a fault struck at the moment: " + string(at) }

// countEvent counts the event e of process p, and injects any faults that are armed for such an event.
func (w *World) countEvent(p *process, e event.Event) {
	switch e := e.(type) {
	case event.LeaderChanged:
		if e.Leader == p.self.NodeID {
			w.reached(onElected, p)
		}
	case event.DiskStalled:
		if e.Stalled && p.view.Status.State == "leader" {
			w.saw(leaderStalled)
		}
	case event.MemberAdded:
		if e.Member.Alias != 0 {
			w.saw(announcedCame)
		}
		w.reached(onAdded, p)
	case event.Compacted:
		w.saw(logCompacted)
	case event.MemberRemoved:
		w.saw(memberRemoved)
	case event.Promoted:
		w.saw(learnerPromoted)
		w.reached(onPromoted, p)
	case event.Demoted:
		w.saw(voterDemoted)
	case event.Joined:
		w.saw(memberJoined)
	case event.SnapshotInstalled:
		w.saw(snapshotInstalled)
		for _, o := range w.running() {
			if o.view != nil && o.view.Status.Joint {
				w.saw(snapshotDuringChange)
				break
			}
		}
	}
}

// countDeath updates the event counters when p exits. It records what state p was in, and any loss of quorum.
func (w *World) countDeath(p *process) {
	v := p.view
	if v == nil {
		return
	}
	switch s := &v.Status; {
	case s.State == "leader":
		w.saw(leaderDied)
		if isMoving(&w.checker.latest) {
			w.saw(moveLostLeader)
		}
		if s.Joint {
			w.saw(leaderDiedInJoint)
		}
	case v.Stage == wire.Promised || v.Stage == wire.Accepted:
		w.saw(founderDied)
	case !v.InCluster() && p.node.mode == formation.JoinOnly:
		w.saw(joinerDied)
	case v.InCluster() && s.Applied == 0:
		w.saw(learnerDied)
	}
	voters := w.checker.latest.Voters()
	down := 0
	for _, id := range voters {
		m, _ := w.checker.latest.Member(id)
		if n := w.checker.owners[m.Incarnation]; n == nil || !n.up() || n.proc == p {
			down++
		}
	}
	if len(voters) > 0 && down > len(voters)/2 {
		w.saw(quorumLost)
	}
}
