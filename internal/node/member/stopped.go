package member

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// This file serves a node that can't run as a member until its disk is repaired.

// NewIdle returns a node that is in no cluster, and neither founds nor joins one. It does not use
// cfg.Disk.
func NewIdle(cfg Config, runtime Runtime) *Member {
	m := assemble(cfg, Disk{}, runtime)
	m.publish()
	return m
}

// StoppedView returns a View for a member that is not running, with which it can perform handshakes with its peers.
func StoppedView(cfg Config, state State) *View {
	m := assemble(cfg, Disk{}, nil)
	m.state = state
	return m.newView()
}

// JoiningView returns the View of a new node that may join only the given cluster.
func JoiningView(cfg Config, id cluster.ClusterID) *View {
	v := StoppedView(cfg, State{})
	v.pinned = id
	return v
}

// JoinedState returns the initial State of the named node, which has just been added to the given membership.
func JoinedState(all *replicated.Membership, name string) State {
	self, _ := all.ByName(name)
	return State{
		NodeRole:     self.NodeRole,
		WitnessToken: self.WitnessToken,
		Stage:        wire.InCluster,
		ClusterID:    all.ID,
		Hint:         all,
		Generation:   all.Generation,
		Features:     all.Features,
	}
}

// SaveJoined saves the state of a node that was just added, and the leader's record of each
// member's latest process start.
func SaveJoined(docs StateStore, state State, met map[cluster.NodeID]wire.Run) error {
	// Save the peers file first. Saving the state file makes the node a member, and a member needs the peers file to
	// detect copied disks.
	if err := docs.SavePeers(peersDoc{Met: met}); err != nil {
		return err
	}
	return docs.SaveState(state)
}

// KnownPeers recovers peer addresses from a member's damaged disk. It recognizes the member itself by its ID, or by
// its name if the ID is lost. The alone result is true if the disk shows no sign of any other member. disk.Log may be
// nil.
func KnownPeers(id cluster.NodeID, name string, state *State, disk Disk) (addrs []string, alone bool) {
	all := LastMembership(state, disk)
	self, _ := all.Member(id)
	for _, m := range all.Members {
		if m.Name != cmp.Or(self.Name, name) {
			addrs = append(addrs, m.PeerAddr)
		}
	}
	// Unreadable log entries may have added members, so check the peers file too. If that file is also unreadable,
	// don't assume that this node is alone.
	var doc peersDoc
	_, err := disk.State.LoadPeers(&doc)
	alone = len(addrs) == 0 && err == nil
	for id := range doc.Met {
		alone = alone && slices.ContainsFunc(all.Removed, func(t cluster.Tombstone) bool { return t.ID == id })
	}
	return addrs, alone
}

// LastMembership returns the newest membership that can be read from a disk, which may be damaged.
func LastMembership(state *State, disk Disk) replicated.Membership {
	var snap *snapshot.Snapshot
	if disk.Snapshots != nil { // a dry run doesn't open them
		snap = disk.Snapshots.Newest()
	}
	if snap != nil && disk.Log != nil && len(snap.Membership.Members) > 0 {
		if r, err := replica.Replay(snap.Membership.Members[0], disk.Log, raftSnapshot(snap)); err == nil {
			return r.Membership
		}
	}
	if snap != nil {
		return snap.Membership
	}
	if state.Hint != nil {
		return *state.Hint
	}
	if g, err := wire.DecodeGenesis(state.Genesis); err == nil {
		return g.Membership(state.ClusterID)
	}
	return replicated.Membership{}
}
