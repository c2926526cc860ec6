package node

import (
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// inputs is the work that is waiting for the event loop.
type inputs struct {
	proposals []*proposal
	reads     []*read
	batches   []inbound
	appended  []member.AppendJob
	completed []member.Completion // finished jobs of the applier, in order
	funcs     []func()            // functions to call, for everything else
}

type inbound struct {
	from  cluster.NodeID
	batch *wire.Batch
}

// inbox passes inputs to the event loop. Any goroutine may call put, which never blocks.
type inbox struct {
	wake chan struct{} // capacity 1

	mu     sync.Mutex
	in     inputs
	spare  inputs // empty slices that are used again
	closed bool
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// put calls add with the lock held, and wakes the event loop. It returns false, without
// calling add, if the event loop has ended.
func (b *inbox) put(add func(*inputs)) bool {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return false
	}
	add(&b.in)
	b.mu.Unlock()
	wait.Notify(b.wake)
	return true
}

// take returns and removes all inputs, except heartbeats that are superseded by later ones.
// The caller must pass the result to recycle.
func (b *inbox) take() inputs {
	b.mu.Lock()
	in := b.in
	b.in, b.spare = b.spare, inputs{}
	b.mu.Unlock()
	in.batches = withoutStaleBeats(in.batches)
	return in
}

// recycle keeps the argument's slices for reuse. The argument must be a result of
// [inbox.take].
func (b *inbox) recycle(in inputs) {
	clear(in.proposals)
	clear(in.reads)
	clear(in.batches)
	clear(in.appended)
	clear(in.completed)
	clear(in.funcs)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spare = inputs{
		in.proposals[:0], in.reads[:0], in.batches[:0],
		in.appended[:0], in.completed[:0], in.funcs[:0],
	}
}

// close makes all later put calls fail. It returns the inputs still queued; the caller must complete them.
func (b *inbox) close() inputs {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	in := b.in
	b.in = inputs{} // the loop may call take once more, and must not get the same inputs
	return in
}

// call runs f on the event loop later. It returns false if the event loop has ended.
func (n *Node) call(f func()) bool {
	return n.in.put(func(in *inputs) { in.funcs = append(in.funcs, f) })
}

// queue is an unbounded queue of jobs for one goroutine.
type queue[T any] struct {
	wake chan struct{} // capacity 1

	mu   sync.Mutex
	jobs []T
}

func newQueue[T any]() *queue[T] { return &queue[T]{wake: make(chan struct{}, 1)} }

func (q *queue[T]) put(jobs ...T) {
	q.mu.Lock()
	q.jobs = append(q.jobs, jobs...)
	q.mu.Unlock()
	wait.Notify(q.wake)
}

// take waits until there are jobs and removes all of them. It returns nil if done is closed
// first.
func (q *queue[T]) take(done <-chan struct{}) []T {
	for {
		q.mu.Lock()
		jobs := q.jobs
		q.jobs = nil
		q.mu.Unlock()
		if len(jobs) > 0 {
			return jobs
		}
		select {
		case <-q.wake:
		case <-done:
			return nil
		}
	}
}
