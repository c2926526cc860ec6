package load

import (
	"bytes"
	"cmp"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// scanVersions checks all key versions in the database. It passes their events, and the records that attach keys to
// leases, to add. It returns the size of the versions that are compacted.
func (l *Loader) scanVersions(add func(key, value []byte) error) (obsolete int64, err error) {
	var reader mvcc.Reader
	var last mvcc.Change // the previous version of the scan, without its value; it has no key at first
	lower, upper := mvcc.VersionBounds()
	err = mvcc.VisitEntries(l.database.DB, lower, upper, func(it *pebble.Iterator) (bool, error) {
		c, err := reader.Decode(it)
		if err = cmp.Or(err, l.ctx.Err()); err != nil {
			return false, err
		}
		if len(c.Value) >= engine.LargeValue {
			l.database.NoteChanges([]mvcc.Change{c})
		}
		sameKey := bytes.Equal(c.Key, last.Key)
		if c.Main < l.compacted() && (c.Deleted() || sameKey && last.Main <= l.compacted()) {
			obsolete += int64(len(it.Key()) + len(it.Value()))
		}
		if sameKey {
			err = l.addEvent(&last, &c, add)
		} else if err = l.addEvent(&last, nil, add); err == nil && c.Lease != 0 {
			l.key = mvcc.AppendAttachment(l.key[:0], c.Lease, c.Key)
			err = add(l.key, nil)
		}
		last = mvcc.Change{Key: append(last.Key[:0], c.Key...), Revision: c.Revision, Meta: c.Meta}
		it.Next()
		return true, err
	})
	if err != nil {
		return 0, err
	}
	return obsolete, l.addEvent(&last, nil, add)
}

// addEvent checks a key version, and calls add with a key-value pair from which the event log, the list of changed
// keys by revision, is rebuilt. older is the previous version of the same key, or nil. The value of that pair is the
// kind of the event, followed by the user key. The event log starts at the compacted revision.
func (l *Loader) addEvent(c, older *mvcc.Change, add func(key, value []byte) error) error {
	if c.Key == nil {
		return nil
	}
	if !l.follows(c, older) {
		return etcdsnap.Damaged("the version of key %q at revision %d does not fit the history of that key", c.Key, c.Main)
	}
	if c.Main < l.compacted() {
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
	return add(l.key, l.value)
}

// follows reports whether c can be the next key version after older, which may be nil.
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

// writeDerived writes the event log and the lease attachments, which scanVersions has derived from the key versions.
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
