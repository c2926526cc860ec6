package transport

import "time"

// maxDeferral is the longest time that a deferrable batch waits for the next batch.
const maxDeferral = 2 * time.Millisecond

// The counter deferral.credit rises by one when a deferrable batch is followed by an urgent
// one within maxDeferral. Otherwise it falls by missCost. Batches are deferred only while the
// counter is at least missCost. So at most one batch in missCost waits for all of
// maxDeferral, and none waits if writes are rare.
const (
	missCost  = 100
	maxCredit = 4 * missCost
)

// deferral decides when to wake the goroutine that sends to a peer. It lets a deferrable
// batch stay in the queue if another batch is likely to follow, so that both need only one
// write. The peer's lock guards it.
type deferral struct {
	wake func() // wakes the sending goroutine

	credit int
	since  time.Time // when the first deferrable batch after an urgent one was queued; zero: none was
	timer  *time.Timer
}

// queued must be called for each batch that is added to the queue.
func (d *deferral) queued(deferrable bool, now time.Time) {
	switch {
	case d.since.IsZero():
	case now.Sub(d.since) >= maxDeferral:
		d.credit, d.since = max(d.credit-missCost, 0), time.Time{}
		if d.timer != nil && d.timer.Stop() { // the timer is overdue
			d.wake()
		}
	case !deferrable:
		d.credit, d.since = min(d.credit+1, maxCredit), time.Time{}
	}
	if deferrable && d.since.IsZero() {
		d.since = now
	}
	switch {
	case !deferrable || d.credit < missCost:
		d.wake()
	case d.timer == nil:
		d.timer = time.AfterFunc(maxDeferral, d.wake)
	default:
		d.timer.Reset(maxDeferral - now.Sub(d.since))
	}
}
