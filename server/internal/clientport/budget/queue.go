package budget

import (
	"time"

	"github.com/musterhq/muster/internal/fair"
)

// waiter is a request that waits for memory.
type waiter struct {
	fair.Waiter[*waiter]
	admitted  chan struct{} // closed when the request may go on
	wants     *Reservation
	overtaken int64 // bytes of its share that are held by the requests that have overtaken it
}

// queue holds the requests that wait for one share of the budget. The zero value is empty.
type queue struct {
	fair.Queue[*waiter]
	least int64 // no waiter wants fewer bytes
}

// add queues a request for the memory reservation r. Every request has the same fair-queuing cost, regardless of size.
// Otherwise a small request could overtake the head of the queue, for which memory is already being set aside.
func (q *queue) add(r *Reservation) *waiter {
	req := r.account.request
	w := &waiter{admitted: make(chan struct{}), wants: r}
	w.Waiter = fair.Waiter[*waiter]{Flow: req.Flow(req.User, []byte(req.Prefix)), Cost: 1, Since: time.Now(), Value: w}
	if q.Len() == 0 || r.bytes < q.least {
		q.least = r.bytes
	}
	q.Add(&w.Waiter)
	return w
}

// first returns the waiter whose turn it is, or nil.
func (q *queue) first() *waiter {
	if w := q.First(); w != nil {
		return w.Value
	}
	return nil
}

// admitFirst removes and wakes the first waiter, and advances the fair queue to the next client.
func (q *queue) admitFirst() { close(q.Serve().Value.admitted) }

// wake removes and wakes w.
func (q *queue) wake(w *waiter) {
	q.Remove(&w.Waiter)
	close(w.admitted)
}
