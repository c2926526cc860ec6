package member

import (
	"errors"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// ErrCorrupt means that something on disk is damaged or missing. The text says what, and
// what to do.
var ErrCorrupt = errors.New("data directory damaged")

// Disk holds the open stores of a node.
type Disk struct {
	Log       *raftlog.Log
	Snapshots *snapshot.Store
	State     StateStore
	Pin       *datadir.PinFile // nil if no pin file is configured
	Machine   statemachine.Machine
	Opened    uint64 // result of Machine.Open
	Stale     bool   // the machine holds the state of an earlier identity, although Opened is 0
	TornLog   bool   // see [raftlog.Log.Torn]; missing entries then mean damage, not an old copy of the disk

	// PlainStore is true if Machine is a *kv.Store, and false if it is any other type, even one that embeds a store.
	// muster adds a store command to the log only if it is true.
	PlainStore bool
}

// StateStore persists two documents: the node's State, and the last known process start of each peer. The two may be
// saved concurrently. Load returns false if the document was never saved. A document is durable when Save returns.
type StateStore interface {
	LoadState(v any) (bool, error)
	SaveState(v any) error
	SaveFinalState(v any) error // like SaveState, but doesn't wait for space on a full disk
	LoadPeers(v any) (bool, error)
	SavePeers(v any) error
}

// State is the stored state of a node.
type State struct {
	formation.Durable
	// Cluster is the name of the member's cluster. It is saved only if the node is configured to remember that name, or
	// the name has changed; see [State.ClusterName].
	Cluster string `json:"cluster_name,omitempty"`
	// StartedNew records the founding mode, such as Single, if the node was first started with startup.StateNew. The
	// node can then finish founding the cluster even if it is restarted with startup.StateExisting.
	StartedNew string `json:"started_new,omitempty"`
	// Begun is set once the node has a log and a snapshot. From then on it refuses to start
	// without them.
	Begun bool `json:"begun,omitempty"`
	// Restored is set by a restore, and cleared when the node first starts as a member.
	Restored *Restored `json:"restored,omitempty"`
	// RestoreSeeds are the addresses of the nodes that were expected when a cluster was founded from a backup. Nodes at
	// these addresses that were not restored may join later.
	RestoreSeeds []string `json:"restore_seeds,omitempty"`
	// RestoredKeyring is set on a founder that has a cluster token, if its backup had a keyring.
	RestoredKeyring bool `json:"restored_keyring,omitempty"`
	// Hint is the cluster's membership at the time when the node was added to its cluster. It is used until the node
	// has applied its own addition.
	Hint *replicated.Membership `json:"hint,omitempty"`
	// RolledBack explains why the cluster doesn't trust this disk any more, or is "". See
	// ErrRolledBack.
	RolledBack string `json:"rolled_back,omitempty"`
	// Generation is the cluster's generation, a number that rises whenever the cluster is
	// re-formed after losing its quorum. The log may hold a higher value.
	Generation uint64 `json:"generation,omitempty"`
	// Reform describes how the cluster was re-formed with this member as its only voter,
	// or is nil. It is saved here before it is appended to the log. After a crash in between,
	// it is appended when the data directory is next opened.
	Reform *replica.Reform `json:"reform,omitempty"`
	// Outdated is the error text if the cluster was recovered from a lost quorum without this node, or "". See
	// ErrOldGeneration.
	Outdated string `json:"outdated,omitempty"`
	// Newer is the cluster's Generation after a recovery that left this node out. It is meaningful only if Outdated has
	// ever been set.
	Newer uint64 `json:"newer,omitempty"`
	// Rejoins tells package repair to add this outdated node back to the cluster as a new member. It is set along with
	// Outdated, unless the node's log is ahead of the log used for the recovery.
	Rejoins bool `json:"rejoins,omitempty"`
	// Stays is set, in addition to Rejoins, if the member keeps its ID and data in the recovered cluster; see
	// successor.go.
	Stays bool `json:"stays,omitempty"`
	// Emptied is set once muster.Rejoin has moved the member's identity and data aside, so that it can join as a new
	// node.
	Emptied bool `json:"emptied,omitempty"`
	// Successor describes the cluster after a quorum recovery that used another member's data. This member belongs to
	// the recovered cluster unless Outdated is set.
	Successor wire.Successor `json:"successor,omitzero"`
	// Diverged is set once the members are known to have different committed entries. The member
	// then takes no part in Raft until the cluster is re-formed.
	Diverged wire.Divergence `json:"diverged,omitempty"`
	// Duplicate is set once the member knows that its cluster was founded by mistake, beside an existing cluster. The
	// member then takes no part in Raft until a forced recovery.
	Duplicate *wire.Duplicate `json:"duplicate,omitempty"`
	// Features lists the features that the cluster requires, or is about to require.
	Features cluster.Features `json:"features,omitempty"`
	// ApprovalByDefault is always set, here and in each Hello. Without it, release 0.6.0 admits new nodes without
	// approval to a cluster that restricts access to its data.
	ApprovalByDefault bool `json:"approval_by_default,omitempty"`
	// Closed says which ports were closed at the member's last start; see open_ports.go.
	Closed ClosedPorts `json:"closed_ports,omitzero"`
	// Dropped has the peer addresses of the other members at the time when this one re-formed the cluster.
	Dropped map[cluster.NodeID]string `json:"dropped,omitempty"`
	// NodeRole is the node's role at the time it joined a cluster or promised to found one; see CheckRole.
	NodeRole cluster.NodeRole `json:"node_role,omitempty"`
	// WitnessToken is the ID of the witness token with which the node has joined, or "".
	WitnessToken string `json:"witness_token,omitempty"`
	// PeerMode says whether the member uses TLS with its peers. It is saved only if the member may switch from plain
	// text to TLS.
	PeerMode PeerMode `json:"peer_mode,omitempty"`
}

func (m *Member) load() error {
	if _, err := m.disk.State.LoadState(&m.state); err != nil {
		return err
	}
	if err := m.runs.load(); err != nil {
		return err
	}
	if err := m.loadRestored(); err != nil {
		return err
	}
	return m.pin.load()
}

// generation returns how many times the cluster has recovered from quorum loss, which member's log the last recovery
// kept, and where that log ended. A newer recovery recorded in s takes precedence over the membership, which is stale
// until the recovery's log entry is applied.
func (s *State) generation(all *replicated.Membership) (uint64, cluster.NodeID, replicated.KeptLog) {
	if next := s.Successor; s.Outdated == "" && next.Generation > all.Generation {
		return next.Generation, next.ReformedBy, next.Kept
	}
	if r := s.Reform; r != nil && r.Generation > all.Generation {
		return r.Generation, r.Only.ID, r.Rejoin.Kept
	}
	return max(s.Generation, all.Generation), all.ReformedBy, all.Rejoin.Kept
}

// peersDoc is the content of the "peers" file. It identifies the latest known run of each member's process. It also
// preserves the terms of committed entries, which log compaction would otherwise discard.
type peersDoc struct {
	Met map[cluster.NodeID]wire.Run `json:"met"`
	Log wire.LogSummary             `json:"log,omitzero"`
}

// PeerMode records whether a member uses TLS with its peers. A member that starts with TLS checks the stored mode to
// learn whether its peers may still be using plain text.
type PeerMode string

// The values of PeerMode. It is empty if the member has never recorded a mode.
const (
	PlainPeers PeerMode = "plain" // the member has served in plain text, and has not reached all members with TLS since
	TLSPeers   PeerMode = "tls"   // the member refuses plain text
)

// RecordPeerMode durably records whether this member talks to its peers in plain text or only with TLS. It reports
// whether that succeeded.
func (m *Member) RecordPeerMode(mode PeerMode) bool {
	next := m.state
	next.PeerMode = mode
	return m.state.PeerMode == mode || !m.failed && m.save(next)
}
