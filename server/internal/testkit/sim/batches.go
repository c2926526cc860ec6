package sim

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/testkit/history"
)

// groupBytes returns the size limit of an entry's commands, or 0 for the default. In runs with batches, an entry has
// room for only two commands, so that most batches span several entries.
func (p plan) groupBytes() int {
	if p.batches {
		return 200
	}
	return 0
}

// proposeBatch proposes several puts as one batch, as muster.Node.ProposeAll does. Each put is an operation with its
// own outcome, which [clients.history] compares with the log.
func (c *clients) proposeBatch(client int, p *process) {
	batch := make([]*attempt, 2+c.w.rng.IntN(5))
	cmds := make([][]byte, len(batch))
	ended := func(*attempt) {
		if slices.ContainsFunc(batch, func(a *attempt) bool { return !a.over }) {
			return
		}
		switch batch[len(batch)-1].op.Fate {
		case history.Happened:
			c.w.saw(batchApplied)
		case history.DidNot:
			c.w.saw(batchFailed)
		}
		c.scheduleNext(client)
	}
	after := 0
	for i := range batch {
		a := c.attempt(client, p)
		a.op.Kind, a.op.Key, a.batch, a.done = history.Put, fmt.Sprintf("k%d", c.w.rng.IntN(keys)), true, ended
		batch[i], cmds[i] = a, command{Op: a.op.ID, Kind: a.op.Kind, Key: a.op.Key, Value: a.op.Value, After: after}.encode()
		after = a.op.ID
	}
	first := p.m.Propose(cmds...)
	for i, a := range batch {
		a.seq = first + uint64(i)
		p.waiting[a.seq] = a
	}
	p.m.Drive()
	p.settle()
	c.w.after(500*millisecond+c.w.jitter(3*second), "client's timeout", func() {
		fate := history.Unknown
		if p.alive() && p.m.CancelProposal(first) {
			fate = history.DidNot
		}
		for _, a := range batch {
			delete(p.waiting, a.seq)
			a.end(fate)
		}
	})
}

// inOrder checks that a command of a batch is committed only after the previous one.
func (t *checker) inOrder(w *World, c command, index uint64) {
	if _, ok := t.applied[c.After]; c.After != 0 && !ok {
		w.fail("operation %d is in the log at %d, but not operation %d, which precedes it in its batch", c.Op, index, c.After)
	}
}
