package diagnose

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// Reconcile corrects, in place, the advice in a member's own reasons and in its survey.
//
// A member that can't reach a peer does not know whether the peer is down, and may advise
// giving it up. If another member's report shows that the peer runs, that advice is
// replaced by the advice to repair the network or the peer's disk.
func Reconcile(status *cluster.Status, own []event.Reason, survey *event.Survey) {
	running := map[cluster.NodeID]bool{status.Self.ID: true}
	for _, w := range survey.Members {
		addRunning(running, w.Reach)
	}
	for _, r := range own {
		if r.Code == "one_way_link" {
			running[r.Peer] = true
		}
	}
	reports := append([]event.Witness{{ID: status.Self.ID, Name: status.Self.Name, Reasons: own}}, survey.Members...)
	for _, w := range reports {
		adviseRepair(status, w.Name, w.Reasons, running)
		if slices.ContainsFunc(w.Reasons, func(r event.Reason) bool { return r.Code == "disk_stalled" || r.Code == "disk_full" }) {
			adviseDisk(w, reports)
		}
	}
}

// adviseDisk replaces the advice about a member that runs, but seems absent to the leader
// because it can't write to its disk.
func adviseDisk(member event.Witness, reports []event.Witness) {
	for _, w := range reports {
		for i, r := range w.Reasons {
			if r.Peer == member.ID && r.Code != "peer_unreachable" && slices.Contains(absenceCodes, r.Code) {
				w.Reasons[i].WayOut = fill(adviceParts["first:disk"], []any{"name", member.Name})
			}
		}
	}
}

// addRunning adds the members that a report shows to be running: its sender, and the peers
// that are in contact with the sender. The report may be nil.
func addRunning(running map[cluster.NodeID]bool, report *cluster.Reach) {
	if report == nil {
		return
	}
	running[report.Self] = true
	for _, l := range report.Links {
		// Just after a peer has stopped, one of the two directions may still seem to work.
		if l.Connected && l.Hears() || (l.Connected || l.Hears()) && l.For >= reportDelay {
			running[l.Peer] = true
		}
	}
}

// adviseRepair replaces the advice about members that run, but have no working connection
// with the member that has given the reasons. reporter is the name of that member.
func adviseRepair(status *cluster.Status, reporter string, reasons []event.Reason, running map[cluster.NodeID]bool) {
	disconnected := map[cluster.NodeID]bool{}
	for _, r := range reasons {
		if running[r.Peer] && (r.Code == "peer_unreachable" || r.Code == "one_way_link") {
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
			reasons[i].WayOut = Reason("peer_unreachable:runs", "name", peer.Name, "member", reporter).WayOut
		case r.Code == "no_quorum_reachable" && len(disconnected) > 0 && up > voters/2:
			reasons[i].WayOut = Reason("no_quorum_reachable:network", "member", reporter).WayOut
		}
	}
}

// absenceCodes lists the reasons whose advice assumes that a member may be down.
var absenceCodes = []string{"peer_unreachable", "voter_silent", "no_standby", "not_active", "removal_waits"}

// AfterElection changes the advice of the reasons, in place, to say that the cluster needs a
// leader first. It is for advice that can't be followed without a quorum.
func AfterElection(reasons []event.Reason) {
	for i := range reasons {
		reasons[i].WayOut = adviceParts["first:leader"]
	}
}

// Advice returns the templates of all advice, by the key of their row or part. Tests use it to
// check that each one is followed in some test.
func Advice() map[string]string {
	all := map[string]string{}
	for key, r := range rows {
		if r.wayOut != "" {
			all[key] = r.wayOut
		}
	}
	for key, text := range adviceParts {
		all[string(key)] = text
	}
	return all
}
