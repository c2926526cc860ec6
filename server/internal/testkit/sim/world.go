package sim

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/testkit/history"
)

// The configuration that all nodes of a simulated world share.
const (
	clusterName    = "sim"
	heartbeat      = 100 * time.Millisecond
	heartbeatTime  = 100 * millisecond // the same as an instant
	electionTicks  = 10
	listenFor      = time.Second
	stabilityTicks = 5
	segmentBytes   = 16 << 10
	cacheBytes     = 8 << 10
	maxNodes       = 7
)

// World is a simulated cluster with its clients and operators.
type World struct {
	seed   uint64
	rng    *rand.Rand // for everything except the network
	plan   plan
	now    instant
	seq    uint64
	agenda agenda
	stamps int64 // number of calls and returns of clients

	nodes   []*node // ordered by address
	net     network
	checker checker
	clients clients
	ops     operators
	stops   []*stop // members that were told to stop, in this order

	images      []checkpoint // checkpoints of keyspaces; the first has number 1
	watchers    []*watcher
	lockClients []*lockClient

	rollbacks *rollbacks // nil until the last part of a run; see rollBack

	interruptions []Fault // each strikes when a vote has moved to the other region

	triggers   []trigger
	transcript transcript
	counters   map[string]int
	failure    string                                   // the first broken invariant
	onMessage  func(from, to string, m *raftpb.Message) // nil, or called for each message that arrives
	onMoment   func(at moment, p *process)              // nil, or called at each critical step of a member
	healing    bool
	leaderTook instant
}

// plan holds the parameters of a simulated cluster that vary between simulations. They are derived from the random
// seed alone.
type plan struct {
	founders      int
	expect        int // for formation.Dynamic; set only by scenarios
	voters        int // target number of voters
	snapshotBytes int64
	trouble       instant // duration of the faults
	clients       int
	zones         int                        // number of zones, in each region; 0 means that nodes have none
	linkDelay     instant                    // between the two regions, in one direction; 0 without regions
	policy        cluster.Policy             // policy in the configuration of every node
	keyspace      bool                       // the state machine is an etcd-compatible store
	batches       bool                       // clients also propose batches of commands
	roles         [maxNodes]cluster.NodeRole // of the machines
	defaultGrace  bool                       // the lessors use the times of real members; set only by scenarios
	measuresLag   bool                       // members measure their replication lag; set only by scenarios
}

// keyspaces sets how often the etcd-compatible store is simulated: in one of this many
// runs. Such runs take longer.
const keyspaces = 5

func newPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, 1))
	p := plan{founders: 3, voters: 5, snapshotBytes: 1500 + r.Int64N(6000), clients: 2 + r.IntN(4), keyspace: seed%keyspaces == 2}
	p.batches = seed%keyspaces == 0
	switch r.IntN(10) {
	case 0:
		p.founders = 1
	case 1:
		p.founders = 2
	case 2, 3:
		p.founders = 5
	case 4:
		p.founders = 4
	}
	if r.IntN(2) == 0 {
		p.voters = 3
	}
	p.trouble = 25*second + instant(r.Int64N(int64(20*second)))
	if r.IntN(3) > 0 {
		p.zones = 2 + r.IntN(3)
	}
	p.policy = basePolicy(p.voters)
	if r.IntN(4) > 0 {
		p.policy.DeadAfter = cluster.Duration(2+r.IntN(5)) * cluster.Duration(time.Second)
	}
	if p.voters == cluster.DefaultTargetVoters && r.IntN(3) > 0 {
		p.policy.TargetVoters = 0 // the cluster may shrink to the size with which it was founded
	}
	p.roles = drawRoles(seed, p.founders)
	if seed >= RegionSeeds {
		return withRegions(seed, p)
	}
	return p
}

func (p plan) hasWitness() bool { return slices.Contains(p.roles[:], cluster.Witness) }

// basePolicy returns the policy that all nodes are configured with. The policy never
// removes a silent member, unless a simulated operator changes it.
func basePolicy(voters int) cluster.Policy {
	return cluster.Policy{
		TargetVoters: voters, Stability: cluster.Duration(stabilityTicks * heartbeat), JoinExpiry: cluster.Never, RemoveAfter: cluster.Never,
	}
}

func newWorld(seed uint64, p plan) *World {
	w := &World{
		seed: seed, rng: rand.New(rand.NewPCG(seed, 2)), plan: p,
		transcript: newTranscript(), counters: map[string]int{},
	}
	w.net = newNetwork(w)
	w.checker = newChecker()
	w.checker.keys = newKeyChecker(w)
	w.clients.w, w.ops.w = w, w
	var seeds []string
	for i := range w.plan.founders {
		seeds = append(seeds, host(i))
	}
	mode := formation.Static
	if w.plan.founders == 1 {
		mode = formation.Single
	}
	for range w.plan.founders {
		w.add(mode, seeds)
	}
	if p.hasRegions() {
		for range regionSize {
			w.add(formation.JoinOnly, w.hosts())
		}
	}
	return w
}

func host(i int) string { return fmt.Sprintf("n%d", i+1) }

// add creates a machine with an empty disk, without starting it.
func (w *World) add(mode formation.Mode, seeds []string) *node {
	n := newNode(w, host(len(w.nodes)), mode, seeds)
	n.zone, n.role = w.zoneOf(len(w.nodes)), w.plan.roles[len(w.nodes)%maxNodes]
	w.nodes = append(w.nodes, n)
	return n
}

// hosts returns the addresses of all machines.
func (w *World) hosts() (all []string) {
	for _, n := range w.nodes {
		all = append(all, n.host)
	}
	return all
}

func (w *World) node(i int) *node { return w.nodes[i%len(w.nodes)] }

// running returns the running processes, ordered by node.
func (w *World) running() []*process {
	var out []*process
	for _, n := range w.nodes {
		if n.up() {
			out = append(out, n.proc)
		}
	}
	return out
}

// fail ends the run because an invariant is broken. Only the first failure is kept.
func (w *World) fail(format string, args ...any) {
	if w.failure == "" {
		w.failure = fmt.Sprintf(format, args...)
		w.logf("FAILURE: %s", w.failure)
	}
}

// saw counts one occurrence of the named event in this simulation. ExpectedEvents lists the events that must occur.
func (w *World) saw(what string) { w.counters[what]++ }

// jitter returns a random duration below d.
func (w *World) jitter(d instant) instant {
	if d <= 0 {
		return 0
	}
	return instant(w.rng.Int64N(int64(d)))
}

func (w *World) stamp() int64 { w.stamps++; return w.stamps }

// key returns a seed for an independent random source.
func key(seed uint64, what string, n uint64) [32]byte {
	b := binary.LittleEndian.AppendUint64([]byte(what), seed)
	return sha256.Sum256(binary.LittleEndian.AppendUint64(b, n))
}

// patience is the time limit for checking that the operations on one key are linearizable. It is long because
// simulations may run at a low priority on a busy machine.
const patience = 3 * time.Minute

// checkHistories fails the run if no order of the clients' operations explains the
// responses that they got.
func (w *World) checkHistories() {
	var err error
	if w.plan.keyspace {
		if rs := w.clients.requests(&w.checker); w.failure == "" {
			err = history.CheckEtcd(rs, patience)
		}
	} else if ops := w.clients.history(&w.checker); w.failure == "" {
		err = history.Check(ops, patience)
	}
	if err != nil {
		w.fail("clients: %v", err)
	}
}

// randomMember returns a random member with data that accepts requests, or nil.
func (w *World) randomMember() *process {
	up := slices.DeleteFunc(w.running(), func(p *process) bool { return !p.m.InCluster() || p.node.paused() || p.node.isWitness() })
	if len(up) == 0 {
		return nil
	}
	return up[w.rng.IntN(len(up))]
}
