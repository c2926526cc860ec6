package replica

import (
	"cmp"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// Config is the configuration of a replica. Fields without a stated default are
// required, except Logger.
type Config struct {
	Self           cluster.Member // this member as the others should know it; Role is ignored
	Admitted       cluster.Member // Self as it was added to the cluster, used before the first snapshot; zero if unknown
	HeartbeatTicks int
	ElectionTicks  int
	Process        uint64           // identifies this run among the runs of all members; 0 if unknown
	Earlier        wire.LogSummary  // what an earlier run knew about the log; see SummarizeLog
	Committed      uint64           // index up to which the log is known to be committed, if its hard state is behind
	StaleMachine   bool             // the state machine holds data that the empty first snapshot of a cluster can't replace
	Generation     uint64           // the replica wins no election until it has applied the start of this generation
	Restored       bool             // the cluster began with the data of another one
	FirstSeq       uint64           // first request number of this run; no earlier run has used it or a higher one
	Policy         cluster.Policy   // for settings that the cluster's policy leaves at their default
	Tick           cluster.Duration // length of a tick; only the durations of the policy depend on it. Default 100 ms

	MaxGroupBytes   int   // maximum size of the commands in one entry; default 1 MiB
	MaxPendingBytes int64 // size of the waiting commands above which a leader rejects forwarded ones; default 256 MiB
	Logger          Logger

	// IsWrong reports whether a member's data is known to differ from that of a majority. It may be nil.
	IsWrong func(cluster.NodeID) bool
}

// Replica is one member. It must be used by one goroutine only.
type Replica struct {
	cfg     Config
	raft    *raft.RawNode
	storage *storage

	membership  cluster.Membership // at the applied index
	conf        *raftpb.ConfState  // at the applied index
	applied     uint64
	startCommit uint64 // commit index at the start; see eventAt
	tick        uint64

	basic        raft.BasicStatus // hard and soft state at the last Effects
	termStart    uint64           // leader: index of the first entry of its term; 0 on other members
	last         uint64           // last index of the log, including entries that are not stored yet
	leaderAt     uint64           // tick at which the leader was last heard from
	appends      int              // unfinished Appends with entries
	applies      int              // unfinished Applies
	heldSnapshot *raftpb.Message  // MsgSnap that waits until they are finished

	confs      []uint64 // indexes of configuration changes in the log that are not known to be committed, ascending
	confirming int      // unfinished Appends that confirm a configuration change; nothing is sent before they are done

	terms      terms
	proposals  proposals
	lastAck    lastAck
	reads      reads
	lag        lag
	changes    changes
	peers      peers
	election   election
	votes      votes
	doubts     doubts
	links      map[cluster.NodeID]link
	stopping   map[cluster.NodeID]uint64 // tick until which a peer counts as stopping, in any term
	failover   failover
	workers    workers
	slowWrites slowWrites
	witnesses  witnesses
	degraded   degraded
	copies     copies
	joiners    joiners
	pace       pace
	out        Effects
	sends      outbox
}

// New starts a replica with a log and the metadata of the newest snapshot. newest is nil
// if there is none, as when a new member starts for the first time; its Data comes from
// [EncodeMembership]. The entries after the snapshot are applied again, and the applier
// skips those that the state machine contains already.
func New(cfg Config, log Log, newest *raftpb.Snapshot) (*Replica, error) {
	cfg.MaxGroupBytes = cmp.Or(cfg.MaxGroupBytes, 1<<20)
	cfg.MaxPendingBytes = cmp.Or(cfg.MaxPendingBytes, 256<<20)
	cfg.Tick = cmp.Or(cfg.Tick, cluster.Duration(100*time.Millisecond))
	if newest == nil {
		newest = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{}}
	}
	r := &Replica{cfg: cfg, storage: &storage{log: log, newest: newest}}
	r.stopping = map[cluster.NodeID]uint64{}
	r.witnesses.feeds, r.witnesses.heard = map[cluster.NodeID]*feed{}, map[cluster.NodeID]uint64{}
	if err := r.storage.check(); err != nil {
		return nil, err
	}
	if err := r.adopt(newest); err != nil {
		return nil, err
	}
	// Messages and entries of an earlier process may still arrive. With the same numbers, their results would be
	// taken for those of new commands and reads.
	r.proposals.next, r.reads.next = cfg.FirstSeq, cfg.FirstSeq
	r.peers.known, r.peers.catchUps = map[cluster.NodeID]*peer{}, map[cluster.NodeID]*catchUp{}
	r.links = map[cluster.NodeID]link{}
	r.workers = newWorkers(&r.cfg)
	node, err := raft.NewRawNode(cfg.raftConfig(r.storage, r.applied))
	if err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}
	r.raft = node
	r.last = log.LastIndex()
	r.basic = node.BasicStatus()
	r.startCommit = r.basic.GetCommit()
	r.terms.own = SummarizeLog(log, cfg.Earlier)
	r.terms.own.Commit = max(r.terms.own.Commit, r.startCommit, cfg.Committed)
	if err := r.readUncommitted(); err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}
	return r, nil
}

func (cfg *Config) raftConfig(s raft.Storage, applied uint64) *raft.Config {
	// ReadOnlyOption keeps its default, so reads are confirmed by a quorum and depend on no clock. Raft's forwarding
	// is off because it would append a duplicated MsgProp twice; see HandleForward.
	return &raft.Config{
		ID:                        uint64(cfg.Self.ID),
		ElectionTick:              cfg.ElectionTicks,
		HeartbeatTick:             cfg.HeartbeatTicks,
		Storage:                   s,
		Applied:                   applied,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             1 << 20,
		MaxCommittedSizePerReady:  16 << 20,
		MaxUncommittedEntriesSize: 256 << 20,
		MaxInflightMsgs:           512,
		MaxInflightBytes:          16 << 20, // the event loop reads this much at once for a member that catches up
		CheckQuorum:               true,
		PreVote:                   true,
		StepDownOnRemoval:         true,
		DisableProposalForwarding: true,
		Logger:                    cfg.Logger,
	}
}

// readUncommitted reads the stored entries above the commit index into r.confs and the outline.
func (r *Replica) readUncommitted() (err error) {
	r.witnesses.outline, err = r.readOutline(r.startCommit, r.last)
	for _, e := range r.witnesses.outline.control {
		// A configuration change from before the restart may be committed elsewhere. confirmsConfChange and
		// mayCountDoubtful must know of it.
		if isConfChange(e) {
			r.confs = append(r.confs, e.GetIndex())
		}
	}
	return err
}

// Tick advances the time by one tick.
func (r *Replica) Tick() {
	r.tick++
	if r.basic.Lead != raft.None {
		r.votes.until = 0 // that election is over
	}
	// Without ticks raft never campaigns. A halted member must not, and an election whose votes are still being
	// written must not be replaced by the next one.
	if !r.cfg.Self.NodeRole.StoresData() {
		r.watchLeaderAsWitness()
	} else if !r.terms.halted && (r.basic.Lead != raft.None || !r.votesPending()) {
		r.raft.Tick()
	}
	r.retryReads()
	r.watchPeers()
	r.watchDataVoters()
	r.watchPace()
	r.witnesses.outline.trim(r.applied)
	r.watchWorkers()
	r.watchLeader()
	r.watchDoubt()
	r.repeatTransfer()
	if r.tick%uint64(r.cfg.HeartbeatTicks*2) == 0 {
		r.plan()
		r.updateOwnEntry()
	}
}

// Step handles a raft message from a peer. The caller has checked that the message comes
// from the node in From, is for this member, and that both are in the same cluster.
func (r *Replica) Step(m *raftpb.Message) {
	if f := r.witnesses.feeds[cluster.NodeID(m.GetFrom())]; f != nil {
		if m = r.checkWitnessMessage(m, f); m == nil {
			return
		}
	}
	m = withReceiver(m)
	if r.noteForWitnesses(m) {
		return
	}
	m = unwrapVote(m)
	switch {
	case !r.admitLog(m), r.lacksAcknowledged(m), r.rejectsMatched(m):
		// Raft assumes that no disk loses synced entries, so these checks must come before it sees the message.
		return
	case m.GetType() == raftpb.MsgProp:
		return // commands are forwarded with HandleForward
	case m.GetType() == raftpb.MsgReadIndex && !r.leads():
		return // raft would respond with a commit index that may be behind; the peer asks again
	case m.GetType() == raftpb.MsgSnap && r.applies > 0:
		// Raft would use the configuration in the snapshot at once, and then apply the
		// older changes to it that are still at the applier.
		r.heldSnapshot = m
		return
	case r.refusesLeadership(m), !r.admitInFailover(m):
		return
	}
	r.lastAck.received(m)
	r.noteUnlisted(m)
	r.noteVoteMessage(m)
	r.peerHeard(m)
	r.noteDegraded(m)
	r.takeOffer(m)
	if m.GetType() == raftpb.MsgReadIndex && r.confirmRead(m) || r.repeatsProbe(m) {
		return
	}
	r.stepRaft(m)
	r.retryRejection(m)
	if isAck(m) {
		r.fillVacancy(cluster.NodeID(m.GetFrom()))
		if r.degraded.status.Lacks(cluster.NodeID(m.GetFrom())) {
			r.watchDataVoters()
		}
	}
}

// Unreachable records that messages to the peer were lost. The peer counts as silent
// until it responds again.
func (r *Replica) Unreachable(id cluster.NodeID) {
	if !r.IsWitness(id) { // raft would read entries for it again, which are never sent
		r.raft.ReportUnreachable(uint64(id))
	}
	if p := r.peers.known[id]; p != nil {
		p.disconnect(r.peers.catchUpOf(id), r.tick)
	}
}

// Appended must be called for each finished Append of Effects, in order.
func (r *Replica) Appended(a Append) error {
	took := r.workers.log.done(r.tick)
	if r.termStart > 0 {
		r.noteWrite(a, took)
	}
	if a.vote {
		r.votes = votes{writing: r.votes.writing - 1, until: r.tick + min(took, uint64(maxVoteTimeouts*r.cfg.ElectionTicks))}
	}
	if len(a.Entries) > 0 {
		r.appends--
	}
	if a.confirmsConfChange {
		r.confirming--
	}
	if a.Snapshot != nil {
		r.workers.installs--
		// The applied index moves only now that the state machine holds the snapshot, so no read is released too
		// early.
		if err := r.adopt(a.Snapshot); err != nil {
			return err
		}
		r.event(event.SnapshotInstalled{Index: r.applied})
	}
	// The write is done, so raft may count this member's own acknowledgement or vote.
	for _, m := range a.self {
		r.stepRaft(m)
	}
	return nil
}

// Applied must be called for each finished Apply of Effects, in order. Configuration
// changes take effect here: raft v3 uses a configuration when it is applied, not when it
// is appended.
func (r *Replica) Applied(a Apply) error {
	for _, e := range a.Entries {
		if err := r.resolveInFlight(e); err != nil {
			return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
		}
		if err := r.applyEntry(e); err != nil {
			return err
		}
	}
	r.applied = a.Through()
	r.reads.noteApplied(a.Entries[len(a.Entries)-1].GetTerm())
	r.applies--
	r.workers.apply.done(r.tick)
	// Raft learns of the applied index only after the configuration changes above have taken effect. From then on it
	// may campaign or accept the next change, and must do so with the new configuration.
	for _, m := range a.self {
		_ = r.raft.Step(m) // see stepRaft
	}
	// No older configuration change is left that could be applied on top of the snapshot's; see Step.
	if m := r.heldSnapshot; m != nil && r.applies == 0 {
		r.heldSnapshot = nil
		_ = r.raft.Step(m) // see stepRaft
	}
	return nil
}

func (r *Replica) event(e event.Event) { r.out.Events = append(r.out.Events, e) }

func (r *Replica) millis(ticks uint64) int64 {
	return time.Duration(int64(ticks) * int64(r.cfg.Tick)).Milliseconds()
}
