package lessor

import (
	"container/heap"
	"time"
)

// queue is a priority queue of leases, ordered by the time at which each is due.
type queue struct {
	which int // index of lease.position
	list  []*lease
}

// position holds a lease's index and due time in one queue.
type position struct {
	index int // -1 if the lease is not in the queue
	at    time.Duration
}

// set adds a lease, or changes its time.
func (q *queue) set(e *lease, at time.Duration) {
	p := &e.position[q.which]
	p.at = at
	if p.index < 0 {
		heap.Push(q, e)
	} else {
		heap.Fix(q, p.index)
	}
}

// remove removes a lease if it is in the queue.
func (q *queue) remove(e *lease) {
	if i := e.position[q.which].index; i >= 0 {
		heap.Remove(q, i)
	}
}

// due returns the lease at the head of the queue if its deadline has been reached, or nil.
func (q *queue) due(now time.Duration) *lease {
	if len(q.list) == 0 || q.list[0].position[q.which].at > now {
		return nil
	}
	return q.list[0]
}

// The following methods implement heap.Interface.

func (q *queue) Len() int { return len(q.list) }

func (q *queue) Less(i, j int) bool {
	return q.list[i].position[q.which].at < q.list[j].position[q.which].at
}

func (q *queue) Swap(i, j int) {
	q.list[i], q.list[j] = q.list[j], q.list[i]
	q.list[i].position[q.which].index, q.list[j].position[q.which].index = i, j
}

func (q *queue) Push(x any) {
	e := x.(*lease) //nolint:forcetypeassert // only set calls heap.Push
	e.position[q.which].index = len(q.list)
	q.list = append(q.list, e)
}

func (q *queue) Pop() any {
	last := len(q.list) - 1
	e := q.list[last]
	q.list[last] = nil
	q.list = q.list[:last]
	e.position[q.which].index = -1
	return e
}
