package diagnose

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Reconcile cross-checks the diagnostics of this member and its peers, and corrects their advice in place.
//
// A member that can't reach a peer may advise the operator to treat the peer as lost. If another report shows that the
// peer is running, Reconcile advises repairing the network or the peer's disk instead.
func Reconcile(status *cluster.Status, own []event.Reason, survey *event.Survey) {
	running := map[cluster.NodeID]bool{status.Self.ID: true}
	for _, w := range survey.Members {
		running[w.ID] = running[w.ID] || w.Err == ""
		for _, peer := range w.Contacts {
			running[peer] = true
		}
	}
	for _, r := range own {
		if r.Code == reasoncode.OneWayLink {
			running[r.Peer] = true
		}
	}
	reports := append([]event.MemberReport{{ID: status.Self.ID, Name: status.Self.Name, Reasons: own}}, survey.Members...)
	for _, w := range reports {
		adviseRepair(status, w.Name, w.Reasons, running)
		if has(w.Reasons, reasoncode.DiskStalled) || has(w.Reasons, reasoncode.DiskFull) {
			adviseDisk(w, reports)
		}
	}
}

// adviseDisk corrects the advice about a member that appears down only because it can't write to its disk. Reports that
// call the member absent are changed to advise fixing the disk first.
func adviseDisk(member event.MemberReport, reports []event.MemberReport) {
	advice, codes := diskFirst(member.Name), absenceCodes
	if slices.ContainsFunc(member.Reasons, IsDiskFull) { // to the leader, it looks like a hung disk
		advice, codes = diskFullFirst(member.Name), append([]string{reasoncode.VoterStalled}, codes...)
	}
	for _, w := range reports {
		for i, r := range w.Reasons {
			if r.Peer == member.ID && r.Code != reasoncode.PeerUnreachable && slices.Contains(codes, r.Code) {
				w.Reasons[i].WayOut = string(advice)
			}
		}
	}
}

// addRunning marks the sender of a report as running, along with the peers that it is in contact with.
func addRunning(running map[cluster.NodeID]bool, report *reach.Report) {
	for _, id := range append(Contacts(report), report.Self) {
		running[id] = true
	}
}

// Contacts returns the peers that the sender of a report is in contact with, and which are therefore running.
func Contacts(report *reach.Report) (peers []cluster.NodeID) {
	for _, l := range report.Links {
		// Count a one-way connection only if it has lasted a while. Just after a peer has stopped, one direction may
		// still seem to work.
		if l.Connected && l.Hears() || (l.Reaches() || l.Hears()) && l.For >= reportDelay {
			peers = append(peers, l.Peer)
		}
	}
	return peers
}

// adviseRepair updates reasons to recommend fixing the network where a member is running but unreachable. reporter is
// the name of the member that produced the reasons.
func adviseRepair(status *cluster.Status, reporter string, reasons []event.Reason, running map[cluster.NodeID]bool) {
	disconnected := map[cluster.NodeID]bool{}
	for _, r := range reasons {
		if running[r.Peer] && (r.Code == reasoncode.PeerUnreachable || r.Code == reasoncode.OneWayLink) {
			disconnected[r.Peer] = true
		}
	}
	voters, up := 0, 0
	for _, m := range status.Members {
		if m.Role == cluster.Voter {
			voters++
			if running[m.ID] {
				up++
			}
		}
	}
	for i, r := range reasons {
		peer, known := status.Member(r.Peer)
		switch {
		case known && disconnected[r.Peer] && slices.Contains(absenceCodes, r.Code):
			reasons[i].WayOut = string(PeerUnreachableRuns(peer.Name, reporter))
		case r.Code == reasoncode.NoQuorumReachable && len(disconnected) > 0 && up > voters/2:
			reasons[i].WayOut = string(NoQuorumReachableNetwork(reporter))
		}
	}
}

// absenceCodes lists the reasons whose advice assumes that a member may be down.
var absenceCodes = []string{
	reasoncode.PeerUnreachable, reasoncode.VoterSilent, reasoncode.NoStandby, reasoncode.NotActive, reasoncode.RemovalWaits,
}

// AfterElection overwrites each reason's advice to say that the cluster needs a leader first. Use it when the original
// advice can't be followed without a quorum.
func AfterElection(reasons []event.Reason) {
	for i := range reasons {
		reasons[i].WayOut = string(leaderFirst)
	}
}

// IsConflict reports whether r means that nodes with the same cluster name have diverged, as in a split brain. Only an
// operator can resolve such a conflict.
func IsConflict(r Reason) bool {
	return slices.Contains([]string{reasoncode.ConflictAcceptedGenesis, reasoncode.ConflictTwoClusters, reasoncode.ConflictFoundedAgain,
		reasoncode.ConflictSnapshotsDiffer, reasoncode.ConflictRestoredNode, reasoncode.ConflictReformedTwice,
		reasoncode.ConflictLogsDiffer}, r.Code)
}

// Halted reports whether the reasons include a conflict that halts the member: diverged committed logs, or a cluster
// founded twice. If so, the caller must show only the reasons that satisfy [IsConflict], because other advice could
// lead the operator to discard the last copy of some writes.
func Halted(reasons []Reason) bool {
	return has(reasons, reasoncode.ConflictLogsDiffer) || has(reasons, reasoncode.ConflictFoundedAgain)
}

// has reports whether one of the reasons has the given code.
func has(reasons []Reason, code string) bool {
	return slices.ContainsFunc(reasons, func(r Reason) bool { return r.Code == code })
}
