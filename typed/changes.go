package typed

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/wait"
)

// Change is an element of [Replica.Changes]: a command that this member has applied, or a reload of the whole state.
// It shares no memory with the state.
type Change[C, R any] struct {
	Info // of the command; after a reload, of the last command that the state contains

	// Reloaded is true if the reload function has just read the whole state. The fields below are then zero.
	Reloaded bool

	Command C
	Result  R
	Err     error // as from [Replica.Submit]: nil, [ErrRejected] or [ErrResultLost]
}

// Changes returns an iterator over the commands that this member applies, with their results. It works on every member,
// and includes the commands that were submitted on other members and those that the apply function has rejected.
//
// The iterator first calls reload with the whole state, and yields a Change whose field Reloaded is true. It then
// yields each later command once, in order. The loop never delays the member. Instead, the iterator skips commands
// and reloads the state in the same way: if the loop is more than 32 MiB or about 100,000 commands behind, after the
// member has received a snapshot, and after it has rejected a command of a later version of the program.
//
// The rules of [Replica.ReadStale] apply to reload, which may be nil. It should copy what the loop needs. The loop's
// body may take its time, and may call the replica. A state that it reads there may be newer than the Change.
//
// Like [Replica.Wait], Changes shows nothing older than what was committed when the node started. It ends by yielding
// one of the errors of Wait.
func (r *Replica[S, C, R]) Changes(ctx context.Context, reload func(state *S)) iter.Seq2[Change[C, R], error] {
	return func(yield func(Change[C, R], error) bool) {
		node, err := r.awaitReplay(ctx)
		m, q := r.machine, &changeQueue[R]{added: make(chan struct{}, 1), discarded: true}
		defer m.addReader(q)()
		for more := true; more; {
			if err = cmp.Or(err, ctx.Err(), r.checkState()); err != nil {
				yield(Change[C, R]{}, r.explainIfLeaderless(err))
				return
			}
			switch next, discarded := q.next(); {
			case discarded:
				more = yield(Change[C, R]{Info: m.reloadReader(q, reload), Reloaded: true}, nil)
			case next != nil:
				c := Change[C, R]{Info: next.info}
				_ = m.decodeCommand(&next.envelope, &c.Command) // a command that can't be decoded was rejected
				c.Result, c.Err = m.result(next.outcome)
				more = yield(c, nil)
			default:
				err = receive(ctx, node, q.added)
			}
		}
	}
}

// addReader makes the machine add the commands that it applies to q, until remove is called.
func (m *machine[S, C, R]) addReader(q *changeQueue[R]) (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readers = append(m.readers, q)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.readers = slices.DeleteFunc(m.readers, func(x *changeQueue[R]) bool { return x == q })
	}
}

// reloadReader calls reload with the state, and lets q continue with the next command.
func (m *machine[S, C, R]) reloadReader(q *changeQueue[R], reload func(*S)) Info {
	m.mu.RLock() // no command may come between the two steps
	defer m.mu.RUnlock()
	if reload != nil {
		reload(m.contents.state)
	}
	q.resume()
	return m.contents.info()
}

// reloadReaders makes all readers reload the state. The caller holds mu.
func (m *machine[S, C, R]) reloadReaders() {
	for _, q := range m.readers {
		q.discard()
	}
}

// queueChange passes a command that was just applied to all readers. The caller holds mu.
func (m *machine[S, C, R]) queueChange(e *envelope, o outcome[R]) {
	c := &encodedChange[R]{m.contents.info(), *e, o}
	c.envelope.command = bytes.Clone(e.command)
	for _, q := range m.readers {
		q.add(c)
	}
}

// encodedChange is an applied command that is not decoded yet, so that the cost of a copy falls on the reader.
type encodedChange[R any] struct {
	info     Info
	envelope envelope
	outcome  outcome[R]
}

const (
	maxQueuedBytes = 32 << 20 // of one changeQueue
	changeOverhead = 300      // approximate size of an encodedChange in bytes
)

func (c *encodedChange[R]) size() int {
	return changeOverhead + len(c.envelope.command) + len(c.outcome.stored)
}

// changeQueue holds the commands that one loop over [Replica.Changes] has yet to get.
type changeQueue[R any] struct {
	added chan struct{} // wakes the reader

	mu        sync.Mutex
	changes   []*encodedChange[R]
	bytes     int
	discarded bool // commands are missing, so none is added until the reader has reloaded the state
}

func (q *changeQueue[R]) add(c *encodedChange[R]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.discarded = q.discarded || q.bytes > maxQueuedBytes; q.discarded {
		q.changes, q.bytes = nil, 0
	} else {
		q.changes, q.bytes = append(q.changes, c), q.bytes+c.size()
	}
	wait.Notify(q.added)
}

// discard empties the queue, and makes the reader reload the state.
func (q *changeQueue[R]) discard() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.changes, q.bytes, q.discarded = nil, 0, true
	wait.Notify(q.added)
}

func (q *changeQueue[R]) resume() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.discarded = false
}

// next removes and returns the oldest command, or nil if there is none.
func (q *changeQueue[R]) next() (c *encodedChange[R], discarded bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.changes) > 0 {
		c, q.changes[0] = q.changes[0], nil
		q.changes, q.bytes = q.changes[1:], q.bytes-c.size()
	}
	return c, q.discarded
}
