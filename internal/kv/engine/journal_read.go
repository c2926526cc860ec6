package engine

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Backup metadata is split across two Pebble keys, because the parts change at different rates. The journal's state
// changes with every journal entry, and the backup service's data only with a [journal.Command]. Neither key exists
// before the first such command.
var (
	stateKey         = mvcc.MetaKey("journal")
	serviceRecordKey = mvcc.MetaKey("journal-record")
)

// StoredJournalState is the backup journal's state as stored in Pebble. The journal lists the changes for backups to copy.
type StoredJournalState struct {
	On         bool
	Start, End JournalMark

	version       uint64
	serviceRecord []byte
}

// ReadJournal reads the state of the backup journal. It is zero if backups were never set.
func ReadJournal(db pebble.Reader) (j StoredJournalState, err error) {
	stored, ok, err := Get(db, stateKey)
	if err != nil || !ok {
		return j, err
	}
	d := newDecoder(stored)
	j = StoredJournalState{On: d.uint() != 0, version: d.uint(), Start: d.mark(), End: d.mark()}
	if d.failed || len(d.rest) > 0 {
		return j, errors.New("damaged store: can't decode the state of the journal")
	}
	if stored, _, err = Get(db, serviceRecordKey); len(stored) > 0 {
		j.serviceRecord = stored
	}
	return j, err
}

// State converts the stored state of the backup journal to a [journal.State].
func (j *StoredJournalState) State() journal.State {
	return journal.State{
		On:            j.On,
		Start:         j.Start.Position,
		End:           j.End.Position,
		StartRevision: j.Start.Revision,
		Bytes:         j.End.bytes - j.Start.bytes,
		OwnBytes:      j.End.ownBytes - j.Start.ownBytes,
		Version:       j.version,
		Record:        j.serviceRecord,
	}
}

// JournalEntries visits the backup journal entries with after < Seq <= through, until visit fails. visit also gets the store's
// revision before each entry, and must not keep the entry. The result is the journal's position after the last entry.
func JournalEntries(
	db pebble.Reader, after, through uint64, visit func(e *journal.Entry, before int64) error,
) (JournalMark, error) {
	if after >= through {
		return JournalMark{}, nil
	}
	w := walker{after: after, through: through, visit: visit}
	_, upper := mvcc.JournalBounds()
	err := mvcc.VisitEntries(db, mvcc.AppendJournalKey(nil, after+1), upper, func(it *pebble.Iterator) (bool, error) {
		record, err := it.ValueAndErr()
		if err == nil {
			err = w.read(record)
		}
		return err == nil && w.after < through && it.Next(), err
	})
	if w.after < through {
		err = cmp.Or(err, w.damaged())
	}
	return w.at, err
}

// walker visits a range of backup journal entries, which may span several Pebble records.
type walker struct {
	after, through uint64 // the entries that are left to visit
	visit          func(*journal.Entry, int64) error
	at             JournalMark // after the last entry that was decoded
	entry          journal.Entry
}

// read decodes one Pebble record, and visits those of its backup journal entries that are in the walker's range.
func (w *walker) read(record []byte) error {
	d := newDecoder(record)
	if w.at = d.mark(); d.failed || w.at.Seq > w.after {
		return w.damaged()
	}
	for len(d.rest) > 0 && w.after < w.through {
		before := w.at.Revision
		if d.entry(&w.entry, &w.at); d.failed {
			return w.damaged()
		}
		if w.at.Seq <= w.after {
			continue
		}
		w.after++
		if err := w.visit(&w.entry, before); err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) damaged() error {
	return fmt.Errorf("damaged store: entry %d of the journal is missing or invalid", w.after+1)
}

// ResetJournal deletes the backup journal and its state. A non-empty record becomes the backup service's new state
// (journal.State.Record). The caller must flush the database.
func ResetJournal(db *pebble.DB, record string) (err error) {
	if _, ok, err := Get(db, stateKey); err != nil || !ok && record == "" {
		return err
	}
	b := db.NewBatch()
	defer func() { err = cmp.Or(err, b.Close()) }()
	lower, upper := mvcc.JournalBounds()
	err = errors.Join(b.DeleteRange(lower, upper, nil), b.Delete(stateKey, nil), b.Delete(serviceRecordKey, nil))
	if err == nil && record != "" {
		err = (&JournalWriter{StoredJournalState: StoredJournalState{version: 1, serviceRecord: []byte(record)}}).Write(b)
	}
	if err != nil {
		return err
	}
	return db.Apply(b, pebble.NoSync)
}
