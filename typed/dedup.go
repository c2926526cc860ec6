package typed

import (
	"cmp"
	"maps"
	"slices"

	"github.com/musterhq/muster/typed/internal/exact"
)

// Two tables recognize a repeated command: sessionTable and keyTable. Which commands a table holds
// depends only on the log. The stored outcomes may differ between members, because versions of a program
// may encode the same result differently. So outcomes are not hashed, and their size never decides which
// commands are dropped.

const (
	// maxSlots limits the commands in flight on one replica. Further calls wait.
	maxSlots = 1 << 16
	// maxSessions is the number of submitting replicas whose last commands are remembered, to detect retries.
	maxSessions = 64
)

// A session detects retries of the commands that one Replica submits without an idempotency key. It has one slot for
// each command in flight, and the commands of a slot have increasing numbers. A command keeps its slot until it is
// applied or its call returns, so only the last command of each slot can be retried and must be remembered.
type session[R any] struct {
	lastSeq uint64 // sequence number of the last command
	slots   []slotRecord[R]
}

type slotRecord[R any] struct {
	number  uint64
	outcome outcome[R]
}

// sessionTable holds the most recently used sessions, by which retried commands are recognised.
type sessionTable[R any] struct {
	byID      map[uint64]*session[R]
	forgotten uint64 // highest sequence number in a session that was removed
}

// last returns the sequence number and outcome of the last command in a session's slot, or zero if there was none. It
// is used to recognize retries. Each Replica has one session, with one slot per command in flight.
func (t *sessionTable[R]) last(id uint64, slot int) slotRecord[R] {
	if s := t.byID[id]; s != nil && slot < len(s.slots) {
		return s.slots[slot]
	}
	return slotRecord[R]{}
}

// add records a command's outcome in the submitting replica's session, so that a retry gets the same outcome.
func (t *sessionTable[R]) add(e *envelope, o outcome[R]) {
	s := t.byID[e.session]
	if s == nil {
		if len(t.byID) == maxSessions {
			byAge := func(a, b uint64) int { return cmp.Compare(t.byID[a].lastSeq, t.byID[b].lastSeq) }
			oldest := slices.MinFunc(slices.Sorted(maps.Keys(t.byID)), byAge)
			t.forgotten = max(t.forgotten, t.byID[oldest].lastSeq)
			delete(t.byID, oldest)
		}
		s = new(session[R])
		t.byID[e.session] = s
	}
	if missing := e.slot + 1 - len(s.slots); missing > 0 {
		s.slots = append(s.slots, make([]slotRecord[R], missing)...)
	}
	s.lastSeq, s.slots[e.slot] = o.seq, slotRecord[R]{e.number, o}
}

func (t *sessionTable[R]) clone() sessionTable[R] {
	c := sessionTable[R]{byID: make(map[uint64]*session[R], len(t.byID)), forgotten: t.forgotten}
	for id, s := range t.byID {
		c.byID[id] = &session[R]{s.lastSeq, slices.Clone(s.slots)}
	}
	return c
}

func (t *sessionTable[R]) hash() uint64 {
	sum := t.forgotten
	for id, s := range t.byID {
		h := exact.Mix(id, s.lastSeq)
		for i := range s.slots {
			h = exact.Mix(h, s.slots[i].number)
		}
		sum += h
	}
	return sum
}
