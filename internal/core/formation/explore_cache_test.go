package formation

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// stateCache holds each record and each node state once, and the result of each
// input. The real code runs only for results that are missing. Numbers are
// assigned in the order of use; hashes are the same in every run.
type stateCache struct {
	hosts   []string // sorted
	cfg     []Config // per host; Self has no incarnation yet
	spare   int      // the host to which a disk may be moved, which is the last; -1 if there is none
	listed  bool     // see scope.listed
	falling bool     // the incarnations of a host's disks decrease instead of increasing

	mu          sync.Mutex
	records     []*historyRecord // by number; those from recordCount on are nil
	recordCount int
	noteOf      map[[sha256.Size]byte]*historyRecord
	states      []*nodeState // by number; those from stateCount on are nil
	stateCount  int
	stateOf     map[[sha256.Size]byte]*nodeState
	clusters    map[cluster.ClusterID]*foundedCluster
}

// Maximum sizes. The slices are never reallocated, so that a number from
// another goroutine can be looked up without the lock.
const (
	maxRecords    = 1 << 16 // a worldState stores them in 16 bits
	maxNodeStates = 1 << 21
)

func newCatalogue(nodes []*node, falling bool) *stateCache {
	c := &stateCache{
		falling: falling, spare: -1,
		records: make([]*historyRecord, maxRecords), noteOf: map[[sha256.Size]byte]*historyRecord{},
		states: make([]*nodeState, maxNodeStates), stateOf: map[[sha256.Size]byte]*nodeState{},
		clusters: map[cluster.ClusterID]*foundedCluster{},
	}
	for _, n := range nodes {
		c.hosts, c.cfg = append(c.hosts, n.host), append(c.cfg, n.cfg)
	}
	return c
}

// record returns the stored record that equals n.
func (c *stateCache) record(n historyRecord) *historyRecord {
	b, err := json.Marshal([]any{n.kind, n.from, n.to, n.disk, n.msg.hello, n.msg.req, n.msg.resp, n.text})
	if err != nil {
		panic(err)
	}
	key := sha256.Sum256(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.noteOf[key]; old != nil {
		return old
	}
	n.id, n.hash = uint16(c.recordCount), binary.LittleEndian.Uint64(key[:])
	n.ballot = ballotOf(n.msg)
	c.records[c.recordCount], c.noteOf[key] = &n, &n
	c.recordCount++
	return &n
}

// state returns the stored node state that equals s.
func (c *stateCache) state(s nodeState) *nodeState {
	b := fmt.Appendf(nil, "%d %d %d %v ", s.host, s.nth, s.nonce, s.nonceUsed)
	b = appendDurable(b, s.n.disk)
	if s.n.f != nil {
		sum := s.n.f.Fingerprint()
		b = append(b, sum[:]...)
	}
	key := sha256.Sum256(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.stateOf[key]; old != nil {
		return old
	}
	s.id, s.hash = uint32(c.stateCount), binary.LittleEndian.Uint64(key[:])
	s.results = map[input]*result{}
	s.memberOf = c.clusters[s.n.disk.ClusterID]
	s.updateSeen(c.hosts)
	c.states[c.stateCount], c.stateOf[key] = &s, &s
	c.stateCount++
	return &s
}

// result returns the result of an input for a node in state s.
func (c *stateCache) result(s *nodeState, in input) *result {
	c.mu.Lock()
	r := s.results[in]
	c.mu.Unlock()
	if r != nil {
		return r
	}
	r = c.run(s, in)
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := s.results[in]; old != nil {
		return old
	}
	s.results[in] = r
	return r
}

// foundedBy returns the data about the cluster of a genesis.
func (c *stateCache) foundedBy(raw []byte) *foundedCluster {
	id := wire.GenesisID(raw)
	if f := c.known(id); f != nil {
		return f
	}
	f := &foundedCluster{id: id, genesis: must(wire.DecodeGenesis(raw))}
	for _, i := range f.genesis.Founders {
		f.founders = append(f.founders, c.diskOf(i.Incarnation))
		f.accepted = append(f.accepted, c.accepted(acceptance{i.Incarnation, id}))
	}
	f.couldCommit = c.record(historyRecord{kind: isFact, couldCommit: f, text: "real " + id.String()})
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.clusters[id]; old != nil {
		return old
	}
	c.clusters[id] = f
	return f
}

// known returns the data about an existing cluster, or nil.
func (c *stateCache) known(id cluster.ClusterID) *foundedCluster {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.clusters[id]
}

// accepted returns the record that a genesis was accepted.
func (c *stateCache) accepted(a acceptance) *historyRecord {
	return c.record(historyRecord{kind: isFact, accept: &a, text: fmt.Sprintf("%s accepted %s", a.by, a.id)})
}
