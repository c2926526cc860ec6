package sim

import "container/heap"

// instant is a virtual time, in microseconds since the start of the run.
type instant int64

// These durations are in microseconds of virtual time.
const (
	millisecond instant = 1000
	second              = 1000 * millisecond
)

// turn is a scheduled action.
type turn struct {
	at   instant
	seq  uint64 // order of scheduling, for actions at the same time
	what string // for the transcript
	who  *process
	do   func()
}

// agenda is a heap of the scheduled actions, ordered by time.
type agenda []*turn

func (a agenda) Len() int { return len(a) }
func (a agenda) Less(i, j int) bool {
	if a[i].at != a[j].at {
		return a[i].at < a[j].at
	}
	return a[i].seq < a[j].seq
}
func (a agenda) Swap(i, j int) { a[i], a[j] = a[j], a[i] }
func (a *agenda) Push(x any)   { *a = append(*a, x.(*turn)) }
func (a *agenda) Pop() any {
	old := *a
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*a = old[:len(old)-1]
	return e
}

// after schedules an action that belongs to no process.
func (w *World) after(d instant, what string, do func()) { w.schedule(d, what, nil, do) }

// schedule runs the callback after the delay d, on behalf of the given process. The
// callback is dropped if the process has ended by then, and is deferred while the process's
// node is paused.
func (w *World) schedule(d instant, what string, who *process, do func()) {
	w.seq++
	heap.Push(&w.agenda, &turn{at: w.now + max(d, 0), seq: w.seq, what: what, who: who, do: do})
}

// step runs the next action.
func (w *World) step() {
	e := heap.Pop(&w.agenda).(*turn)
	w.now = e.at
	if p := e.who; p != nil {
		if p.dead {
			return
		}
		if p.node.paused() {
			p.node.parked = append(p.node.parked, e)
			return
		}
	}
	w.note(e)
	e.do()
	if e.who != nil {
		e.who.settle()
	}
}

// paused reports whether the node is paused. To keep actions in order, a pause lasts until all deferred actions have
// run.
func (n *node) paused() bool { return n.pausedUntil > n.w.now || len(n.parked) > 0 }

// pause stops everything on the node for at least d.
func (n *node) pause(d instant) {
	n.pausedUntil = max(n.pausedUntil, n.w.now+d)
	n.w.after(n.pausedUntil-n.w.now, "resume", func() {
		if n.pausedUntil <= n.w.now {
			n.resume()
		}
	})
}

// resume ends a pause. The actions that were held back are run now, in their order.
func (n *node) resume() {
	n.pausedUntil = 0
	parked := n.parked
	n.parked = nil
	for _, e := range parked {
		n.w.seq++
		e.at, e.seq = n.w.now, n.w.seq
		heap.Push(&n.w.agenda, e)
	}
}

// runUntil runs all actions up to the time t.
func (w *World) runUntil(t instant) {
	for w.failure == "" && w.agenda.Len() > 0 && w.agenda[0].at <= t {
		w.step()
	}
	if w.failure == "" {
		w.now = max(w.now, t)
	}
}
