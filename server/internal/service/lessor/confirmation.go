package lessor

import "time"

// DefaultGrace is the extra time that a new leader gives the leases that it takes
// over. All members use the same value, whatever their election timeouts are.
const DefaultGrace = time.Second

// DefaultMaxAge is how long a leader may renew leases on its own after a quorum has confirmed its leadership. With the
// default election timeout, followers wait longer than this before they start an election, so they can't replace the
// leader within that time.
const DefaultMaxAge = 100 * time.Millisecond

// confirmation records when a leader asked a quorum to confirm its leadership. It holds both a monotonic and a
// wall-clock reading.
type confirmation struct {
	term            uint64 // 0 if there was none
	clock, wallTime time.Time
}

// confirmationNow returns a confirmation for term, stamped with the current time. The
// caller records it once a quorum has confirmed the leadership.
func (l *Lessor) confirmationNow(term uint64) confirmation {
	return confirmation{term, l.clock(), l.wallClock()}
}

// confirm records that a quorum has confirmed the leadership.
func (l *Lessor) confirm(c confirmation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.term > l.confirmation.term || c.term == l.confirmation.term && c.clock.After(l.confirmation.clock) {
		l.confirmation = c
	}
}

// isConfirmedLocked reports whether a quorum has recently confirmed this member as leader in the given term. The
// confirmation must have been requested less than age ago. The result is false if a clock has jumped backward.
func (l *Lessor) isConfirmedLocked(term uint64, age time.Duration) bool {
	then, now := l.confirmation, l.confirmationNow(term)
	clock, wallTime := now.clock.Sub(then.clock), now.wallTime.Sub(then.wallTime)
	return then.term == term && min(clock, wallTime) >= 0 && max(clock, wallTime) < age
}

// NeedsConfirmation reports whether the leader of the given term should ask a quorum
// to confirm its leadership again, because the last confirmation will soon be too old.
func (l *Lessor) NeedsConfirmation(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.isConfirmedLocked(term, l.maxAge/2)
}
