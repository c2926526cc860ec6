package load

import (
	"bytes"
	"cmp"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/etcd/etcdsnap"
	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// scanVersions checks all versions in the database. It adds their events, and the records that attach
// keys to leases, to the sorter.
func (l *Loader) scanVersions() error {
	var reader mvcc.Reader
	var last mvcc.Change // the previous version of the scan, without its value; it has no key at first
	lower, upper := mvcc.VersionBounds()
	err := mvcc.VisitEntries(l.database.DB, lower, upper, func(it *pebble.Iterator) (bool, error) {
		c, err := reader.Decode(it)
		if err = cmp.Or(err, l.ctx.Err()); err != nil {
			return false, err
		}
		if len(c.Value) >= engine.LargeValue {
			l.database.NoteChanges([]mvcc.Change{c})
		}
		if bytes.Equal(c.Key, last.Key) {
			err = l.addEvent(&last, &c)
		} else if err = l.addEvent(&last, nil); err == nil && c.Lease != 0 {
			l.key = mvcc.AppendAttachment(l.key[:0], c.Lease, c.Key)
			err = l.sorter.Add(l.key, nil)
		}
		last = mvcc.Change{Key: append(last.Key[:0], c.Key...), Revision: c.Revision, Meta: c.Meta}
		it.Next()
		return true, err
	})
	if err != nil {
		return err
	}
	return l.addEvent(&last, nil)
}

// addEvent checks a version, and adds its event to the sorter. older is the previous version of the
// same key, or nil. The value of the sorted record is the kind of the event, followed by the user key.
//
// The event log starts at the compacted revision of the full backup, even if later entries have compacted
// further. The store purges the history between the two revisions when it is opened.
func (l *Loader) addEvent(c, older *mvcc.Change) error {
	if c.Key == nil {
		return nil
	}
	if !l.follows(c, older) {
		return etcdsnap.Damaged("the version of key %q at revision %d does not fit the history of that key", c.Key, c.Main)
	}
	if c.Main < l.begin.Compacted {
		return nil
	}
	kind := mvcc.Updated
	switch {
	case c.Deleted():
		kind = mvcc.Deleted
	case c.Version == 1 && (older == nil || older.Deleted()): // see mvcc.Writer.MissedDelete
		kind = mvcc.Created
	}
	l.key, l.value = mvcc.AppendEventKey(l.key[:0], c.Revision), append(append(l.value[:0], byte(kind)), c.Key...)
	return l.sorter.Add(l.key, l.value)
}

// follows reports whether c can be the next version after older, which may be nil.
func (l *Loader) follows(c, older *mvcc.Change) bool {
	switch {
	case c.Main < l.begin.Compacted: // c gets no event, so no purge would ever remove a tombstone or an older version
		return older == nil && !c.Deleted()
	case c.Main <= l.begin.Current: // history that was imported from etcd may have gaps
		return true
	case older == nil || older.Deleted():
		return c.Version == 1 && c.Create == c.Main
	}
	return c.Deleted() || c.Version == older.Version+1 && c.Create == older.Create
}

// writeDerived writes what scanVersions has added to the sorter.
func (l *Loader) writeDerived() error {
	var log mvcc.EventWriter
	var last mvcc.Revision
	set := l.tables.Set
	err := l.sorter.Drain(l.ctx, func(key, value []byte) error {
		r, isEvent := mvcc.SplitEventKey(key)
		if !isEvent {
			return set(key, value) // attachments sort before all events
		}
		if r == last {
			return etcdsnap.Damaged("two keys have change %d of revision %d", r.Sub, r.Main)
		}
		last = r
		return log.Add(r, mvcc.EventKind(value[0]), value[1:], set)
	})
	if err != nil {
		return err
	}
	return log.Flush(set)
}
