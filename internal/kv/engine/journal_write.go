package engine

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// JournalWriter changes the backup journal during an Apply call. It keeps the changes in memory until
// [JournalWriter.Write] adds them to the last batch of the call.
type JournalWriter struct {
	StoredJournalState // including the changes that are not written yet

	db         pebble.Reader
	stored     StoredJournalState // as in db
	record     []byte             // the entries after recordFrom
	recordFrom uint64
	key, state []byte // reused buffers
}

// maxKeptRecord bounds the buffer for journal records that is reused by the next Apply call, in bytes.
const maxKeptRecord = 1 << 20

// NewJournalWriter returns a writer for the backup journal in db.
func NewJournalWriter(db pebble.Reader) (JournalWriter, error) {
	j, err := ReadJournal(db)
	return JournalWriter{StoredJournalState: j, db: db, stored: j}, err
}

// Add appends an entry to the backup journal, with the next sequence number; e.Position is ignored. The journal must
// be enabled.
func (w *JournalWriter) Add(e *journal.Entry) (err error) {
	if len(w.record) == 0 {
		w.record, w.recordFrom = appendMark(append(w.record, format), w.End), w.End.Seq
	}
	before := len(w.record)
	if w.record, err = appendEntry(w.record, e, w.End.Revision); err != nil {
		return err
	}
	w.End.advance(e, len(w.record)-before)
	return nil
}

// Apply executes a command that changes the backup journal at the given revision of the store. It keeps a reference to
// c.Record. If it returns [journal.ErrStale], nothing has changed.
func (w *JournalWriter) Apply(c *journal.Command, revision int64) error {
	if c.Version != w.version {
		return journal.ErrStale
	}
	w.version, w.serviceRecord = w.version+1, nil
	if len(c.Record) > 0 {
		w.serviceRecord = c.Record
	}
	if c.On != w.On {
		w.On = c.On
		w.Restart(c.Seed, revision)
		return nil
	}
	return w.trim(c.Trim)
}

// Restart empties the backup journal, and skips ahead in the numbering of its entries. A restore sees the gap in the
// numbers, and so can tell that later entries don't continue the earlier ones.
func (w *JournalWriter) Restart(seed, revision int64) {
	w.End = JournalMark{Position: w.End.Next(seed, revision), Revision: revision}
	w.Start, w.record = w.End, w.record[:0]
}

// trim removes the journal entries up to seq, reading at most one Pebble record. A record holds several entries, and
// stays on disk until all of them have been trimmed.
func (w *JournalWriter) trim(seq uint64) (err error) {
	ignore := func(*journal.Entry, int64) error { return nil }
	switch {
	case seq <= w.Start.Seq:
	case seq >= w.End.Seq:
		w.Start, w.record = w.End, w.record[:0]
	case len(w.record) > 0 && seq > w.recordFrom:
		unwritten := walker{after: seq - 1, through: seq, visit: ignore}
		err = unwritten.read(w.record)
		w.Start = unwritten.at
	default:
		w.Start, err = JournalEntries(w.db, seq-1, seq, ignore)
	}
	return err
}

// Write adds the backup journal's changes since the last call to b, which the caller must apply.
func (w *JournalWriter) Write(b *pebble.Batch) error {
	old := w.stored
	if w.version == old.version && w.End == old.End {
		return nil
	}
	w.stored = w.StoredJournalState
	w.state = binary.AppendUvarint(append(w.state[:0], format), protowire.EncodeBool(w.On))
	w.state = appendMark(appendMark(binary.AppendUvarint(w.state, w.version), w.Start), w.End)
	err := b.Set(stateKey, w.state, nil)
	if w.version != old.version {
		err = errors.Join(err, b.Set(serviceRecordKey, w.serviceRecord, nil))
	}
	if last := min(w.Start.Seq, old.End.Seq); last > old.Start.Seq {
		err = errors.Join(err, b.DeleteRange(mvcc.AppendJournalKey(nil, old.Start.Seq+1), mvcc.AppendJournalKey(nil, last+1), nil))
	}
	if len(w.record) > 0 {
		w.key = mvcc.AppendJournalKey(w.key[:0], w.End.Seq)
		err = errors.Join(err, b.Set(w.key, w.record, nil))
	}
	if w.record = w.record[:0]; cap(w.record) > maxKeptRecord {
		w.record = nil
	}
	return err
}
