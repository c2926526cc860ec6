package member

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// becomeMember starts Raft from what is on disk. It runs when a member starts, and when a
// node has founded or joined its cluster.
func (m *Member) becomeMember() error {
	restored := m.state.Restored != nil
	restoredAlone := restored && m.state.Begun // see loadRestored
	if m.state.DropsBackup() {
		// This node was restored from a backup, but now discards that data. Treat the state machine as empty: it keeps
		// the backup's data only until the leader's snapshot replaces it.
		m.disk.Opened = 0
	}
	if err := m.finishRestore(); err != nil {
		return err
	}
	if err := m.checkDisk(); err != nil {
		return err
	}
	if err := m.followSuccessor(); err != nil {
		return err
	}
	// Create the initial log only at a founder's first start. A founder that got a fresh log later would vote as if it
	// had never acknowledged any entries.
	if !m.state.Begun && m.state.Founded {
		if err := m.writeGenesis(); err != nil {
			return err
		}
	}
	if err := m.startReplica(); err != nil {
		return err
	}
	if restoredAlone { // package formation reports every other founding
		m.emit(event.Founded{Cluster: m.state.ClusterID, Founders: []string{m.cfg.Self.Name}, Restored: true})
	}
	if restored {
		m.rep.CampaignAsFounder()
	} else {
		m.rep.CampaignAtStart()
	}
	return nil
}

// checkDisk returns an error if data is missing. A member that has lost its vote or some of
// its entries must not take part.
func (m *Member) checkDisk() error {
	snap := m.disk.Snapshots.Newest()
	if m.state.Begun && (snap == nil || m.disk.Log.LastIndex() == 0) {
		return fmt.Errorf("%w: this node is a member of cluster %s, but its log or snapshot is gone; "+
			"restore the directory, or remove the member and start it with an empty one", ErrCorrupt, m.state.ClusterID)
	}
	if snap != nil {
		if err := m.finishInstall(snap); err != nil {
			return err
		}
	}
	if err := finishReform(m.disk.Log, m.state.Reform); err != nil {
		return err
	}
	// Entries are synced to the log before they are applied, so a crash can't leave the state machine ahead of the log.
	if last := m.disk.Log.LastIndex(); m.disk.Opened > last {
		return fmt.Errorf("%w: the state machine contains entries up to %d, but the log ends at %d, "+
			"so entries are missing; restore the directory, or remove the member and start it with an empty one",
			ErrCorrupt, m.disk.Opened, last)
	}
	return nil
}

// finishInstall installs snap at startup, either to complete an installation interrupted by a crash or to rebuild an
// empty state machine. Package repair has already verified the snapshot.
func (m *Member) finishInstall(snap *snapshot.Snapshot) error {
	if err := fitLog(m.disk.Log, snap); err != nil {
		return err
	}
	if err := m.disk.loadSnapshot(snap); err != nil {
		return err
	}
	return m.saveBegun()
}

// loadSnapshot restores the state machine from snap if it is behind snap. The applier must be idle.
func (d *Disk) loadSnapshot(snap *snapshot.Snapshot) error {
	if d.Opened < snap.Index && snap.Index > GenesisIndex {
		if err := d.Machine.Restore(snap.Dir(), snap.Index); err != nil {
			return fmt.Errorf("state machine: restore the snapshot at index %d: %w", snap.Index, err)
		}
		d.Opened = snap.Index
	}
	return nil
}

// fitLog resets the log to begin after the snapshot, if the log ends before the snapshot's
// index or has another term there.
func fitLog(log *raftlog.Log, snap *snapshot.Snapshot) error {
	term, err := log.Term(snap.Index)
	// Keep the log in two cases. If it contains the snapshot's last entry, the entries after that one may have been
	// acknowledged. If entries are missing between the snapshot and the start of the log, the disk is damaged, and a
	// reset would hide that.
	if err == nil && term == snap.Term || snap.Index+1 < log.FirstIndex() {
		return nil
	}
	hs := hardState(snap.Term, snap.Index)
	// The reset must not lower the term or forget the vote, or this member could vote twice in one term.
	if old := log.HardState(); old.GetTerm() >= snap.Term {
		hs = &raftpb.HardState{Term: old.Term, Vote: old.Vote, Commit: new(max(old.GetCommit(), snap.Index))}
	}
	if err := BeginLog(log, snap.Index, snap.Term, hs); err != nil {
		return fmt.Errorf("begin the log after the snapshot at index %d: %w", snap.Index, err)
	}
	return nil
}

// BeginLog replaces the log by an empty one that begins after the entry with the given
// index and term.
func BeginLog(log *raftlog.Log, index, term uint64, hs *raftpb.HardState) error {
	return log.Append([]raftlog.Batch{{Reset: &raftlog.Mark{Index: index, Term: term}, HardState: hs, Sync: true}})
}

func hardState(term, commit uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: new(term), Commit: new(commit)}
}

// The log of a new cluster begins after an empty snapshot with this index and term, whose
// configuration contains the founders. The documentation of raft recommends that in
// bootstrap.go.
const (
	GenesisIndex = 1
	GenesisTerm  = 1
)

// writeGenesis writes the first snapshot of a new cluster and begins the log. After a crash
// it can be repeated, because nothing is sent before State.Begun is saved.
func (m *Member) writeGenesis() error {
	if m.disk.Snapshots.Newest() == nil {
		if err := WriteGenesisSnapshot(m.disk.Snapshots, &m.state); err != nil {
			return err
		}
	}
	if m.disk.Log.LastIndex() == 0 {
		if err := BeginLog(m.disk.Log, GenesisIndex, GenesisTerm, hardState(GenesisTerm, GenesisIndex)); err != nil {
			return fmt.Errorf("begin the log: %w", err)
		}
	}
	// Save State.Begun only after creating the log. Otherwise, after a crash, the founder could refuse to start because
	// its log is missing.
	return m.saveBegun()
}

// WriteGenesisSnapshot writes the first snapshot of the cluster that a node has founded.
func WriteGenesisSnapshot(store *snapshot.Store, state *State) error {
	meta, err := GenesisMeta(state.Genesis, state.ClusterID)
	if err != nil {
		return err
	}
	draft, err := store.Draft()
	if err != nil {
		return err
	}
	_, err = draft.Commit(meta)
	return err
}

// GenesisMeta returns the metadata of a new cluster's first snapshot. genesis is the encoded list of its founders.
func GenesisMeta(genesis []byte, id cluster.ClusterID) (snapshot.Meta, error) {
	g, err := wire.DecodeGenesis(genesis)
	if err != nil {
		return snapshot.Meta{}, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	conf, all := &raftpb.ConfState{}, g.Membership(id)
	for _, f := range g.Founders {
		if m, _ := all.Member(f.NodeID); m.Role == cluster.Voter {
			conf.Voters = append(conf.Voters, uint64(f.NodeID))
		} else {
			conf.Learners = append(conf.Learners, uint64(f.NodeID))
		}
	}
	return snapshot.Meta{Index: GenesisIndex, Term: GenesisTerm, ConfState: conf, Membership: all}, nil
}

// bootBits is the number of low bits of a request number that hold a counter, which is
// reset when the node restarts. The high bits hold the number of times the node has
// started, so that no request number is reused.
const bootBits = 40

func (m *Member) startReplica() error {
	snap, release := m.disk.Snapshots.AcquireNewest()
	var admitted cluster.Member
	if m.state.Hint != nil {
		admitted, _ = m.state.Hint.Member(m.cfg.Self.NodeID)
	}
	// Entries that the state machine has applied are committed, so tell the replica their last index. Don't do so if
	// the log may have lost its last writes: it could then hold different entries at those indexes.
	var known uint64
	if m.disk.Log.Doubt() == (raftlog.Doubt{}) {
		known = m.disk.Opened
	}
	asEtcd := m.cfg.Policy.AllVote && m.cfg.Policy.ListedOnly // started with etcd's flags, which list all members
	restored := m.state.Backup != "" && !asEtcd
	rep, err := replica.New(replica.Config{
		Self:            m.cfg.Self.Member(cluster.Learner),
		Admitted:        admitted,
		HeartbeatTicks:  1,
		ElectionTicks:   m.cfg.ElectionTicks,
		Process:         m.cfg.processID(),
		Earlier:         m.runs.log,
		Committed:       known,
		Generation:      m.state.Successor.Generation,
		StaleMachine:    m.disk.Stale,
		Restored:        restored,
		ExpectsOthers:   restored && len(m.state.RestoreSeeds) > 1,
		FirstSeq:        m.cfg.Epoch<<bootBits | 1,
		Policy:          m.cfg.Policy,
		Tick:            cluster.Duration(m.cfg.Heartbeat),
		MaxPendingBytes: m.cfg.MaxPendingBytes,
		MaxGroupBytes:   m.cfg.MaxGroupBytes,
		Logger:          m.cfg.Logger,
		IsWrong:         m.cfg.IsWrong,
	}, m.disk.Log, raftSnapshot(snap))
	if err != nil {
		release()
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	// Tell the replica about missing or conflicting entries before its first tick or message, so that it never votes as
	// if its log were intact.
	rep.SetDoubt(replica.Doubt(m.disk.Log.Doubt()))
	m.rep = rep
	if len(m.state.Diverged) > 0 || m.state.IsDuplicate() {
		rep.Halt()
	}
	m.Snapshots.open(snap, release)
	applied, committed := rep.Indexes()
	m.runtime.Progress(applied, committed, rep.LastIndex())
	m.runtime.Apply(ApplyJob{Begin: &Start{Opened: m.disk.Opened, Through: applied}})
	m.addrs.update()
	return nil
}

// raftSnapshot returns the metadata of a snapshot in raft's form, or nil for nil.
func raftSnapshot(snap *snapshot.Snapshot) *raftpb.Snapshot {
	if snap == nil {
		return nil
	}
	return &raftpb.Snapshot{
		Data:     replica.EncodeMembership(snap.Membership),
		Metadata: &raftpb.SnapshotMetadata{Index: new(snap.Index), Term: new(snap.Term), ConfState: snap.ConfState},
	}
}
