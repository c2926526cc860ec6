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
	ExpectsOthers  bool             // the cluster was restored for more nodes than this one; see shared.awaitsSecondVoter
	FirstSeq       uint64           // first request number of this run; no earlier run has used it or a higher one
	Policy         cluster.Policy   // for settings that the cluster's policy leaves at their default
	Tick           cluster.Duration // length of a tick; only the durations of the policy depend on it. Default 100 ms

	MaxGroupBytes   int   // maximum size of the commands in one entry; default 1 MiB
	MaxPendingBytes int64 // size of the waiting commands above which a leader rejects forwarded ones; default 256 MiB
	Logger          Logger

	// IsWrong reports whether a member's data is known to differ from that of a majority. It may be nil.
	IsWrong func(cluster.NodeID) bool
}

// Replica runs Raft for one member. It must be used by one goroutine only.
type Replica struct {
	*shared

	// Each of the following fields implements one extension to Raft. It may use the earlier fields that newReplica
	// passes to it, but never the Replica itself. See hooks.go for the order in which they receive messages and ticks.
	links        links
	lastAck      lastAck
	workers      workers
	terms        terms
	doubts       doubts
	election     election
	inFlight     inFlight
	minCopies    minCopies
	reads        reads
	failover     failover
	asWitness    asWitness
	witnesses    witnesses
	witnessCheck witnessCheck
	peers        peers
	lag          lag
	degraded     degraded
	copies       copies
	pace         pace
	proposals    proposals
	planner      planner
	transfers    transfers
	joinQueue    joinQueue
	namesakes    namesakes
	changes      changes

	heldSnapshot *raftpb.Message // MsgSnap that waits until the applier is idle
	confirming   int             // unfinished Appends that store the commit of a configuration change; nothing is sent meanwhile
}

// newReplica returns a replica whose parts are connected to each other, but which has no log and no raft yet.
func newReplica(cfg Config) *Replica {
	cfg.MaxGroupBytes = cmp.Or(cfg.MaxGroupBytes, 1<<20)
	cfg.MaxPendingBytes = cmp.Or(cfg.MaxPendingBytes, 256<<20)
	cfg.Tick = cmp.Or(cfg.Tick, cluster.Duration(100*time.Millisecond))
	tick := time.Duration(cfg.Tick)
	limit := uint64((StallLimit(time.Duration(cfg.ElectionTicks)*tick) + tick - 1) / tick)
	type byMember = map[cluster.NodeID]uint64

	s := &shared{cfg: cfg, stallTicks: limit}
	r := &Replica{shared: s, links: links{}}
	r.workers = workers{shared: s, log: stallWatch{limit: limit}, apply: stallWatch{limit: applyLimits * limit}}
	r.terms = terms{shared: s}
	r.doubts = doubts{shared: s}
	r.election = election{shared: s}
	r.inFlight = inFlight{shared: s}
	r.minCopies = minCopies{shared: s}
	r.reads = reads{shared: s, workers: &r.workers}
	r.failover = failover{shared: s, links: r.links, workers: &r.workers}
	r.asWitness = asWitness{shared: s, workers: &r.workers}
	r.witnesses = witnesses{shared: s, terms: &r.terms, feeds: map[cluster.NodeID]*feed{}, heard: byMember{}}
	r.witnessCheck = witnessCheck{shared: s, links: r.links, workers: &r.workers, witnesses: &r.witnesses, doubts: &r.doubts}
	r.peers = peers{
		shared: s, links: r.links, workers: &r.workers, witnesses: &r.witnesses,
		known: map[cluster.NodeID]*peer{}, catchUps: map[cluster.NodeID]*catchUp{}, stored: byMember{}, added: byMember{},
	}
	r.lag = lag{shared: s, peers: &r.peers}
	r.degraded = degraded{
		shared: s, links: r.links, witnesses: &r.witnesses, peers: &r.peers, inFlight: &r.inFlight, minCopies: &r.minCopies,
	}
	r.copies = copies{
		shared: s, witnesses: &r.witnesses, terms: &r.terms, peers: &r.peers, minCopies: &r.minCopies, degraded: &r.degraded,
		held: byMember{},
	}
	r.pace = pace{shared: s, links: r.links, peers: &r.peers, degraded: &r.degraded}
	r.proposals = proposals{shared: s, inFlight: &r.inFlight, degraded: &r.degraded, pace: &r.pace}
	r.planner = planner{shared: s, peers: &r.peers, degraded: &r.degraded, stopping: byMember{}}
	r.transfers = transfers{shared: s, workers: &r.workers, witnesses: &r.witnesses, peers: &r.peers, planner: &r.planner}
	r.joinQueue = joinQueue{shared: s, peers: &r.peers}
	r.namesakes = namesakes{shared: s, peers: &r.peers}
	r.changes = changes{
		shared: s, links: r.links, peers: &r.peers, minCopies: &r.minCopies, degraded: &r.degraded, copies: &r.copies,
		planner: &r.planner, transfers: &r.transfers, joinQueue: &r.joinQueue, namesakes: &r.namesakes,
	}
	return r
}

// New starts a replica from a log and the newest snapshot's metadata. The snapshot is nil if there is none, as on a new
// member; otherwise its Data must come from [EncodeMembership]. Entries after the snapshot are replayed, and the
// applier skips those that the state machine already has.
func New(cfg Config, log Log, newest *raftpb.Snapshot) (*Replica, error) {
	if newest == nil {
		newest = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{}}
	}
	r := newReplica(cfg)
	r.storage = &storage{log: log, newest: newest}
	if err := r.storage.check(); err != nil {
		return nil, err
	}
	if err := r.adopt(newest); err != nil {
		return nil, err
	}
	// Start the sequence numbers of commands and reads at FirstSeq. Messages and entries from before a restart may
	// still arrive, and must not be mistaken for the results of new requests.
	r.proposals.next, r.reads.next = cfg.FirstSeq, cfg.FirstSeq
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
		MaxInflightBytes:          MaxAppendBytes,
		CheckQuorum:               true,
		PreVote:                   true,
		StepDownOnRemoval:         true,
		DisableProposalForwarding: true,
		Logger:                    cfg.Logger,
	}
}

// readUncommitted initializes r.outline and r.confs from the stored entries above the commit index.
func (r *Replica) readUncommitted() (err error) {
	r.outline, err = r.readOutline(r.startCommit, r.last)
	for _, e := range r.outline.control {
		// Remember the configuration changes above the stored commit index, because other members may already have
		// committed them. confirmsConfChange and mayCountDoubtful use this list.
		if isConfChange(e) {
			r.confs = append(r.confs, e.GetIndex())
		}
	}
	return err
}

// Unreachable records that messages to the peer were lost. The peer counts as silent
// until it responds again.
func (r *Replica) Unreachable(id cluster.NodeID) {
	if !r.witnesses.has(id) { // raft would read entries for it again, which are never sent
		r.raft.ReportUnreachable(uint64(id))
	}
	if p := r.peers.known[id]; p != nil {
		p.disconnect(r.peers.catchUpOf(id), r.tick)
	}
}

// Appended tells the replica that a log write has finished. Call it for each element of Effects.Append, in order.
func (r *Replica) Appended(a Append) error {
	took := r.workers.appended(a)
	if r.termStart > 0 {
		r.transfers.noteWrite(a, took)
	}
	if a.confirmsConfChange {
		r.confirming--
	}
	if a.Snapshot != nil {
		// Advance the applied index only after the state machine has loaded the snapshot, or reads could run too early.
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

// Applied reports that an Apply job from Effects has finished. It must be called for each job, in order. Configuration
// changes take effect here, because raft v3 activates them when they are applied, not appended.
func (r *Replica) Applied(a Apply) error {
	for _, e := range a.Entries {
		if err := r.inFlight.resolve(e); err != nil {
			return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
		}
		if err := r.applyEntry(e); err != nil {
			return err
		}
	}
	r.applied = a.Through()
	r.reads.noteApplied(a.Entries[len(a.Entries)-1].GetTerm())
	r.workers.applies--
	r.workers.apply.done(r.tick)
	// Tell raft the applied index only after the configuration changes above have taken effect. Raft may then campaign
	// or accept the next change, and must use the new configuration for both.
	for _, m := range a.self {
		_ = r.raft.Step(m) // see stepRaft
	}
	// Pass the waiting snapshot to raft, now that no older configuration change can be applied on top of it.
	if m := r.heldSnapshot; m != nil && r.workers.applies == 0 {
		r.heldSnapshot = nil
		_ = r.raft.Step(m) // see stepRaft
	}
	return nil
}
