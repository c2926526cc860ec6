package member

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// becomeMember starts Raft from what is on disk. It runs when a member starts, and when a
// node has founded or joined its cluster.
func (m *Member) becomeMember() error {
	restored := m.state.Restored != nil
	if m.state.DropsBackup() {
		m.disk.Opened = 0
	}
	if err := m.finishRestore(); err != nil {
		return err
	}
	if err := m.checkDisk(); err != nil {
		return err
	}
	if !m.state.Begun && m.state.Founded {
		if err := m.writeGenesis(); err != nil {
			return err
		}
	}
	if err := m.startReplica(); err != nil {
		return err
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
	img := m.disk.Snapshots.Newest()
	if m.state.Begun && (img == nil || m.disk.Log.LastIndex() == 0) {
		return fmt.Errorf("%w: this node is a member of cluster %s, but its log or snapshot is gone; "+
			"restore the directory, or remove the member and start it with an empty one", ErrCorrupt, m.state.ClusterID)
	}
	if img != nil {
		if err := m.finishInstall(img); err != nil {
			return err
		}
	}
	if err := finishReform(m.disk.Log, m.state.Reform); err != nil {
		return err
	}
	if last := m.disk.Log.LastIndex(); m.disk.Opened > last {
		return fmt.Errorf("%w: the state machine contains entries up to %d, but the log ends at %d, "+
			"so entries are missing; restore the directory, or remove the member and start it with an empty one",
			ErrCorrupt, m.disk.Opened, last)
	}
	return nil
}

// finishInstall finishes the installation of a received snapshot that a crash has
// interrupted, or rebuilds an empty state machine. Package repair has verified the snapshot.
func (m *Member) finishInstall(img *snapshot.Snapshot) error {
	if err := fitLog(m.disk.Log, img); err != nil {
		return err
	}
	if err := m.loadSnapshot(img); err != nil {
		return err
	}
	return m.saveBegun()
}

// loadSnapshot restores the state machine from img if it is behind img. The applier must be idle.
func (m *Member) loadSnapshot(img *snapshot.Snapshot) error {
	if m.disk.Opened < img.Index && img.Index > GenesisIndex {
		if err := m.disk.Machine.Restore(img.Dir(), img.Index); err != nil {
			return fmt.Errorf("state machine: restore the snapshot at index %d: %w", img.Index, err)
		}
		m.disk.Opened = img.Index
	}
	return nil
}

// fitLog resets the log to begin after the snapshot, if the log ends before the snapshot's
// index or has another term there.
func fitLog(log *raftlog.Log, img *snapshot.Snapshot) error {
	term, err := log.Term(img.Index)
	if err == nil && term == img.Term || img.Index+1 < log.FirstIndex() {
		return nil
	}
	hs := hardState(img.Term, img.Index)
	if old := log.HardState(); old.GetTerm() >= img.Term {
		hs = &raftpb.HardState{Term: old.Term, Vote: old.Vote, Commit: new(max(old.GetCommit(), img.Index))}
	}
	if err := BeginLog(log, img.Index, img.Term, hs); err != nil {
		return fmt.Errorf("begin the log after the snapshot at index %d: %w", img.Index, err)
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

// GenesisMeta describes the first snapshot of the cluster that was founded with a genesis record.
func GenesisMeta(genesis []byte, id cluster.ClusterID) (snapshot.Meta, error) {
	g, err := wire.DecodeGenesis(genesis)
	if err != nil {
		return snapshot.Meta{}, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	conf := &raftpb.ConfState{}
	for _, f := range g.Founders {
		conf.Voters = append(conf.Voters, uint64(f.NodeID))
	}
	return snapshot.Meta{Index: GenesisIndex, Term: GenesisTerm, ConfState: conf, Membership: g.Membership(id)}, nil
}

// bootBits is the number of low bits of a request number that hold a counter, which is
// reset when the node restarts. The high bits hold the number of times the node has
// started, so that no request number is reused.
const bootBits = 40

func (m *Member) startReplica() error {
	img, release := m.disk.Snapshots.AcquireNewest()
	var admitted cluster.Member
	if m.state.Hint != nil {
		admitted, _ = m.state.Hint.Member(m.cfg.Self.NodeID)
	}
	// The state machine has applied only committed entries. But a log that has dropped a record may
	// have other entries at their indexes.
	var known uint64
	if m.disk.Log.Doubt() == (raftlog.Doubt{}) {
		known = m.disk.Opened
	}
	rep, err := replica.New(replica.Config{
		Self:            m.cfg.Self.Member(cluster.Learner),
		Admitted:        admitted,
		HeartbeatTicks:  1,
		ElectionTicks:   m.cfg.ElectionTicks,
		Process:         m.cfg.processID(),
		Earlier:         m.runs.log,
		Committed:       known,
		StaleMachine:    m.disk.Stale,
		FirstSeq:        m.cfg.Epoch<<bootBits | 1,
		Policy:          m.cfg.Policy,
		Tick:            cluster.Duration(m.cfg.Heartbeat),
		MaxPendingBytes: m.cfg.MaxPendingBytes,
		Logger:          m.cfg.Logger,
	}, m.disk.Log, raftSnapshot(img))
	if err != nil {
		release()
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	rep.SetDoubt(replica.Doubt(m.disk.Log.Doubt()))
	m.rep = rep
	if len(m.state.Diverged) > 0 {
		rep.Halt()
	}
	m.snapshots.current.set(img, release)
	applied, committed := rep.Indexes()
	m.snapshots.loggedBytes = m.disk.Log.BytesAfter(applied)
	m.runtime.Progress(applied, committed)
	m.runtime.Apply(ApplyJob{Begin: &Start{Opened: m.disk.Opened, Through: applied}})
	m.setPeers()
	return nil
}

// raftSnapshot returns the metadata of a snapshot in raft's form, or nil for nil.
func raftSnapshot(img *snapshot.Snapshot) *raftpb.Snapshot {
	if img == nil {
		return nil
	}
	return &raftpb.Snapshot{
		Data:     replica.EncodeMembership(img.Membership),
		Metadata: &raftpb.SnapshotMetadata{Index: new(img.Index), Term: new(img.Term), ConfState: img.ConfState},
	}
}
