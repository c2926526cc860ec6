package node

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// progress is how much of a snapshot has been sent or received.
type progress struct {
	index     uint64
	at, total int64 // bytes

	marks [2]mark // the older one first; used to compute the speed
}

// mark is a sample of a snapshot transfer's position at one time, used to compute the
// speed.
type mark struct {
	when time.Time
	at   int64
}

// markInterval is the minimum time between two samples of a snapshot transfer's
// position.
const markInterval = 3 * time.Second

// withMarks returns p with updated marks, the two samples from which the transfer speed is computed. It carries the
// samples over from the previous progress, and replaces the older one every markInterval. It starts over if the
// snapshot has changed or the byte count has decreased.
func (p progress) withMarks(was progress, now time.Time) progress {
	p.marks = was.marks
	switch {
	case was.index != p.index || was.marks[1].when.IsZero() || p.at < was.at:
		p.marks = [2]mark{{now, p.at}, {now, p.at}}
	case now.Sub(was.marks[1].when) >= markInterval:
		p.marks = [2]mark{was.marks[1], {now, p.at}}
	}
	return p
}

// speed returns the average speed since the older of p's two position samples, in
// bytes per second, or 0 if it is not known yet.
func (p progress) speed(now time.Time) float64 {
	d := now.Sub(p.marks[0].when)
	if p.marks[0].when.IsZero() || d < 200*time.Millisecond {
		return 0
	}
	return float64(p.at-p.marks[0].at) / d.Seconds()
}

// failure describes a snapshot that could not be sent or received.
type failure struct {
	index uint64
	err   error
	when  time.Time
	from  cluster.NodeID // the sender, if this node was the receiver
}

// transfers returns the snapshots that are being sent or received, and those that failed. limit
// is the maximum speed of sending in bytes per second; 0: no limit.
func (s *streams) transfers(now time.Time, limit int64) (out []diagnose.Transfer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, to := range slices.Sorted(maps.Keys(s.sending)) {
		p := s.sending[to]
		out = append(out, diagnose.Transfer{Peer: to, Index: p.index, Done: p.at, Total: p.total, Speed: p.speed(now), Limit: limit})
	}
	if p := s.receiving; p.index != 0 {
		out = append(out, diagnose.Transfer{Peer: s.from, Incoming: true, Index: p.index, Done: p.at, Total: p.total, Speed: p.speed(now)})
	}
	for _, to := range slices.Sorted(maps.Keys(s.failed)) {
		f := s.failed[to]
		out = append(out, diagnose.Transfer{Peer: to, Index: f.index, Err: f.err, Age: now.Sub(f.when)})
	}
	if f := s.receiveErr; f != nil {
		out = append(out, diagnose.Transfer{Peer: f.from, Incoming: true, Err: f.err,
			NoSpace: errors.Is(f.err, snapshot.ErrNoSpace), Age: now.Sub(f.when)})
	}
	return out
}

// eventThrottle limits snapshot progress events to one per 10% of the data, and at most one per second. The first and
// last events are never skipped.
type eventThrottle struct {
	last int64     // number of tenths at the last event; -1: no event yet
	at   time.Time // time of the last event
}

// due reports whether to emit a progress event now, when the fraction have/total of a snapshot's bytes has been
// transferred.
func (t *eventThrottle) due(have, total int64, now time.Time) bool {
	tenth := have * 10 / max(total, 1)
	if tenth <= t.last || (t.last >= 0 && tenth < 10 && now.Sub(t.at) < time.Second) {
		return false
	}
	t.last, t.at = tenth, now
	return true
}
