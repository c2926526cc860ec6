package budget

import (
	"container/list"
	"iter"
	"time"
)

// waiter is a request that waits in a queue for memory or for a slot.
type waiter struct {
	since    time.Time
	admitted chan struct{} // closed when the request may go on
	wants    *Reservation  // nil in the queue of Slots

	overtaken int64 // bytes of its share that are held by the requests that have overtaken it

	line  *line
	place *list.Element // in line.waiters; nil after the waiter has left the queue
}

func newWaiter(wants *Reservation) *waiter {
	return &waiter{since: time.Now(), admitted: make(chan struct{}), wants: wants}
}

// line holds the waiting requests of one connection, oldest first.
type line struct {
	conn    Conn
	waiters list.List
	place   *list.Element // in queue.lines
}

// queue orders waiting requests so that their connections take turns. The zero value is empty.
type queue struct {
	lines  list.List // the first has the turn
	byConn map[Conn]*line
	len    int
	least  int64 // no waiter wants fewer bytes
}

func (q *queue) add(conn Conn, w *waiter) {
	l := q.byConn[conn]
	if l == nil {
		if q.byConn == nil {
			q.byConn = map[Conn]*line{}
		}
		l = &line{conn: conn}
		l.place, q.byConn[conn] = q.lines.PushBack(l), l
	}
	w.line, w.place = l, l.waiters.PushBack(w)
	if w.wants != nil && (q.len == 0 || w.wants.bytes < q.least) {
		q.least = w.wants.bytes
	}
	q.len++
}

// first returns the waiter whose turn it is, or nil.
func (q *queue) first() *waiter {
	for w := range q.all() {
		return w
	}
	return nil
}

// admit removes and wakes w, and gives the turn to the next connection.
func (q *queue) admit(w *waiter) {
	q.lines.MoveToBack(w.line.place)
	q.wake(w)
}

// wake removes and wakes w.
func (q *queue) wake(w *waiter) {
	q.remove(w)
	close(w.admitted)
}

// remove removes w, and reports whether it was still in the queue.
func (q *queue) remove(w *waiter) bool {
	if w.place == nil {
		return false
	}
	l := w.line
	l.waiters.Remove(w.place)
	w.place = nil
	q.len--
	if l.waiters.Len() == 0 {
		q.lines.Remove(l.place)
		delete(q.byConn, l.conn)
	}
	return true
}

// all yields the waiters, beginning with the one whose turn it is.
func (q *queue) all() iter.Seq[*waiter] {
	return func(yield func(*waiter) bool) {
		for l := q.lines.Front(); l != nil; l = l.Next() {
			for w := l.Value.(*line).waiters.Front(); w != nil; w = w.Next() {
				if !yield(w.Value.(*waiter)) {
					return
				}
			}
		}
	}
}

// Waiting describes the requests that are waiting now.
type Waiting struct {
	Requests int
	Longest  time.Duration // how long the oldest has waited
}

// noticeable is the wait above which operators are told about it.
const noticeable = 300 * time.Millisecond

// Noticeable reports whether a request has waited long enough to tell operators.
func (w Waiting) Noticeable() bool { return w.Longest >= noticeable }

// include adds the requests that wait in q to the statistics.
func (w *Waiting) include(q *queue) {
	w.Requests += q.len
	for waiter := range q.all() {
		w.Longest = max(w.Longest, time.Since(waiter.since))
	}
}
