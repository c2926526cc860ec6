package typed

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
)

// This file has the two tables that recognize a repeated command. Which commands a table holds
// depends only on the log. The stored outcomes may differ between members, because versions of a program
// may encode the same result differently. So outcomes are not hashed, and their size never decides which
// commands are dropped.

const (
	// maxSlots limits the concurrent calls of Submit on one replica. Further calls wait.
	maxSlots = 1 << 16
	// maxSessions is the number of submitting replicas whose last commands are remembered, to detect retries.
	maxSessions = 64
)

// A session detects retries of the commands that one Replica submits without an idempotency key. It has one slot for
// each concurrent call of Submit, and the commands of a slot have increasing numbers. A call keeps its slot until it
// returns, so only the last command of each slot can be retried and must be remembered.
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
// is used to recognize retries. Each Replica has one session, with one slot per concurrent Submit call.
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

// keyHash is the beginning of the SHA-256 of an idempotency key.
type keyHash [16]byte

type keyRecord struct {
	key    keyHash
	digest uint64 // hash of the command
	seq    uint64
	added  uint64 // keyTable.elapsed when the key was added
}

func (k keyRecord) hash() uint64 {
	return exact.Mix(exact.Mix(binary.BigEndian.Uint64(k.key[:]), k.digest), exact.Mix(k.seq, k.added))
}

// keyTable holds the idempotency keys, oldest first. Slice elements are never modified, so later commands change
// nothing in a shallow copy of the table except the shared positions map.
type keyTable struct {
	records   []keyRecord
	outcomes  [][]byte // of the last len(outcomes) records
	bytes     int      // total size of outcomes
	dropped   int      // size of the outcomes that were dropped since outcomes was copied
	sum       uint64   // of the hashes of records
	forgotten uint64   // sequence number of the last record that was removed

	// elapsed measures the age of idempotency keys, in nanoseconds. It advances with the replicated time, but only by
	// limited steps, so that a wrong clock can't make the keys expire. It may wrap around.
	elapsed  uint64
	lastTime int64 // the replicated time at the last step

	positions map[keyHash]uint64 // index in records, plus removed
	removed   uint64
}

// find returns the record of an idempotency key and its stored outcome.
func (t *keyTable) find(key keyHash) (record keyRecord, stored []byte, ok bool) {
	position, ok := t.positions[key]
	if !ok {
		return record, nil, false
	}
	i := int(position - t.removed)
	return t.records[i], t.outcome(i), true
}

// outcome returns the stored result of the command with the i-th idempotency key, or nil if that result was dropped.
func (t *keyTable) outcome(i int) []byte {
	if j := i - (len(t.records) - len(t.outcomes)); j >= 0 {
		return t.outcomes[j]
	}
	return nil
}

// expire removes the idempotency keys that are older than window, as of the given replicated time.
func (t *keyTable) expire(now int64, window time.Duration) {
	// Limit how much the idempotency keys age per call, so that a forward clock jump can't expire them all. A jump
	// still ages them by maxStep, so keep them an extra 2*maxStep to tolerate two jumps.
	maxStep := uint64(window / 8)
	t.elapsed += min(uint64(now-t.lastTime), maxStep)
	t.lastTime = now
	for len(t.records) > 0 && t.elapsed-t.records[0].added > uint64(window)+2*maxStep {
		t.removeOldest()
	}
}

// add inserts a new idempotency key, and then evicts old keys and outcomes to stay within maxKeys and maxBytes.
func (t *keyTable) add(record keyRecord, stored []byte, maxKeys, maxBytes int) {
	if len(stored) > maxBytes {
		stored = nil
	}
	t.positions[record.key] = t.removed + uint64(len(t.records))
	t.records, t.sum = append(t.records, record), t.sum+record.hash()
	t.outcomes, t.bytes = append(t.outcomes, stored), t.bytes+len(stored)
	for len(t.records) > maxKeys {
		t.removeOldest()
	}
	for t.bytes > maxBytes {
		t.dropOutcome()
	}
}

func (t *keyTable) removeOldest() {
	if len(t.outcomes) == len(t.records) {
		t.dropOutcome()
	}
	oldest := t.records[0]
	delete(t.positions, oldest.key)
	t.records, t.sum, t.forgotten = t.records[1:], t.sum-oldest.hash(), oldest.seq
	t.removed++
}

// dropOutcome drops the oldest stored command result, but keeps its idempotency key.
func (t *keyTable) dropOutcome() {
	size := len(t.outcomes[0])
	t.outcomes, t.bytes, t.dropped = t.outcomes[1:], t.bytes-size, t.dropped+size
	// Copy the slice from time to time, so that dropped results can be garbage collected. Its old elements can't be
	// cleared in place, because a snapshot may be reading them.
	if t.dropped > t.bytes/2+1<<20 {
		t.outcomes, t.dropped = slices.Clone(t.outcomes), 0
	}
}

func (t *keyTable) hash() uint64 {
	return exact.Mix(exact.Mix(t.sum, t.forgotten), exact.Mix(t.elapsed, uint64(t.lastTime)))
}
