package typed

import (
	"encoding/binary"
	"io"
	"math"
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

// keyTable holds the idempotency keys, oldest first. Later commands change nothing in a shallow copy of the table,
// except for the index in positions.
type keyTable struct {
	records   fifo[keyRecord]
	positions *keyIndex // may be nil if there are no records
	sum       uint64    // of the hashes of records
	forgotten uint64    // sequence number of the last record that was removed

	outcomes    fifo[byte]   // the stored outcomes of the newest records, one after the other
	outcomeEnds fifo[uint64] // where each of them ends in outcomes; an element has the position of its record

	// elapsed measures the age of idempotency keys, in nanoseconds. It advances with the replicated time, but only by
	// limited steps, so that a wrong clock can't make the keys expire. It may wrap around.
	elapsed  uint64
	lastTime int64 // the replicated time at the last step

	windows keyWindows // not hashed, and without effect on how commands are applied
}

// find returns the record of an idempotency key and a copy of its stored outcome.
func (t *keyTable) find(key keyHash) (record keyRecord, stored []byte, ok bool) {
	if t.positions == nil {
		return record, nil, false
	}
	position, ok := t.positions.find(&t.records, key)
	if !ok {
		return record, nil, false
	}
	return t.records.at(position), t.appendOutcome(nil, position), true
}

// appendOutcome appends the stored outcome of the record at a position to b, unless that outcome was dropped.
func (t *keyTable) appendOutcome(b []byte, position uint64) []byte {
	start := t.outcomes.first
	if position < t.outcomeEnds.first {
		return b
	} else if position > t.outcomeEnds.first {
		start = t.outcomeEnds.at(position - 1)
	}
	return t.outcomes.appendTo(b, start, t.outcomeEnds.at(position))
}

// keyAges returns by how much keys may age in one step, and the age above which they expire, in nanoseconds.
//
// The step is limited so that a forward clock jump can't expire all keys. A jump still ages them by maxStep, so they
// are kept for an extra 2*maxStep to tolerate two jumps.
func keyAges(window time.Duration) (maxStep, maxAge uint64) {
	maxStep = uint64(window / 8)
	return maxStep, uint64(window) + 2*maxStep
}

// expire removes the idempotency keys that are older than window, as of the given replicated time.
func (t *keyTable) expire(now int64, window time.Duration) {
	maxStep, maxAge := keyAges(window)
	t.elapsed += min(uint64(now-t.lastTime), maxStep)
	t.lastTime = now
	for t.records.len() > 0 && t.elapsed-t.records.at(t.records.first).added > maxAge {
		t.removeOldest()
	}
}

// add inserts a new idempotency key. It then evicts the oldest keys above maxKeys, which happens only for commands
// that muster 0.6.0 or earlier has written; see envelope.setKeyWindow.
func (t *keyTable) add(record keyRecord, stored []byte, maxKeys, maxBytes int) {
	t.push(record, stored, maxBytes)
	if t.positions == nil {
		t.positions = newKeyIndex(0)
	}
	t.positions.add(&t.records, t.records.end-1)
	for t.records.len() > maxKeys {
		t.removeOldest()
	}
}

// push appends a record without indexing it, and drops the oldest outcomes to stay within maxBytes.
func (t *keyTable) push(record keyRecord, stored []byte, maxBytes int) {
	t.records.push(record)
	t.sum += record.hash()
	if len(stored) <= maxBytes {
		t.outcomes.push(stored...)
	}
	t.outcomeEnds.push(t.outcomes.end)
	for t.outcomes.len() > maxBytes {
		t.dropOutcome()
	}
}

func (t *keyTable) removeOldest() {
	if t.outcomeEnds.first == t.records.first {
		t.dropOutcome()
	}
	oldest := t.records.at(t.records.first)
	t.sum, t.forgotten = t.sum-oldest.hash(), oldest.seq
	if t.records.removeBefore(t.records.first + 1); t.records.len() == 0 {
		t.positions = nil
	}
}

// dropOutcome drops the oldest stored outcome, but keeps its idempotency key.
func (t *keyTable) dropOutcome() {
	t.outcomes.removeBefore(t.outcomeEnds.at(t.outcomeEnds.first))
	t.outcomeEnds.removeBefore(t.outcomeEnds.first + 1)
}

func (t *keyTable) hash() uint64 {
	return exact.Mix(exact.Mix(t.sum, t.forgotten), exact.Mix(t.elapsed, uint64(t.lastTime)))
}

// write writes the table for a snapshot, and returns its size in bytes.
func (t *keyTable) write(w io.Writer) (size int, err error) {
	b := appendUvarints(nil, t.forgotten, t.elapsed, uint64(t.lastTime), uint64(t.records.len()))
	var stored []byte
	for position := t.records.first; position < t.records.end; position++ {
		if len(b) >= 64<<10 {
			if _, err := w.Write(b); err != nil {
				return 0, err
			}
			size, b = size+len(b), b[:0]
		}
		k := t.records.at(position)
		stored = t.appendOutcome(stored[:0], position)
		b = binary.BigEndian.AppendUint64(append(b, k.key[:]...), k.digest)
		b = appendBytes(appendUvarints(b, k.seq, k.added), stored)
	}
	_, err = w.Write(b)
	return size + len(b), err
}

// load reads the output of write into an empty table.
func (t *keyTable) load(r *exact.Input, maxBytes int) (valid bool) {
	t.forgotten, t.elapsed, t.lastTime = r.Uvarint(), r.Uvarint(), int64(r.Uvarint())
	for range r.UpTo(math.MaxInt32) {
		var k keyRecord
		copy(k.key[:], r.Take(len(k.key)))
		k.digest, k.seq, k.added = r.Fixed(), r.Uvarint(), r.Uvarint()
		if t.push(k, r.Bytes(), maxBytes); r.Err() != nil {
			return false
		}
	}
	t.positions = newKeyIndex(t.records.len())
	for position := range t.records.end {
		if _, twice := t.positions.find(&t.records, t.records.at(position).key); twice {
			return false
		}
		t.positions.add(&t.records, position)
	}
	return true
}
