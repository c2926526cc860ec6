package node

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/statemachine"
)

// The applier and the event loop report the outcomes of a batch independently, so the reports may arrive in any order.
func TestOutcomesOfABatch(t *testing.T) {
	type step struct {
		seq uint64
		err error // nil: the command is applied
	}
	unknown := live.ErrUnknownOutcome
	for name, c := range map[string]struct {
		commitOnly bool
		steps      []step
		want       outcomes
		err        error
	}{
		"applied":              {false, []step{{10, nil}, {11, nil}, {12, nil}}, outcomes{3, 0}, nil},
		"dropped":              {false, []step{{10, errRejected}}, outcomes{0, 0}, errRejected},
		"rest dropped first":   {false, []step{{11, errRejected}, {12, errRejected}, {10, nil}}, outcomes{1, 0}, errRejected},
		"rest unknown":         {false, []step{{10, nil}, {11, unknown}}, outcomes{1, 2}, unknown},
		"unknown and dropped":  {false, []step{{12, errRejected}, {10, unknown}}, outcomes{0, 2}, unknown},
		"unknown twice":        {false, []step{{12, unknown}, {10, unknown}}, outcomes{0, 3}, unknown},
		"dropped after all":    {false, []step{{12, unknown}, {10, errRejected}}, outcomes{0, 0}, errRejected},
		"first in a snapshot":  {false, []step{{11, nil}}, outcomes{0, 3}, unknown},
		"commit":               {true, []step{{10, nil}, {12, nil}}, outcomes{1, 0}, nil},
		"commit, last dropped": {true, []step{{12, errRejected}}, outcomes{0, 3}, unknown},
		"commit, all canceled": {true, []step{{12, errGivenUp}}, outcomes{0, 0}, errGivenUp},
	} {
		var w waiters
		batch := func(first uint64) *proposal {
			return &proposal{
				cmds:       make([][]byte, 3),
				first:      first,
				commitOnly: c.commitOnly,
				done:       make(chan struct{}, 1),
			}
		}
		p := batch(10)
		w.add([]*proposal{batch(7), p, batch(13)})
		for _, s := range c.steps {
			if len(p.done) > 0 {
				t.Errorf("%s: finished before step %v", name, s)
			}
			if s.err != nil {
				w.fail(s.seq, s.err)
			} else if taken := w.take(s.seq); taken != nil {
				taken.Finish(s.seq, nil)
			}
		}
		got, err := p.outcomes(make([]statemachine.Result, 3))
		if len(p.done) == 0 || got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: finished: %v, with %+v, %v; want %+v, %v", name, len(p.done) > 0, got, err, c.want, c.err)
		}
		if w.count() != 2 || !w.awaits(9) || !w.awaits(15) {
			t.Errorf("%s: the other proposals no longer wait", name)
		}
	}
}
