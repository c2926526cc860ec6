package typed

import (
	"context"
	"fmt"
	"math"
	"time"
)

// ResetTime sets [Info.Time] back to the present, if it is more than a minute ahead. That happens if most clocks were
// wrong. [muster.Node.Why] reports this condition. Correct the clocks first. The times that the apply function has
// stored in the state don't change. After an error, ResetTime may be called again.
func (r *Replica[S, C, R]) ResetTime(ctx context.Context) error {
	pause := retryPause{last: maxPause}
	for {
		err := r.catchUp(ctx)
		node := r.Node()
		if err != nil || !isAhead(r.machine.time.Load(), unixNano(node.CommandTime(ctx))) {
			return r.explain(err)
		}
		e := envelope{kind: kindResetTime, exact: true, time: unixNano(node.CommandTime(ctx))}
		if err := proposeOnce(ctx, node, &e); err != nil && (!isTemporary(err) || !pause.sleep(ctx)) {
			return r.explain(withContext(ctx, fmt.Errorf("reset the time: %w", err)))
		}
	}
}

func isAhead(replicated, now int64) bool { return replicated-int64(time.Minute) > now }

// resetTime applies a [Replica.ResetTime] entry. If the replicated clock is far ahead of the given time, it is set back
// to that time.
func (m *machine[S, C, R]) resetTime(now int64) {
	if c := &m.contents; isAhead(c.time, now) { // not if another member has reset the time meanwhile
		m.keysMu.Lock()
		defer m.keysMu.Unlock()
		c.time, c.keys.lastTime = now, now
		m.publish()
	}
}

// ReplicatedTime implements statemachine.Timekeeper.
func (m *machine[S, C, R]) ReplicatedTime() time.Time {
	if t := m.time.Load(); t != 0 {
		return time.Unix(0, t)
	}
	return time.Time{}
}

// unixNano returns t in Unix nanoseconds, as the time of a command. If t is out of range it returns 0, which leaves the
// replicated time unchanged.
func unixNano(t time.Time) int64 {
	if t.Unix() < 0 || t.Unix() >= math.MaxInt64/int64(time.Second) {
		return 0
	}
	return t.UnixNano()
}
