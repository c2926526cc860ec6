package member

import (
	"cmp"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
)

// Config is the configuration of a member. The caller must have validated the values
// and opened the stores.
type Config struct {
	Self    wire.Identity
	Epoch   uint64   // number of starts with this data directory
	Boots   []string // a random ID of each of the last starts, newest first; not empty
	Cluster string   // name of the cluster; may change, so other goroutines read View.Status.Cluster
	Mode    formation.Mode
	Seeds   []string
	Expect  int      // number of founders, for formation.Dynamic
	Nonce   []byte   // 16 random bytes
	Version string   // version of the program, shown to peers
	Program string   // see filekind.Program.HelloName
	Tokens  [][]byte // peers must prove that they have one of them, and this node proves the first; may be empty

	Existing, HasHostName bool     // see formation.Config
	Aliases               []string // see formation.Config

	// Started is the wall time at which the node started. A node restored from a backup derives its first term from it.
	Started time.Time

	// ConfiguredCluster preserves the configured cluster name, since a name stored on disk may override Cluster. It is
	// empty unless the node stores its cluster's name.
	ConfiguredCluster string
	AdoptClusterName  bool // see startup.Options

	Features     cluster.Features // the features that this program supports
	PeersTrusted bool             // every peer has shown a join token or a certificate of the configured authority
	MovesToTLS   bool             // the member also accepts peers without a certificate until it has recorded TLSPeers
	Discovers    bool             // discovery may find addresses besides the seeds
	Confidential func() bool      // see startup.Options; may be nil
	Open         OpenPorts
	Hold         *Hold // may be nil

	Heartbeat     time.Duration // time between two calls of Tick
	ElectionTicks int
	ListenFor     time.Duration  // see formation.Config.ListenTicks
	Policy        cluster.Policy // for settings that the cluster's policy leaves at their default

	SnapshotLogBytes int64 // size of the entries that are logged between two snapshots
	MaxPendingBytes  int64
	MaxGroupBytes    int // see replica.Config; 0: its default

	// Surroundings returns the free disk space and the members under repair. It is called outside the event loop, while
	// compaction of the log is delayed for a member that lags. It may be nil.
	Surroundings func() Surroundings

	// BeforeSnapshot is called outside the event loop before each attempt to take a snapshot. An error, such as
	// [ErrCaptureBusy], ends the attempt. It may be nil.
	BeforeSnapshot func() error

	// IsWrong reports whether a member's data is known to differ from that of a majority. It may be nil.
	IsWrong func(cluster.NodeID) bool

	Disk   Disk
	Logger replica.Logger
}

// ticksIn returns the number of whole ticks in d.
func (cfg *Config) ticksIn(d time.Duration) uint64 { return uint64(d / cfg.Heartbeat) }

// timeouts returns the number of ticks in n election timeouts.
func (cfg *Config) timeouts(n int) uint64 { return uint64(n * cfg.ElectionTicks) }

// Member is the top-level state of one node. It handles startup and shutdown, and dispatches inputs and replica effects
// to the node's components. It must be used by only one goroutine.
type Member struct {
	*shared

	formation        *formation.Formation // nil once the node is in a cluster
	formationReplies map[uint64]func(wire.Response)
	stepping         bool // the timer for the next step of a failover runs

	// The components. Each holds references only to components that are listed before it.
	caller     *caller
	pin        *pinFile
	witnesses  *witnessLimiter
	approvals  *approvals
	announced  *announcements
	runs       *peerRuns
	addrs      *addressBook
	reform     *reformCheck
	divergence *divergence
	others     *otherClusters
	changes    *changes
	handOver   *handOver
	joins      *joins
	Snapshots  *Snapshots
	appends    *appendQueue
}

// assemble creates a Member and its components, without reading the disk. Components call back into the Member for only
// two purposes: to build a View, and to report a refused connection.
func assemble(cfg Config, disk Disk, runtime Runtime) *Member {
	m := &Member{formationReplies: map[uint64]func(wire.Response){}}
	s := &shared{cfg: cfg, disk: disk, runtime: runtime, buildView: m.newView}
	c := &caller{shared: s, refused: m.Refused}
	m.shared, m.caller = s, c
	m.pin = &pinFile{shared: s}
	m.witnesses = &witnessLimiter{shared: s}
	m.approvals = &approvals{shared: s}
	m.announced = &announcements{shared: s, caller: c}
	m.runs = &peerRuns{shared: s, caller: c, asking: map[cluster.NodeID]bool{}}
	m.addrs = &addressBook{shared: s, caller: c, runs: m.runs, fromHellos: map[cluster.NodeID]string{}}
	m.reform = &reformCheck{shared: s, caller: c, addrs: m.addrs}
	m.divergence = &divergence{shared: s, caller: c, addrs: m.addrs, exchanging: map[cluster.NodeID]bool{}}
	m.others = &otherClusters{shared: s, caller: c, divergence: m.divergence}
	m.changes = &changes{shared: s, caller: c, addrs: m.addrs, approvals: m.approvals, replies: map[uint64]func(wire.ChangeReply){}}
	m.handOver = &handOver{shared: s, caller: c, changes: m.changes}
	m.joins = &joins{shared: s, caller: c, addrs: m.addrs, runs: m.runs, announced: m.announced, approvals: m.approvals, changes: m.changes}
	m.Snapshots = &Snapshots{shared: s, changes: m.changes}
	m.Snapshots.retention = retention{shared: s, current: &m.Snapshots.current, lagging: map[cluster.NodeID]*laggingMember{}}
	m.appends = &appendQueue{shared: s, snapshots: m.Snapshots}
	return m
}

// New starts a node from its data directory. It sends nothing before the first
// [Member.Drive]. Errors: [ErrRemoved], [ErrRolledBack], [ErrOldGeneration],
// [ErrCorrupt], [ErrConfig], and errors of the disk.
func New(cfg Config, runtime Runtime) (*Member, error) {
	m := assemble(cfg, cfg.Disk, runtime)
	if err := m.load(); err != nil {
		return nil, err
	}
	if err := m.checkEnded(); err != nil {
		return nil, err
	}
	if err := m.loadBackup(); err != nil {
		return nil, err
	}
	// Save the state if a read replica has become a data node, or if the state lacks the fields of addBaseline.
	if m.state.isMember() && (m.state.NodeRole != cfg.Self.NodeRole || !m.state.hasBaseline()) {
		if err := m.store(m.state); err != nil {
			return nil, err
		}
	}
	if m.state.Stage == wire.InCluster {
		if err := m.becomeMember(); err != nil {
			return nil, err
		}
	} else {
		m.formation = formation.New(formation.Config{
			Self: cfg.Self, Cluster: cfg.Cluster, Mode: m.cfg.Mode, Seeds: m.cfg.Seeds, Alone: m.state.provisionalGenesis(cfg.Cluster),
			Expect: cfg.Expect, Pin: m.pin.saved.ClusterID, PinPath: m.pin.path(), Nonce: cfg.Nonce,
			TickMillis: int(cfg.Heartbeat.Milliseconds()), Term: m.state.restoredTerm(cfg.Started),
			ListenTicks: int((cfg.ListenFor + cfg.Heartbeat - 1) / cfg.Heartbeat),
			Existing:    cfg.Existing, HasHostName: cfg.HasHostName, Aliases: cfg.Aliases, OpenPorts: m.approvals.openPorts(),
			ListedByRestore: m.state.Restored != nil && len(m.state.Restored.Seeds) > 0, Origin: m.state.origin(),
			Hold: cfg.Hold.reason(),
		}, m.state.Durable)
	}
	// Check the ports only now that the state machine has previewed the log. After a crash, the command that has enabled
	// authentication may be only there.
	if err := m.updateClosedPorts(); err != nil {
		m.Close()
		return nil, err
	}
	m.publish()
	return m, nil
}

// Check returns an error if a node with cfg would fail to start, to found a cluster or to rejoin its cluster. It only
// reads cfg.Disk.State and cfg.Disk.Pin. If the node may found a cluster, Check assumes that there is none to join.
func Check(cfg Config) error {
	m := assemble(cfg, cfg.Disk, nil)
	if _, err := m.disk.State.LoadState(&m.state); err != nil {
		return err
	}
	switch err := cmp.Or(m.pin.read(), m.checkEnded()); {
	case err != nil:
		return err
	case m.state.isMember():
		return cmp.Or(m.checkClosedPorts(), m.checkClusterName())
	case m.state.Restored != nil:
		return m.checkRestoredPorts()
	case cfg.Mode != formation.JoinOnly && !cfg.Existing && m.pin.saved == Pin{} && m.state.Stage != wire.Accepted &&
		len(m.approvals.openPorts()) > 0:
		return m.foundingError()
	}
	return nil
}

// checkEnded refuses to start a node that has stopped permanently, for example after its removal. Several such nodes
// could otherwise form a quorum of their own. The exception is a member that may continue in a cluster that was
// recovered from a lost quorum; followSuccessor checks that case.
func (m *Member) checkEnded() error {
	if m.state.Stays && m.state.Stage == wire.InCluster {
		return nil
	}
	return m.state.ended(m.cfg.Self.Name)
}

// Close releases the snapshots in use. It writes nothing.
func (m *Member) Close() { m.Snapshots.close() }

// UnsavedHardState returns the hard state if its commit index is not yet on disk, and nil otherwise. Saving it at
// shutdown speeds up the next start.
func (m *Member) UnsavedHardState() *raftpb.HardState { return m.appends.commit }

// LogError returns why the log could not be read, or nil; see [replica.Replica.LogError].
func (m *Member) LogError() error {
	if m.rep == nil {
		return nil
	}
	return m.rep.LogError()
}

// Tick advances the member's clock. It must be called every Config.Heartbeat, followed by Drive and AfterTick.
//
// The check for a second recovery from a lost quorum runs first, because it decides whether Raft's clock may advance.
// The steps after Raft's tick only send requests, and don't depend on each other.
func (m *Member) Tick() {
	m.ticks++
	switch {
	case m.rep != nil:
		if m.reform.tick() {
			if !m.cfg.Discovers { // otherwise discovery gets an election timeout to find members
				m.rep.CampaignIfSoleVoter()
			}
			m.rep.Tick()
		}
		m.joins.repeatOwn()
		m.addrs.probeUnknown()
		m.others.probeAll()
		if (m.view.halted() || m.state.IsDuplicate()) && m.ticks%m.cfg.timeouts(1) == 0 {
			m.divergence.spreadEvidence()
		}
	case m.formation != nil:
		m.formation.SetHold(m.cfg.Hold.reason())
		m.formation.Tick()
	}
}

// AfterTick must be called after the Drive that follows a Tick. It takes a snapshot if it
// is time, and publishes a new View.
func (m *Member) AfterTick() {
	m.Snapshots.maintain()
	m.publish()
}

// Messages handles a batch from a peer whose connection was accepted. It ignores raft
// messages that are not from that peer or not for this member.
func (m *Member) Messages(from cluster.NodeID, b *wire.Batch) {
	if m.rep == nil || b.FromWitness && !m.rep.StoresNoData(from) {
		return
	}
	for _, x := range b.Raft {
		// Drop messages that name a sender other than the connection's peer. Raft trusts From, and would count a vote
		// or an acknowledgement for whichever member it names.
		switch {
		case x.GetFrom() != uint64(from) || x.GetTo() != uint64(m.cfg.Self.NodeID):
		case x.GetType() == raftpb.MsgSnap && !b.FromWitness:
			m.Snapshots.storeMetadataOnly(x)
		default:
			m.rep.Step(x)
		}
	}
	for _, f := range b.Forwards {
		m.rep.HandleForward(from, f)
	}
	for _, x := range b.Rejects {
		m.rep.HandleReject(x)
	}
	if b.Stall != nil {
		m.rep.HandleStall(from, *b.Stall)
	}
}

// Unreachable records that messages to a peer were lost.
func (m *Member) Unreachable(id cluster.NodeID) {
	if m.rep != nil {
		m.rep.Unreachable(id)
	}
}

// LinkChanged records an event on the connections to a peer.
func (m *Member) LinkChanged(id cluster.NodeID, e wire.LinkEvent) {
	if m.rep != nil {
		m.rep.LinkChanged(id, e)
		if m.rep.AvoidsWrites() != m.view.Status.AvoidWrites {
			m.publish()
		}
	}
}

// The following methods call the replica's methods with the same names. The node must be
// InCluster.

func (m *Member) Propose(cmds ...[]byte) uint64    { return m.rep.Propose(cmds...) }
func (m *Member) CancelProposal(first uint64) bool { return m.rep.CancelProposal(first) }
func (m *Member) CancelRead(token uint64)          { m.rep.CancelRead(token) }
func (m *Member) Leader() (cluster.NodeID, uint64) { return m.rep.Leader() }
func (m *Member) Degraded() *cluster.Degraded      { return m.rep.Degraded() }
func (m *Member) ProposeHashPoint()                { m.rep.ProposeHashPoint() }

// ProposeInTerm queues commands that are dropped unless this member leads the given term; see
// [replica.Replica.ProposeInTerm].
func (m *Member) ProposeInTerm(term uint64, cmds ...[]byte) uint64 {
	return m.rep.ProposeInTerm(term, cmds...)
}

// Read begins a linearizable read and returns a number that identifies it.
// [Watcher.ReadDone] receives that number when the read may proceed. [Member.InCluster]
// must be true.
func (m *Member) Read() (token uint64) {
	m.token++
	m.rep.Read(m.token)
	return m.token
}

// ReadAhead is like [Member.Read], but doesn't wait until the read index is applied; see [replica.Replica.ReadAhead].
func (m *Member) ReadAhead() (token uint64) {
	m.token++
	m.rep.ReadAhead(m.token)
	return m.token
}

// Drive starts all work that earlier inputs have caused, such as sending messages, writing the log and applying
// entries. It must be called after each input.
func (m *Member) Drive() {
	if m.rep == nil && !m.failed {
		m.driveFormation()
	}
	if m.rep == nil {
		return
	}
	if !m.reform.newlyReformed() { // a re-formed member first asks its seeds; see Tick
		m.rep.CampaignIfSoleVoter()
	}
	for !m.failed && m.carryOut(m.rep.Effects()) {
	}
	m.scheduleFailoverStep()
}

// scheduleFailoverStep keeps a timer running while the replica replaces a crashed leader.
func (m *Member) scheduleFailoverStep() {
	if m.stepping || !m.rep.FailingOver() {
		return
	}
	m.stepping = true
	m.runtime.After(replica.FailoverStep(time.Duration(m.cfg.ElectionTicks)*m.cfg.Heartbeat), func() {
		m.stepping = false
		m.rep.FailoverTick()
	})
}

// HeldSnapshot returns the index of a received snapshot that waits until the applier is idle, or 0.
func (m *Member) HeldSnapshot() uint64 {
	if m.rep == nil {
		return 0
	}
	return m.rep.HeldSnapshot()
}

// ConfirmedReads calls f for each read that has a read index and is waiting for it to be applied. The node must be in a
// cluster.
func (m *Member) ConfirmedReads(f func(token, index uint64)) { m.rep.ConfirmedReads(f) }

// carryOut carries out the effects of the replica. It returns true if some work
// completed synchronously, in which case the replica may have new effects.
//
// The order matters in these places:
//
//   - The runtime learns the commit index before messages are sent, so no peer knows of a commit before this node does.
//   - Commands with an unknown outcome are reported before entries go to the applier, which could give them a result.
//   - A new membership is published before reads and membership changes return, because their callers may read it.
//   - Evidence of conflicting logs is saved before a removal or lost entries stop the member, after which it saves
//     no evidence.
func (m *Member) carryOut(eff replica.Effects) (more bool) {
	applied, committed := m.rep.Indexes()
	m.runtime.Progress(applied, committed, m.rep.LastIndex())
	for _, o := range eff.Send {
		m.runtime.Send(o.To, o.Batch)
	}
	for _, a := range eff.Append {
		if m.appends.start(a) {
			more = true
		}
	}
	for _, seq := range eff.Unknown {
		m.runtime.Unknown(seq)
	}
	// Queue the entries for the applier. Only Completed marks them as applied and unblocks the reads that wait for
	// them.
	for i := range eff.Apply {
		m.runtime.Apply(ApplyJob{Apply: &eff.Apply[i]})
	}
	for _, x := range eff.Snapshots {
		m.Snapshots.send(x)
	}
	for _, d := range eff.Dropped {
		m.runtime.Dropped(d)
	}
	if eff.MembershipChanged && len(eff.Reads)+len(eff.Replies) > 0 {
		m.publish()
	}
	for _, r := range eff.Reads {
		m.runtime.ReadDone(r)
	}
	for _, r := range eff.Replies {
		m.changes.finish(r.Token, r.Change)
	}
	for _, c := range eff.OwnChanges {
		m.changes.updateOwnEntry(c)
	}
	for i, e := range eff.Events {
		eff.Events[i] = m.withLeaderName(e)
		if l, ok := e.(event.LeaderChanged); ok && l.Leader != 0 {
			m.recordClusterName()
		}
	}
	m.emit(eff.Events...)
	if eff.TakeSnapshot {
		m.Snapshots.take()
	}
	if eff.Diverged != nil {
		m.divergence.found(eff.Diverged)
	}
	m.runs.recordAppliedTerm()
	if eff.Removed != nil {
		m.Left(eff.Removed.Index)
	}
	// A member that has lost acknowledged entries must not vote again under its ID. If the log is damaged, it is
	// repaired at the next start. If the log is intact, the disk is an old copy, and an operator has to act.
	if x := eff.LostEntries; x != nil && m.disk.TornLog {
		m.fail(fmt.Errorf("%w: it ends at index %d, but this member has acknowledged %d", ErrLogIncomplete, x.Last, x.Acked))
	} else if x != nil {
		m.endRolledBack(fmt.Sprintf("%s runs on an old copy of its data directory: its log ends at index %d, "+
			"but it has acknowledged entries up to index %d to the leader %s", m.cfg.Self.Name, x.Last, x.Acked, m.view.Name(x.Leader)))
	}
	if eff.MembershipChanged {
		m.addrs.update()
	}
	leader, term := m.rep.Leader()
	s, degraded, self := &m.view.Status, m.rep.Degraded(), m.cfg.Self.NodeID
	if eff.MembershipChanged || s.Leader != leader || s.Term != term || s.Degraded.Lacks(self) != degraded.Lacks(self) {
		m.publish()
	}
	return more
}

// withLeaderName fills in a missing leader name in a LeaderChanged event. A new member's replica knows no names until
// its first snapshot arrives, so the name comes from the join response.
func (m *Member) withLeaderName(e event.Event) event.Event {
	if l, ok := e.(event.LeaderChanged); ok && l.Name == "" && l.Leader != 0 {
		all := m.Membership()
		mem, _ := all.Member(l.Leader)
		l.Name = mem.Name
		return l
	}
	return e
}
