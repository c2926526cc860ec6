package member

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storehooks"
)

// Restored is the state of a node between its restore from a backup and its first start as
// a member.
//
// A restore writes the directory of a cluster with one member. That cluster is provisional,
// because the same backup may have been restored on other nodes. If the node has peers,
// package formation decides which cluster it belongs to.
type Restored struct {
	Genesis []byte   `json:"genesis"`         // of the provisional cluster
	Seeds   []string `json:"seeds,omitempty"` // used if the node is started without seeds or discovery
	Term    uint64   `json:"term,omitempty"`  // of the backup's last entry; 0 if unknown.

	Origin replicated.Origin `json:"origin,omitzero"`

	Safeguards bool `json:"safeguards,omitempty"` // the snapshot's membership has the old cluster's policy and size
	Keyring    bool `json:"keyring,omitempty"`    // the old cluster had a token, and the keyring file has its authority
}

// origin returns how recent the backup of a restored node is, or the zero value.
func (s *State) origin() replicated.Origin { return cmp.Or(s.Restored, &Restored{}).Origin }

// BackupID returns a fingerprint of a restored snapshot, for use as [formation.Durable.Backup]. The source string
// identifies the snapshot's content; if it is empty, BackupID hashes the snapshot's files instead. kept is zero if the
// backup has no safeguards.
func BackupID(snap *snapshot.Snapshot, source string, kept cluster.Safeguards) (string, error) {
	if source == "" {
		digest, err := snap.Digest()
		if err != nil {
			return "", err
		}
		source = string(digest)
	}
	if required := snap.Membership.Features; len(required) > 0 {
		source += fmt.Sprintf(" %q", required) // founders must agree on them
	}
	if kept.Voters > 0 {
		// Founders must agree on the safeguards too. They begin with the policy and the size without exchanging them, and
		// any of them may propose the keyring. The other keyrings change once the new cluster takes backups, and must not
		// keep a node that is restored late from joining it.
		kept.Index, kept.OtherKeyrings = 0, nil
		encoded, err := json.Marshal(kept)
		if err != nil {
			return "", err
		}
		source += " " + string(encoded)
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", snap.Index, source))
	return hex.EncodeToString(sum[:12]), nil
}

// loadRestored prepares a node that was restored from a backup. If the node has peers, it will found a cluster with
// them instead of running alone. Nothing is written to disk.
func (m *Member) loadRestored() error {
	if err := m.state.recognizeEarlierRestore(m.disk); err != nil || m.state.Restored == nil {
		return err
	}
	if m.cfg.Mode == formation.Single || m.cfg.Mode == formation.Static && len(m.cfg.Seeds) == 0 {
		m.cfg.Mode = formation.Single
		if seeds := m.state.Restored.Seeds; len(seeds) > 0 {
			m.cfg.Mode, m.cfg.Seeds = formation.Static, seeds
		}
	}
	// A restore creates a single-member cluster. Forget that cluster, or every restored node would elect itself. A sole
	// node forgets it too if it has another name. Clear Begun so that this happens only once: repeating it after a
	// restart would erase this node's promises to the other founders.
	if m.state.Begun && (m.cfg.Mode != formation.Single || m.state.provisionalGenesis(m.cfg.Cluster) == nil) {
		m.state.Durable, m.state.Begun = formation.Durable{Backup: m.state.Backup}, false
	}
	if joined := m.state.Stage == wire.InCluster && !m.state.Founded; !joined && m.disk.Snapshots.Newest() == nil {
		return fmt.Errorf("%w: the restored snapshot is gone; delete the directory and restore it again", ErrCorrupt)
	}
	return nil
}

// loadBackup loads a restored node's snapshot into the state machine. Doing so at startup makes an unusable snapshot
// fail early, before the node has promised anything to other nodes. It returns [ErrConfig] if the node would serve
// the data at an open port.
func (m *Member) loadBackup() error {
	if m.state.Restored == nil || m.state.DropsBackup() {
		return nil
	}
	if err := m.disk.loadSnapshot(m.disk.Snapshots.Newest()); err != nil {
		return err
	}
	// Check the ports only now, because the restored data may require a login.
	return m.checkRestoredPorts()
}

// DropsBackup reports whether this node is discarding its restored data because it has joined a running cluster. Until
// the first snapshot arrives, the state machine may still hold that data, but is treated as empty.
func (s *State) DropsBackup() bool {
	return s.Backup != "" && s.Stage == wire.InCluster && !s.Founded && !s.Begun
}

// recognizeEarlierRestore sets State.Restored if an earlier release has restored the directory from a backup, and the
// node has not run since. Such a node is the only founder of its cluster and has data, but has held no election yet.
// Only a restore leads to that state.
func (s *State) recognizeEarlierRestore(disk Disk) (err error) {
	if s.Backup != "" || !s.Founded || s.Reform != nil || disk.Log.HardState().GetTerm() != GenesisTerm {
		return nil
	}
	snap := disk.Snapshots.Newest()
	if snap == nil || snap.Index == GenesisIndex || snap.Term != GenesisTerm || len(snap.Membership.Members) != 1 {
		return nil
	}
	s.Restored = &Restored{Genesis: s.Genesis}
	s.Backup, err = BackupID(snap, "", cluster.Safeguards{})
	return err
}

// provisionalGenesis returns the genesis record of the one-member cluster that a restore has written, or nil if the
// node was not restored. It also returns nil if that cluster has another name, because the configuration decides the name.
func (s *State) provisionalGenesis(name string) []byte {
	if s.Restored == nil {
		return nil
	}
	if g, _ := wire.DecodeGenesis(s.Restored.Genesis); g.Cluster != name {
		return nil
	}
	return s.Restored.Genesis
}

// finishRestore adapts the snapshot and the log of a restored node to the cluster that the
// node has founded or joined. It can be repeated after a crash, because Raft starts only
// after State.Restored is cleared on disk.
func (m *Member) finishRestore() error {
	if m.state.Restored == nil {
		return nil
	}
	adapt := m.dropRestored
	if m.state.Founded {
		adapt = m.recordFounders
	}
	if err := adapt(); err != nil {
		return fmt.Errorf("finish the restore: %w", err)
	}
	next := m.state
	next.Restored, next.Begun = nil, next.Founded
	if next.Founded {
		next.RestoredKeyring = m.state.Restored.Keyring && m.cfg.Features.Has(wire.FeatureToken)
	}
	return m.store(next)
}

// recordFounders makes the founders the voters of the restored snapshot, and sets the first term.
func (m *Member) recordFounders() error {
	meta, err := GenesisMeta(m.state.Genesis, m.state.ClusterID)
	if err != nil {
		return err
	}
	snap := m.disk.Snapshots.Newest()
	// Keep the backup's required features, on which the restored data may depend, and its safeguards. More founders than
	// the old cluster had voters set the size themselves, as in a new cluster.
	old, all := snap.Membership, &meta.Membership
	if all.Features, all.Policy = old.Features, old.Policy; old.Size >= len(all.Voters()) {
		all.Size = old.Size
	}
	if err := m.disk.Snapshots.SetMembers(snap, meta.ConfState, meta.Membership); err != nil {
		return err
	}
	g, err := wire.DecodeGenesis(m.state.Genesis)
	if err != nil {
		return err
	}
	// Set the new term only in the hard state. The snapshot's term must be equal on all founders, whichever release
	// they run.
	hs := hardState(m.state.foundingTerm(g.Term, m.cfg.Started), snap.Index)
	// All founders must write the same entry, so they take the time from the genesis record. A sole founder's record may
	// have no term.
	micros := g.Term
	if len(g.Founders) == 1 {
		micros = hs.GetTerm()
	}
	return m.disk.Log.Append([]raftlog.Batch{{Entries: m.jumpEntry(snap, time.UnixMicro(int64(micros))), HardState: hs, Sync: true}})
}

// jumpEntry returns the log entry that raises the revision of a store that was restored from a file of Node.Backup, or
// nil. Only muster.RestoreFrom sets Restored.Term. Other restores arrange the jump with PrepareFounding, which
// RestoreFrom can't call, because it never opens the store.
//
// Every founder writes the same entry, so the first leader commits it before any other command. The entry overwrites any
// that an interrupted earlier founding has left, because that one may raise the revision by another amount.
func (m *Member) jumpEntry(snap *snapshot.Snapshot, now time.Time) []*raftpb.Entry {
	store, ok := m.disk.Machine.(storehooks.Jumper)
	if !ok || !m.disk.PlainStore || m.state.Restored.Term == 0 {
		return nil
	}
	data := wire.AppendGroup([]byte{byte(wire.EntryCommands)}, wire.RequestID{}, [][]byte{store.JumpCommand(now)})
	return []*raftpb.Entry{{Index: new(snap.Index + 1), Term: new(snap.Term), Data: data}}
}

// dropRestored empties the log and deletes the restored snapshot, so that the node starts like any other new member. No
// data is lost: the cluster that added this node has a quorum, and was founded from the same backup.
func (m *Member) dropRestored() error {
	m.runtime.Warn("this node takes the current data of the cluster instead of the restored data",
		errors.New("a cluster that was founded from the same snapshot is already running"))
	// Empty the log, because the backup's index and term don't show how much of the running cluster's log this node
	// has. The leader then sends a snapshot, which includes the current membership.
	if err := BeginLog(m.disk.Log, 0, 0, hardState(0, 0)); err != nil {
		return err
	}
	return m.disk.Snapshots.Clear()
}
