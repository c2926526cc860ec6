package typed

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
)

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

// appendTo appends the table to the head of a snapshot. It passes each stored outcome through convert.
func (t *keyTable) appendTo(b []byte, convert func([]byte) []byte) []byte {
	b = slices.Grow(b, t.bytes+40*len(t.records))
	b = appendUvarints(b, t.forgotten, t.elapsed, uint64(t.lastTime), uint64(len(t.records)))
	for i, k := range t.records {
		b = binary.BigEndian.AppendUint64(append(b, k.key[:]...), k.digest)
		b = appendBytes(appendUvarints(b, k.seq, k.added), convert(t.outcome(i)))
	}
	return b
}

func (t *keyTable) load(r *exact.Input, maxBytes int) (valid bool) {
	t.forgotten, t.elapsed, t.lastTime = r.Uvarint(), r.Uvarint(), int64(r.Uvarint())
	for range r.Length() {
		var k keyRecord
		copy(k.key[:], r.Take(len(k.key)))
		k.digest, k.seq, k.added = r.Fixed(), r.Uvarint(), r.Uvarint()
		if _, twice := t.positions[k.key]; twice || r.Err() != nil {
			return false
		}
		t.add(k, bytes.Clone(r.Bytes()), math.MaxInt, maxBytes)
	}
	return true
}
