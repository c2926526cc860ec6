package sim

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/history"
)

// node is a simulated machine with a disk and an address. It runs one process at a time.
type node struct {
	w      *World
	host   string // address
	name   string // of the member: its first host, except for a copied disk and a namesake
	zone   string
	role   cluster.NodeRole
	mode   formation.Mode
	seeds  []string
	tokens [][]byte // join tokens; set only by scenarios
	fs     *crashfs.FS
	inc    cluster.Incarnation // of the disk; zero before the first start
	boots  int
	lives  int // number of disks so far
	moves  int // number of moves to other addresses
	proc   *process
	gone   bool // its member was removed, so this disk can't be used any more

	images  []image // old copies of its disk
	stale   bool    // the node runs on an old copy of its disk
	twin    *node   // the node whose disk it has a copy of; nil if the disk is its own
	refused bool    // other members refused its disk as old, so it must not start again

	damaged bool // the end of its log was damaged; see lacksEntries

	poweredOff bool // it is silent, and doesn't even refuse connections

	givenUp        bool // the cluster was re-formed without its member
	hasLostEntries bool // it has applied entries that the re-formed cluster lacks

	skew        float64 // clock skew: 2 means that a tick takes twice the time
	pausedUntil instant
	parked      []*turn // actions held back by the pause
	disk        diskFaults
}

const dataDir = "/data"

func newNode(w *World, host string, mode formation.Mode, seeds []string) *node {
	n := &node{w: w, host: host, name: host, mode: mode, seeds: seeds, fs: crashfs.New(), skew: 1}
	n.disk.node = n
	return n
}

// up reports whether a process is running.
func (n *node) up() bool { return n.proc != nil }

// start starts a process from the data on the node's disk. If the process refuses to start
// and no injected fault explains why, the run fails.
func (n *node) start() {
	if n.up() || n.gone {
		return
	}
	n.boots++
	n.poweredOff = false
	p := newProcess(n)
	n.proc = p
	n.disk.attach(p)
	err := p.boot()
	switch {
	case p.dead:
	case p.afterCrash != nil || n.disk.faulted(err):
		n.w.logf("%s doesn't come up: %v", n.host, err)
		p.end(err)
	case errors.Is(err, member.ErrRemoved):
		n.w.logf("%s doesn't come up: it was removed", n.host)
		n.gone = true
		p.end(err)
	case errors.Is(err, member.ErrRolledBack), errors.Is(err, member.ErrOldGeneration) && n.givenUp:
		n.w.logf("%s doesn't come up: %v", n.host, err)
		p.end(err)
	case errors.Is(err, datadir.ErrNeedsRepair) && n.givenUp:
		p.end(err)
		n.rejoin()
	case err == nil && n.refused:
		p.dead = true
		n.w.fail("%s starts again, though it was told that it is not trusted", n.host)
	case err != nil:
		p.dead = true
		n.w.fail("%s does not start: %v", n.host, err)
	default:
		p.settle()
	}
}

// kill ends the node's process as SIGKILL does. Unlike a power failure, it loses no unsynced writes.
func (n *node) kill() {
	if n.up() {
		n.fs = n.fs.Kill()
		n.proc.discard()
	}
}

// crash simulates a power failure.
func (n *node) crash(mode crashfs.Mode, seed uint64) {
	n.fs, n.poweredOff = n.fs.Crash(mode, seed), true
	if n.up() {
		n.proc.discard()
	}
}

// wipe kills the node's process and empties its disk, so that the next process starts with a new node ID.
func (n *node) wipe() {
	n.kill()
	n.fs = crashfs.New()
	n.inc = cluster.Incarnation{}
	n.lives++
	if n.twin != nil {
		n.name = n.host
	}
	n.gone, n.stale, n.twin, n.refused, n.givenUp = false, false, nil, false, false
	n.damaged = false
	n.disk = diskFaults{node: n}
}

// stopSecondFounding keeps a node that founded the cluster alone, and then lost its disk, from founding a second
// cluster. Such a node learns of the existing cluster only if a member dials it (see "Limits" in
// docs/operate/members/formation.md). If none has done so in time, stopSecondFounding restarts the node in join-only
// mode, as an operator would.
func (p *process) stopSecondFounding() {
	n, w := p.node, p.node.w
	if n.lives == 0 || !p.view.AboutToFound || p.dialled || p.ticks < int(listenFor/heartbeat)-1 {
		return
	}
	w.logf("operator: %s is started to join", n.host)
	n.kill()
	n.mode, n.seeds = formation.JoinOnly, w.hosts()
	n.start()
}

// process is a simulated operating system process that runs a member, from its start until it exits or crashes.
type process struct {
	node        *node
	boots       int
	m           *member.Member
	self        wire.Identity
	view        *member.View
	dir         *datadir.Dir
	log         *raftlog.Log
	store       *snapshot.Store
	machine     machineState // nil before it is open
	leaseKeeper *leaseKeeper // nil without a keyspace

	writer   member.Writer
	applier  *member.Applier
	appends  []member.AppendJob
	applies  []member.ApplyJob
	writing  bool
	applying bool

	links   map[cluster.NodeID]*link
	peers   map[cluster.NodeID]string
	applied uint64 // index of the last entry given to the applier
	shown   uint64 // applied index of the last seen membership

	ticks     int
	dialled   bool // a member has dialled it in place of another node with its name
	evidence  map[cluster.NodeID]evidence
	peerLinks map[cluster.NodeID]peerLink
	contact   leaderContact

	progress struct{ applied, committed uint64 } // as last published by the member

	waiting map[uint64]*attempt // proposals by number
	reading map[uint64]*attempt // reads by token

	afterCrash *crashfs.FS // contents of the disk after a power failure; the process ends after the current action
	dead       bool
	why        error // error that made the member fail
}

func newProcess(n *node) *process {
	return &process{
		node: n, boots: n.boots, links: map[cluster.NodeID]*link{}, peers: map[cluster.NodeID]string{},
		waiting: map[uint64]*attempt{}, reading: map[uint64]*attempt{}, evidence: map[cluster.NodeID]evidence{},
		peerLinks: map[cluster.NodeID]peerLink{},
	}
}

// chance returns a random source determined by the run's seed, the node's host, and how
// often the node has started.
func (n *node) chance() io.Reader {
	return rand.NewChaCha8(key(n.w.seed, "disk "+n.host, uint64(n.boots)))
}

func (p *process) boot() error {
	n, w := p.node, p.node.w
	dir, err := datadir.Open(dataDir, datadir.Options{FS: n.fs, Rand: n.chance(), Name: n.name})
	if err != nil {
		return err
	}
	p.dir = dir
	id := dir.Identity()
	n.inc = id.Incarnation
	p.self = wire.Identity{Incarnation: id.Incarnation, NodeID: id.Incarnation.NodeID(), Name: n.name, PeerAddr: n.host, Zone: n.zone, NodeRole: n.role}
	w.checker.identity(w, n, p.self)
	if p.log, err = raftlog.Open(dir.LogPath(), raftlog.Options{FS: n.fs, SegmentBytes: segmentBytes, CacheBytes: cacheBytes}); err != nil {
		return err
	}
	if p.log.Doubt() != (raftlog.Doubt{}) {
		w.saw(startedInDoubt)
	}
	w.checker.reopened(p)
	if p.store, err = snapshot.Open(dir.SnapshotPath(), n.fs); err != nil {
		return err
	}
	p.machine = n.newMachine(n.fs)
	opened, err := p.machine.Open(dir.MachinePath())
	if err != nil {
		return err
	}
	nonce := key(w.seed, "nonce "+n.host, uint64(n.boots))
	m, err := member.New(member.Config{
		Self: p.self, Epoch: id.Epoch, Boots: id.Boots, Cluster: clusterName, Mode: n.mode, Seeds: n.seeds, Expect: n.w.plan.expect, Nonce: nonce[:16], Version: "sim",
		Heartbeat: heartbeat, ElectionTicks: electionTicks, ListenFor: listenFor, Tokens: n.tokens,
		Policy: w.plan.policy, Features: wire.LibraryFeatures,
		SnapshotLogBytes: w.plan.snapshotBytes, MaxPendingBytes: 1 << 20, MaxGroupBytes: w.plan.groupBytes(),
		Disk: member.Disk{Log: p.log, Snapshots: p.store, State: dir, Machine: p.machine, Opened: opened},
	}, p)
	if err != nil {
		return err
	}
	p.m = m
	if w.rollbacks != nil {
		w.rollbacks.checkHeld(p)
	}
	applied, _ := m.Indexes()
	p.writer = member.Writer{Log: p.log, Restore: p.restore, Send: p.send}
	p.applier = &member.Applier{Self: p.self.NodeID, Machine: p.machine, Snapshots: p.store, TakeWaiter: p.take}
	w.logf("%s is up: boot %d, %s, applied %d, log to %d", n.host, n.boots, p.view.Stage, applied, p.log.LastIndex())
	m.Drive()
	p.tick()
	p.startLeaseKeeper()
	return nil
}

// tick schedules a call to the member's Tick method once per heartbeat interval.
func (p *process) tick() {
	d := instant(float64(heartbeat.Microseconds()) * p.node.skew)
	p.node.w.schedule(d, "tick", p, func() {
		p.ticks++
		p.m.Tick()
		if p.node.w.plan.measuresLag {
			p.checkLag()
		}
		p.m.Drive()
		if p.alive() {
			p.m.AfterTick()
			p.checkHealthy()
			p.checkHalted()
			p.stopSecondFounding()
		}
		p.tick()
	})
}

// alive reports whether the process can go on: the disk has power and the member
// has not failed.
func (p *process) alive() bool { return !p.dead && p.afterCrash == nil && p.why == nil }

// input schedules a callback to run after delay d, followed by a call to the member's Drive method. The string labels
// the event in the transcript.
func (p *process) input(what string, d instant, do func()) {
	p.node.w.schedule(d, what, p, func() {
		do()
		p.m.Drive()
	})
}

// settle ends the process if its member has failed or its disk has lost power. It is called
// after each scheduled action.
func (p *process) settle() {
	switch {
	case p.dead:
	case p.afterCrash != nil:
		p.node.w.logf("%s loses power in the midst of it", p.node.host)
		p.node.fs, p.node.poweredOff = p.afterCrash, true
		p.discard()
	case p.why != nil:
		p.end(p.why)
	}
}

// end stops the process after an error. It fails the simulation unless an injected fault explains the error.
func (p *process) end(err error) {
	n := p.node
	switch {
	case p.afterCrash != nil:
		n.fs, n.poweredOff = p.afterCrash, true
	default:
		n.w.logf("%s ended: %v", n.host, err)
		n.fs = n.fs.Kill()
	}
	p.discard()
	if errors.Is(err, member.ErrRemoved) {
		n.gone = true
	} else if errors.Is(err, member.ErrRolledBack) {
		n.refusedAsOld(err)
	} else if errors.Is(err, member.ErrOldGeneration) && n.givenUp {
		n.refused = true
	} else if follows := errors.Is(err, datadir.ErrNeedsRepair) && n.givenUp; !follows && p.afterCrash == nil && !n.disk.faulted(err) {
		n.w.fail("%s ended by itself: %v", n.host, err)
	}
}

// discard removes an ended process. Its clients learn that their requests have
// failed.
func (p *process) discard() {
	n := p.node
	n.w.countDeath(p)
	p.dead = true
	n.proc = nil
	n.w.net.cutOff(p)
	p.close()
	for _, a := range sortedAttempts(p.waiting) {
		a.end(history.Unknown)
	}
	for _, a := range sortedAttempts(p.reading) {
		a.end(history.DidNot)
	}
}

// close disconnects the process's watchers, and closes its state machine to stop the machine's goroutines.
func (p *process) close() {
	for _, v := range p.node.w.watchers {
		if v.p == p {
			v.leave()
		}
	}
	if p.machine != nil {
		if err := p.machine.Close(); err != nil {
			p.node.w.fail("%s: close the machine: %v", p, err)
		}
	}
}

// String returns the name of the process's host, and a number that counts the starts on that host.
func (p *process) String() string { return fmt.Sprintf("%s/%d", p.node.host, p.boots) }
