package diagnose

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/replicated"
)

// State is what a running node knows at one moment.
type State struct {
	Status     cluster.Status
	Membership replicated.Membership // with the last known peer addresses
	Reach      reach.Report
	Core       []event.Reason // what package formation or the leader's planner waits for

	Peers         []Peer    // sorted by ID
	Refusals      []Refusal // sorted by address
	OtherClusters []string  // addresses of members of other clusters, which Core explains
	Sources       []Source

	DiskFull     error            // error of a write that waits for free space, or nil
	DiskWasFull  bool             // the disk was full so recently that it may still count as stalled
	DiskLow      *event.DiskSpace // nil if there is enough free space
	DiskStalled  time.Duration    // 0 if the disk works
	ApplyStalled time.Duration    // 0 if the state machine works
	Backlog      *Backlog         // nil if the state machine keeps up
	Differences  []event.Reason   // between the members' states

	SnapshotTime time.Duration // how long the node has been taking a snapshot; 0 if it takes none
	SnapshotErr  error         // why the last snapshot could not be taken, or nil
	Transfers    []Transfer
}

// Source is a discovery provider with its last result.
type Source struct {
	Name  string
	Found bool // the provider has ever found an address other than this node's own
	Err   error
}

// Why returns what the node waits for, and what would end the wait.
func Why(s *State) []event.Reason {
	if s.Status.Stage != string(wire.InCluster) {
		return slices.Concat(s.Core, whySources(s), whyStalled(s), whyDisk(s))
	}
	if Halted(s.Core) {
		return slices.DeleteFunc(slices.Clone(s.Core), func(r Reason) bool { return !IsConflict(r) })
	}
	var noLeader, sources []event.Reason
	if s.Status.Leader == 0 {
		noLeader, sources = whyNoLeader(s), whySources(s)
	}
	out := slices.Concat(whyStalled(s), noLeader, whyMachine(s), whyTransfers(s), whyDisk(s), s.Core, sources,
		whyPeers(s), whyRefused(s), whyClocks(s))
	running := map[cluster.NodeID]bool{}
	addRunning(running, &s.Reach)
	adviseRepair(&s.Status, s.Status.Self.Name, out, running)
	return out
}

// whySources returns a reason for each discovery provider that fails or has found no other node.
func whySources(s *State) (out []event.Reason) {
	for _, x := range s.Sources {
		switch {
		case x.Err != nil:
			out = append(out, DiscoveryFailed(x.Name, x.Err))
		case !x.Found:
			out = append(out, DiscoveryFoundNothing(x.Name))
		}
	}
	return out
}

// name returns the name of a member, or its ID if the name is unknown.
func (s *State) name(id cluster.NodeID) string {
	m, _ := s.Membership.Member(id)
	return cmp.Or(m.Name, id.String())
}

// MembersByName returns the members sorted by name.
func (s *State) MembersByName() []cluster.Member {
	return slices.SortedFunc(slices.Values(s.Membership.Members), func(a, b cluster.Member) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Replaces, b.Replaces), cmp.Compare(a.ID, b.ID))
	})
}

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
