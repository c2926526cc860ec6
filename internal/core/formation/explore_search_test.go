package formation

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

// scope defines an exploration: its nodes, and the maximum numbers of faults
// and attempts.
type scope struct {
	seeds    int // number of nodes at the seed addresses
	late     int // number of further nodes with the same seeds
	open     int // number of nodes with dynamic founding
	expect   int // their expected number of founders
	joinOnly int // number of nodes that only join and ask the first seed
	crashes  int
	wipes    int
	moves    int // moves of a founder's disk to an address that is no seed; at most one
	abandons int // operators that abandon a genesis and name the founders that are gone
	attempts int
	listed   bool // with dynamic founding, the addresses that a node doesn't reach stay among its seeds
	falling  bool // the incarnations of a host's disks decrease instead of increasing

	stages  []stage // stages that direct the search before it becomes complete
	keep    int     // number of world states with which a stage ends; 0 for all
	limit   int     // maximum number of world states; 0 for as many as fit into memory
	literal bool    // without the reductions, see expander.isObsolete
}

func (s scope) String() string {
	var parts []string
	add := func(count int, what string) {
		if count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", count, what))
		}
	}
	add(s.seeds, "seeds")
	add(s.late, "late")
	add(s.open, fmt.Sprintf("that expect %d", s.expect))
	add(s.joinOnly, "join-only")
	add(s.crashes, "crashes")
	add(s.wipes, "wipes")
	add(s.moves, "moves")
	add(s.abandons, "words")
	add(s.attempts, "attempts")
	if s.listed {
		parts = append(parts, "all listed")
	}
	if s.falling {
		parts = append(parts, "incarnations fall")
	}
	for _, x := range s.stages {
		parts = append(parts, "after "+strconv.Quote(x.what))
	}
	return strings.Join(parts, ", ")
}

// nodes returns the nodes of a scope, not started and without incarnations.
func (s scope) nodes() []*node {
	w := newWorld()
	name := func(i int) string { return string(rune('a' + i)) }
	var seeds []string
	for i := range s.seeds {
		seeds = append(seeds, name(i))
	}
	for i := range s.seeds + s.late {
		w.add(name(i), Static, seeds, 1)
	}
	for i := range s.open {
		seeds = append(seeds, name(i))
	}
	for i := range s.open {
		w.add(name(i), Dynamic, seeds, 1).cfg.Expect = s.expect
	}
	for range s.joinOnly {
		w.add(name(len(w.nodes)), JoinOnly, seeds[:1], 1)
	}
	if s.moves > 0 {
		w.add(name(len(w.nodes)), Static, seeds, 1)
	}
	return w.nodes
}

// explorer runs the real code through everything that can happen in a scope:
//
//   - A sent message may arrive at any time, any number of times, or never. So
//     the set of messages in flight only grows, and a crash between two
//     messages is the same as a crash after both with the second one lost.
//   - A node may start an attempt at any time, with any ballot above its
//     promise. It may see any member at any time, even one that is no longer a
//     member, and any node in its earlier blank state. It may see none of the
//     nodes that are not founders with it.
//   - A node may crash before a save, between the save and its first message,
//     and at any other time. It restarts at once, because being down is the
//     same as receiving nothing.
//   - A disk may be wiped at any time, and counts as another disk from then on.
//   - A disk with a genesis may be moved at any time to an address that is no
//     seed, and a blank node starts at the old one. Moving a disk without a
//     genesis would be the same as wiping it, because no node asks it at the
//     new address.
//   - An operator may abandon the genesis at any node that has accepted it, and
//     names exactly the founders whose disks are gone for good.
//   - A cluster adds any node as long as most of its founders have their disks.
//
// Two tests check the explorer itself: TestReductionsLoseNothing, and
// TestExplorerCoversTime, which compares it with nodes that have clocks.
type explorer struct {
	scope
	*stateCache
	seen  *visitedSet
	stage *stage            // the current stage; nil after the last one
	begun []int             // number of world states at the end of each stage
	depth int               // all world states within this number of steps were reached
	whole bool              // there are no others
	look  func(*worldState) // called with each world state by several goroutines; may be nil
	fault atomic.Pointer[fault]
}

// fault is a violated rule.
type fault struct {
	what string
	slot uint32
}

func newExplorer(s scope) *explorer {
	x := &explorer{scope: s, stateCache: newCatalogue(s.nodes(), s.falling), look: func(*worldState) {}}
	x.stateCache.listed = s.listed
	if s.moves > 0 {
		x.spare = len(x.hosts) - 1
	}
	return x
}

// first returns the initial world state, in which every disk is empty.
func (x *explorer) first() *worldState {
	p := &worldState{left: x.budget()}
	for h := range x.hosts {
		s := x.boot(disk{h, 0}, 0, Durable{})
		if h == x.spare {
			s = x.vacant()
		}
		p.nodes = append(p.nodes, s)
		p.sum += s.hash
	}
	p.sum += p.left.hash()
	return p
}

func (s scope) budget() budget {
	return budget{uint8(s.crashes), uint8(s.wipes), uint8(s.attempts), uint8(s.moves), uint8(s.abandons)}
}

const (
	// maxStates is the number of world states that fit into the memory of a
	// large exploration; they take 0.4 GB.
	maxStates = 20 << 20
	// blockSize is the approximate number of bytes that a goroutine processes
	// at a time.
	blockSize = 1 << 18
)

// search searches breadth first, so that the first fault has the shortest
// trace.
func (x *explorer) search(workers int) {
	if x.limit == 0 {
		x.limit = 1 << 20
		if *deep {
			x.limit = maxStates
		}
	}
	x.seen = newVisitedSet(x.limit)
	p := x.first()
	p.slot, _ = x.seen.put(key(p.sum), 0)
	x.seen.from[p.slot] = p.slot
	x.look(p)
	l := &level{x: x, blocks: [][]byte{appendWorldState(nil, p)}}
	for range workers {
		l.workers = append(l.workers, l.worker())
	}
	for i := range x.stages {
		x.stage = &x.stages[i]
		for x.fault.Load() == nil && len(l.blocks) > 0 && len(l.nextStage) == 0 {
			l.next()
		}
		x.begun = append(x.begun, len(l.nextStage))
		l.blocks, l.nextStage = x.stageStart(l.nextStage), nil
	}
	x.stage = nil
	for x.fault.Load() == nil {
		if l.next(); l.full.Load() {
			return
		}
		if len(l.blocks) == 0 {
			x.whole = true
			return
		}
		x.depth++
	}
}

// level holds all world states that are reached by the same number of steps.
type level struct {
	x         *explorer
	workers   []*worker
	blocks    [][]byte
	nextStage [][]byte     // start of the next stage
	taken     atomic.Int64 // number of blocks taken
	full      atomic.Bool  // the limit was reached
}

// next moves on to the next level.
func (l *level) next() {
	l.taken.Store(0)
	var group sync.WaitGroup
	for _, w := range l.workers {
		group.Go(w.work)
	}
	group.Wait()
	l.blocks = nil
	for _, w := range l.workers {
		l.blocks, l.nextStage = append(l.blocks, w.blocks...), append(l.nextStage, w.nextStage...)
		w.blocks, w.nextStage = nil, nil
	}
}

// worker expands some world states of a level.
type worker struct {
	*expander
	level     *level
	blocks    [][]byte // of the next level
	block     []byte   // the block being filled
	nextStage [][]byte // start of the next stage
	to        worldState
}

func (l *level) worker() *worker {
	w := &worker{level: l}
	w.expander = l.x.newExpander(w.arrive)
	return w
}

func (w *worker) work() {
	l, p := w.level, &worldState{}
	for !l.full.Load() {
		i := int(l.taken.Add(1)) - 1
		if i >= len(l.blocks) {
			break
		}
		for b := l.blocks[i]; len(b) > 0 && !l.full.Load(); {
			b = w.x.readWorldState(b, p)
			w.expand(p)
		}
		l.blocks[i] = nil
	}
	w.flush()
}

// arrive adds the world state after a step, unless it is known.
func (w *worker) arrive(s *step) {
	slot, fresh := w.x.seen.put(key(s.sum), w.p.slot)
	if !fresh {
		return
	}
	if s.bad != "" {
		w.x.fault.CompareAndSwap(nil, &fault{s.bad, slot})
	}
	if w.x.seen.count.Load() >= int64(w.x.limit) {
		w.level.full.Store(true)
	}
	w.nextState(s, &w.to)
	w.to.slot = slot
	w.x.look(&w.to)
	if w.x.reached(&w.to) {
		w.nextStage = append(w.nextStage, appendWorldState(nil, &w.to))
		return
	}
	if w.block = appendWorldState(w.block, &w.to); len(w.block) > blockSize {
		w.flush()
	}
}

func (w *worker) flush() {
	if len(w.block) > 0 {
		w.blocks = append(w.blocks, slices.Clip(w.block))
	}
	w.block = nil
}
