package typed

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed/internal/exact"
)

// Limits on the number of map and slice elements to hash. A state with a Clone method has no limit. Without Clone,
// hashing blocks commands, so pauseBudget applies.
const unlimited, pauseBudget = exact.Unlimited, exact.PauseBudget

// resultHashes holds the hashes that a replay must reproduce. They cover each command's result and whether it was
// rejected. Error messages are not hashed, so a new version may reword them.
type resultHashes struct {
	after      uint64 // sequence number of the last command that they cover
	values     exact.FieldHashes
	rejections uint64
}

func (h *resultHashes) add(seq uint64, value any, rejected bool) {
	if h.after = seq; rejected {
		h.rejections += exact.Mix(0, seq)
	} else {
		h.values.Add(seq, value)
	}
}

func (h *resultHashes) clone() resultHashes {
	return resultHashes{h.after, h.values.Clone(), h.rejections}
}

// addReplayStart is called when a snapshot of c is taken. It remembers the hashes of the command results so far, so
// that a later replay of the log from that snapshot can be checked. If the node fails to store the snapshot, the replay
// starts from an older one, so the hashes for the two previous snapshots are kept too.
func (p *program[S, C, R]) addReplayStart(c *contents[S, R]) {
	if all := *p.replayStarts.Load(); all[len(all)-1].after != c.seq {
		p.replayStarts.Store(new(append(slices.Clone(all[max(0, len(all)-2):]), c.results.clone())))
	}
}

// Hash implements statemachine.Hasher.
func (m *machine[S, C, R]) Hash() (uint64, error) {
	s, err := m.Summarize()()
	return s.Sum, err
}

// Summarize implements statemachine.Summarizer.
func (m *machine[S, C, R]) Summarize() func() (statemachine.Summary, error) {
	s, err, budget := statemachine.Summary{}, errPaused, pauseBudget
	if m.clone != nil {
		budget = unlimited // the hash must equal that of a clone
	}
	if !m.isPaused() {
		s, err = m.summarize(&m.contents, budget)
	}
	return func() (statemachine.Summary, error) { return s, err }
}

// summarize returns the hashes of the replicated state c and of recent command results. The hashes of the results
// remain comparable even after a [Migration] has converted the state.
func (p *program[S, C, R]) summarize(c *contents[S, R], budget int) (statemachine.Summary, error) {
	s, err := p.hashState(c.state, budget)
	if failedBefore := p.hashFails.Swap(err != nil); err != nil {
		if !failedBefore {
			p.opt.Logger.Error("the state can't be hashed, so the members don't compare it", "error", err)
		}
		return s, unsavable(fmt.Errorf("hash %v: %w", reflect.TypeFor[S](), err))
	}
	counters := exact.Mix(exact.Mix(c.seq, uint64(c.time)), uint64(c.version))
	s.Sum = exact.Mix(exact.Mix(s.Sum, counters), exact.Mix(c.sessions.hash(), c.keys.hash()))
	for i := range s.Parts {
		if m := p.opt.Migration; m != nil {
			s.Parts[i].Method += fmt.Sprint(" migrated from ", m.version) // a field may have another meaning now
		}
	}
	for _, start := range *p.replayStarts.Load() {
		name := fmt.Sprintf("(results after command %d)", start.after)
		s.Parts = append(s.Parts, statemachine.HashPart{Name: name, Parts: []statemachine.HashPart{
			{Name: "error", Sum: c.results.rejections - start.rejections},
			c.results.values.Since(start.values).Part("value", reflect.TypeFor[R](), false),
		}})
	}
	return s, nil
}

// hashState hashes the application's state. Unless the state has its own Hash method, the hash covers at most about
// budget elements of its maps and slices.
func (p *program[S, C, R]) hashState(state *S, budget int) (statemachine.Summary, error) {
	if p.hashes {
		sum, err := exact.CallHash(state)
		part := statemachine.HashPart{Name: "state", Method: "Hash", Sum: sum, Versioned: true}
		return statemachine.Summary{Sum: sum, Method: "Hash", Compatible: true, Parts: []statemachine.HashPart{part}}, err
	}
	sum, fields, partial, err := exact.Hash(state, budget)
	s := statemachine.Summary{Sum: sum, Method: fmt.Sprint(p.states.Shape, " ", budget == unlimited), Compatible: !p.states.NewHash}
	s.Parts = append(s.Parts, fields.Part("state", reflect.TypeFor[S](), p.states.exact))
	if partial { // the fields that were cut short can be compared only under the same types
		sample := statemachine.HashPart{Name: "a sample of the state", Method: s.Method, Sum: sum, Versioned: p.states.CallsHash}
		s.Parts = append(s.Parts, sample)
	}
	if partial && err == nil && !p.warnedPartial.Swap(true) {
		p.opt.Logger.Warn("the state is large or refers to itself, so the members compare only a part of it; "+
			"give it a Hash method, or a Clone method if it is large", "type", reflect.TypeFor[S]().String())
	}
	return s, err
}
