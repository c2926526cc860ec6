package sim

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/statemachine"
)

// clients holds the simulated clients, which put, get and compare-and-set a few keys through any member. Each client
// has one operation, or one batch of them, in flight at a time.
type clients struct {
	w       *World
	ops     []*attempt // in the order in which they were sent
	stopped bool
	asked   bool // clients send no random operations, only those of a test
}

// attempt is one operation of a simulated client, with the outcome that the client has seen.
type attempt struct {
	w      *World
	op     history.Op
	cmd    []byte
	p      *process
	seq    uint64
	tries  int
	over   bool
	batch  bool   // the command is one of a batch, and is not proposed again
	before uint64 // for a read: highest committed index when it was sent

	// These fields are used only in runs with the etcd-compatible store.
	req    proto.Message // nil if cmd is the encoded command
	reply  kv.Reply
	answer string // response as formatted by history.Answer
	since  int64  // for a read: revision when it was sent
	done   func(*attempt)
}

func (c *clients) start() {
	c.asked = false
	for i := range c.w.plan.clients {
		c.scheduleNext(i)
	}
}

// scheduleNext lets the client send its next operation after a while.
func (c *clients) scheduleNext(client int) {
	if c.asked {
		return
	}
	c.w.after(20*millisecond+c.w.jitter(300*millisecond), "client", func() {
		if !c.stopped {
			c.act(client)
		}
	})
}

const keys = 3

// act sends an operation to some running member.
func (c *clients) act(client int) {
	p := c.w.randomMember()
	if p == nil {
		c.scheduleNext(client)
		return
	}
	if c.w.plan.keyspace {
		c.request(client, p)
		return
	}
	if c.w.plan.batches && c.w.rng.IntN(4) == 0 {
		c.proposeBatch(client, p)
		return
	}
	a := c.attempt(client, p)
	a.op.Key = fmt.Sprintf("k%d", c.w.rng.IntN(keys))
	switch x := c.w.rng.IntN(10); {
	case x < 4:
		a.op.Kind = history.Get
	case x < 8:
		a.op.Kind = history.Put
	default:
		a.op.Kind = history.CAS
		if v := c.w.checker.model.Values[a.op.Key]; c.w.rng.IntN(4) > 0 {
			a.op.Old = v // so that the compare-and-set is likely to succeed
		}
	}
	a.begin()
	c.w.after(500*millisecond+c.w.jitter(3*second), "client's timeout", func() { a.giveUp() })
}

// attempt records a new operation of a simulated client.
func (c *clients) attempt(client int, p *process) *attempt {
	a := &attempt{w: c.w, p: p}
	a.op = history.Op{ID: len(c.ops) + 1, Client: client, Call: c.w.stamp(), Return: math.MaxInt64}
	a.op.Value = fmt.Sprint(a.op.ID)
	c.ops = append(c.ops, a)
	return a
}

func (a *attempt) begin() {
	a.tries++
	p := a.p
	if a.op.Kind == history.Get {
		a.before = a.w.checker.committed()
		if s := &p.view.Status; s.State == "leader" && a.w.checker.deposed(s.Term) {
			a.w.saw(staleLeaderAsked)
		}
		a.since = a.w.checker.keys.now.Rev
		a.seq = p.m.Read()
		p.reading[a.seq] = a
	} else {
		a.cmd = a.command()
		a.seq = p.m.Propose(a.cmd)
		p.waiting[a.seq] = a
	}
	p.m.Drive()
	p.settle()
}

// command returns the encoded command to propose.
func (a *attempt) command() []byte {
	switch {
	case a.req != nil:
		return numbered(a.op.ID, encode(a.req))
	case a.w.plan.keyspace:
		return a.cmd
	}
	return command{Op: a.op.ID, Kind: a.op.Kind, Key: a.op.Key, Value: a.op.Value, Old: a.op.Old}.encode()
}

// end completes the operation with the outcome f.
func (a *attempt) end(f history.Fate) {
	if a.over {
		return
	}
	a.over = true
	a.op.Fate = f
	if f == history.Happened {
		a.op.Return = a.w.stamp()
	}
	if a.done != nil {
		a.done(a)
		return
	}
	a.w.clients.scheduleNext(a.op.Client)
}

// Finish implements member.Waiter.
func (a *attempt) Finish(r statemachine.Result, err error) {
	if a.over {
		return
	}
	if err != nil {
		a.end(history.Unknown)
		return
	}
	if reply, ok := r.(kv.Reply); ok {
		a.reply, a.answer = reply, history.Answer(reply.Response, reply.Err)
	} else {
		a.op.Won = r.(bool)
	}
	a.end(history.Happened)
}

// read completes a linearizable read. It fails the run if the given read index is lower
// than the commit index at the time the read was sent.
func (a *attempt) read(index uint64) {
	if a.over {
		return
	}
	if index < a.before {
		a.w.fail("%s answered a read at index %d, but %d was committed before it was asked for", a.p, index, a.before)
	}
	if a.done == nil && !a.p.machine.get(a) {
		a.end(history.DidNot)
		return
	}
	a.end(history.Happened)
}

// rejected handles the leader's response that it did not accept the command. The
// command may be proposed again.
func (a *attempt) rejected(overloaded bool) {
	switch {
	case a.over:
	case overloaded || a.batch || a.tries > 3 || !a.p.alive():
		a.end(history.DidNot)
	default:
		a.w.saw(forwardRejected)
		a.p.input("again", 0, func() {
			if !a.over {
				a.begin()
			}
		})
	}
}

// giveUp ends the operation because of a timeout.
func (a *attempt) giveUp() {
	switch {
	case a.over:
	case a.op.Kind == history.Get:
		if a.p.alive() && a.p.m != nil {
			a.p.m.CancelRead(a.seq)
		}
		delete(a.p.reading, a.seq)
		a.end(history.DidNot)
	case !a.p.alive():
		a.end(history.Unknown)
	case a.p.waiting[a.seq] != a:
		a.end(history.DidNot) // rejected, and not yet proposed again
	case a.p.m.CancelProposal(a.seq):
		delete(a.p.waiting, a.seq)
		a.end(history.DidNot)
	default:
		delete(a.p.waiting, a.seq)
		a.end(history.Unknown)
	}
}

// sortedAttempts returns the attempts in m, sorted by operation ID and then by sequence number.
func sortedAttempts(m map[uint64]*attempt) []*attempt {
	return slices.SortedFunc(maps.Values(m), func(a, b *attempt) int { return cmp.Or(cmp.Compare(a.op.ID, b.op.ID), cmp.Compare(a.seq, b.seq)) })
}

// history returns the operations as the clients saw them. It resolves unknown outcomes by
// looking the operations up in the committed log.
func (c *clients) history(t *checker) []history.Op {
	var ops []history.Op
	for _, a := range c.ops {
		o := a.op
		applied, happened := t.applied[o.ID]
		switch {
		case o.Kind == history.Get:
		case t.lost[o.ID]:
			continue
		case o.Fate == history.DidNot && happened:
			c.w.fail("client %d was told that %s did not happen, but it is in the log at %d", o.Client, o, applied.index)
		case o.Fate == history.Happened && !happened:
			c.w.fail("client %d was told that %s happened, but it is not in the log", o.Client, o)
		case o.Fate == history.Happened && o.Won != applied.won:
			c.w.fail("%s: the member said %v, the log says %v", o, o.Won, applied.won)
		case o.Fate == history.Unknown && happened:
			o.Fate, o.Won = history.Happened, applied.won
			c.w.saw(unknownHappened)
		case o.Fate == history.Unknown:
			o.Fate = history.DidNot
			c.w.saw(unknownDidNot)
		}
		ops = append(ops, o)
	}
	return ops
}
