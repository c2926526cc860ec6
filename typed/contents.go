package typed

import (
	"fmt"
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

	unreported []byte // see reports.save; only set to pass it to or from a snapshot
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

// unsavable returns the error for a state that can't be encoded, after which the node goes on without the snapshot or
// the hash. Any other error would stop all members, and again at every start, because they have the same state.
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
