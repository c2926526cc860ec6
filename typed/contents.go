package typed

import (
	"fmt"
	"io"
	"reflect"

	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed/internal/exact"
)

// contents is everything that is replicated: the application's state, and what this package adds.
type contents[S, R any] struct {
	state    *S
	seq      uint64 // see Info
	time     int64  // in nanoseconds since 1970
	version  int
	sessions sessionTable[R]
	keys     keyTable
}

func newState[S any]() *S {
	state := new(S)
	exact.MakeMaps(state)
	return state
}

func newContents[S, R any]() contents[S, R] {
	c := contents[S, R]{state: newState[S]()}
	c.sessions.byID, c.keys.positions = map[uint64]*session[R]{}, map[keyHash]uint64{}
	return c
}

// unsavable returns an error after which the node goes on without the snapshot or the hash. Any other error would
// stop all members, and again at every start, because they have the same state.
func unsavable(err error) error { return fmt.Errorf("%w: %w", statemachine.ErrUnsavable, err) }

// hash returns the hash of c. If the state has no Hash method, at most the given number of its
// elements are hashed.
func (p *program[S, C, R]) hash(c *contents[S, R], budget int) (uint64, error) {
	state, err := p.hashState(c.state, budget)
	if failedBefore := p.hashFails.Swap(err != nil); err != nil {
		if !failedBefore {
			p.opt.Logger.Error("the state can't be hashed, so the members don't compare it", "error", err)
		}
		return 0, unsavable(fmt.Errorf("hash %v: %w", reflect.TypeFor[S](), err))
	}
	counters := mix(mix(c.seq, uint64(c.time)), uint64(c.version))
	return mix(mix(state, counters), mix(c.sessions.hash(), c.keys.hash())), nil
}

func (p *program[S, C, R]) hashState(state *S, budget int) (_ uint64, err error) {
	defer exact.Recover(&err)
	switch s := any(state).(type) {
	case interface{ Hash() (uint64, error) }:
		return s.Hash()
	case interface{ Hash() uint64 }:
		return s.Hash(), nil
	}
	h := hasher{unordered: true}
	sum := h.hash(reflect.ValueOf(state).Elem(), budget)
	if h.endless {
		h = hasher{unordered: true, shallow: true, partial: true}
		sum = h.hash(reflect.ValueOf(state).Elem(), pauseBudget)
	}
	if h.partial && !p.warnedPartial.Swap(true) {
		p.opt.Logger.Warn("the state is large or refers to itself, so the members compare only a part of it; "+
			"give it a Hash method, or a Clone method if it is large", "type", reflect.TypeFor[S]().String())
	}
	return sum, nil
}

// cloningMachine is a machine whose state has a Clone method.
type cloningMachine[S, C, R any] struct{ *machine[S, C, R] }

// Capture implements statemachine.MemoryCapturer.
func (m cloningMachine[S, C, R]) Capture() statemachine.Saver {
	if m.isPaused() {
		return &captured[S, C, R]{err: errPaused}
	}
	m.mu.Lock() // cloning a copy-on-write structure changes the original
	defer m.mu.Unlock()
	c := m.contents
	state, err := m.cloneState()
	if m.badClone = err != nil; err != nil {
		return &captured[S, C, R]{err: unsavable(fmt.Errorf("the Clone method of %v gives no true copy: %w", reflect.TypeFor[S](), err))}
	}
	c.state, c.sessions, c.keys.positions = state, c.sessions.clone(), nil
	return &captured[S, C, R]{program: m.program, contents: c}
}

// cloneSample is the number of elements of each map or slice in which a clone is compared with the state.
const cloneSample = 2000

// cloneState returns a copy of the state. A snapshot is verified against that copy, so a field that Clone forgets
// must be found here. Commands wait meanwhile, so only a sample is compared. After a failure all is compared,
// because some later sample would miss the difference.
func (m cloningMachine[S, C, R]) cloneState() (_ *S, err error) {
	defer exact.Recover(&err)
	state := m.clone(m.contents.state)
	rules := exact.Rules{Level: exact.Equivalent, ExportedOnly: true, Sample: cloneSample}
	if m.badClone {
		rules.Sample = unlimited
	}
	_, err = rules.Compare(m.contents.state, state)
	return state, err
}

// captured is a copy of the contents that later commands don't change.
type captured[S, C, R any] struct {
	program  *program[S, C, R]
	contents contents[S, R]
	err      error // why there is no copy
}

// Save implements statemachine.Saver.
func (c *captured[S, C, R]) Save(w io.Writer) error {
	if c.err != nil {
		return c.err
	}
	return c.program.save(w, &c.contents)
}

// Hash implements statemachine.Hasher.
func (c *captured[S, C, R]) Hash() (uint64, error) {
	if c.err != nil {
		return 0, c.err
	}
	return c.program.hash(&c.contents, unlimited)
}
