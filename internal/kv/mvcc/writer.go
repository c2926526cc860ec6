package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Writer adds changes to Pebble batches. It reuses its buffers.
type Writer struct {
	// MissedDelete tells Write that the next batch recreates a key whose deletion was never stored, as can happen in
	// imported history. Write then logs the batch's puts as Updated, and resets the field. If they were logged as
	// Created, compaction would assume that the key has no older versions, and leave them on disk.
	MissedDelete bool

	Indexed bool // also write index entries

	log   EventWriter
	key   []byte
	order []int32 // indexes of the changes, sorted by key
}

// Write adds the changes and their event log records to a batch.
func (w *Writer) Write(b *pebble.Batch, changes []Change) error {
	err := w.events(b, changes)
	w.MissedDelete = false
	// Sort the changes by key. Pebble searches the memtable from the previous key, so sorted keys are inserted faster.
	w.order = w.order[:0]
	for i := range changes {
		w.order = append(w.order, int32(i))
	}
	slices.SortFunc(w.order, func(i, j int32) int { return bytes.Compare(changes[i].Key, changes[j].Key) })
	if w.Indexed {
		for _, i := range w.order {
			w.WriteIndexEntry(b, &changes[i])
		}
	}
	for _, i := range w.order {
		w.write(b, keySpace, &changes[i], changes[i].Value)
	}
	return err
}

// WriteIndexEntry adds the index entry of a key version to a batch.
func (w *Writer) WriteIndexEntry(b *pebble.Batch, c *Change) {
	var length [binary.MaxVarintLen64]byte
	w.write(b, indexSpace, c, binary.AppendUvarint(length[:0], uint64(c.ValueLen())))
}

// BatchBytes returns the approximate number of bytes that a change needs in a batch.
func BatchBytes(key, value []byte) int { return 2*len(key) + len(value) + SuffixLen + 20 }

// write adds c to b in the given keyspace. The record holds c's metadata followed by value, or nothing for a delete.
func (w *Writer) write(b *pebble.Batch, space byte, c *Change, value []byte) {
	w.key = AppendSuffix(AppendPrefix(w.key[:0], c.Key), c.Revision)
	w.key[0] = space
	head := AppendValue(make([]byte, 0, MaxMetaLen), c.Main, c.Meta, nil)
	if c.Deleted() {
		value = nil
	}
	op := b.SetDeferred(len(w.key), len(head)+len(value))
	copy(op.Key, w.key)
	copy(op.Value, head)
	copy(op.Value[len(head):], value)
	_ = op.Finish() // fails only for indexed batches
}

func (w *Writer) events(b *pebble.Batch, changes []Change) error {
	set := func(key, record []byte) error { return b.Set(key, record, nil) }
	for i := range changes {
		c := &changes[i]
		kind := KindOf(c.Deleted(), c.Version == 1 && !w.MissedDelete)
		if err := w.log.Add(c.Revision, kind, c.Key, set); err != nil {
			return err
		}
	}
	return w.log.Flush(set)
}

// EventWriter divides changes into records of the event log. Its methods pass each complete record
// to set, which must not keep its arguments.
type EventWriter struct {
	first, last Revision // of record
	key, record []byte
}

// Add adds the next change of a user key.
func (w *EventWriter) Add(r Revision, kind EventKind, user []byte, set func(key, record []byte) error) error {
	if len(w.record) >= eventRecordLen || !follows(r, w.last) {
		if err := w.Flush(set); err != nil {
			return err
		}
	}
	if len(w.record) == 0 {
		w.first, w.last = r, r
	}
	w.record, w.last = AppendEvent(w.record, w.last.Main, r.Main, kind, user), r
	return nil
}

// Flush ends the current record of the event log.
func (w *EventWriter) Flush(set func(key, record []byte) error) error {
	if len(w.record) == 0 {
		return nil
	}
	w.key = AppendEventKey(w.key[:0], w.first)
	err := set(w.key, w.record)
	if w.record = w.record[:0]; err != nil {
		return fmt.Errorf("write event log at revision %d: %w", w.first.Main, err)
	}
	return nil
}

// follows reports whether two changes can be neighbors in one event log record. A record
// does not store sub-revisions, so they must count up from 0 without gaps. Imported
// history can have gaps where it was compacted.
func follows(next, previous Revision) bool {
	if next.Main == previous.Main {
		return next.Sub == previous.Sub+1
	}
	return next.Sub == 0
}
