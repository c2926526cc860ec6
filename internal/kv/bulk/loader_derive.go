package bulk

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// scan is one pass over all key versions of a store that is being restored, in database order. It validates them, and
// derives the watch events, the keys-only index, and the records that attach keys to leases.
type scan struct {
	*Loader
	checkOnly bool        // derive nothing, because more versions will follow
	last      mvcc.Change // the previous version, without its value; it has no key at first
}

// addStored scans all key versions in the database, and calls s.end. It returns the size of the compacted versions.
func (s *scan) addStored() (obsolete int64, err error) {
	var reader mvcc.Reader
	lower, upper := mvcc.VersionBounds()
	err = mvcc.VisitEntries(s.database.DB, lower, upper, func(it *pebble.Iterator) (bool, error) {
		c, err := reader.Decode(it)
		if err = cmp.Or(err, s.ctx.Err()); err != nil {
			return false, err
		}
		if s.isObsolete(&c, &s.last) {
			obsolete += int64(len(it.Key()) + len(it.Value()))
		}
		err = s.add(&c)
		it.Next()
		return true, err
	})
	return obsolete, cmp.Or(err, s.end())
}

// isObsolete reports whether key version c has been compacted away. The previous argument is c's predecessor in
// database order.
func (l *Loader) isObsolete(c, previous *mvcc.Change) bool {
	return c.Main < l.compacted() && (c.Deleted() || previous.Main <= l.compacted() && bytes.Equal(c.Key, previous.Key))
}

// add validates the next key version of the scan, and derives its event, index entry and lease attachment.
func (s *scan) add(c *mvcc.Change) (err error) {
	if bytes.Equal(c.Key, s.last.Key) {
		err = s.addEvent(&s.last, c)
	} else if err = s.addEvent(&s.last, nil); err == nil && c.Lease != 0 && !s.checkOnly {
		s.key = mvcc.AppendAttachment(s.key[:0], c.Lease, c.Key)
		err = s.derived.Add(s.key, nil)
	}
	if err == nil && s.indexed && !s.checkOnly && !s.isObsolete(c, &s.last) {
		var length [binary.MaxVarintLen64]byte
		s.key = mvcc.ToIndexKey(mvcc.AppendSuffix(mvcc.AppendPrefix(s.key[:0], c.Key), c.Revision))
		s.value = mvcc.AppendValue(s.value[:0], c.Main, c.Meta, binary.AppendUvarint(length[:0], uint64(len(c.Value))))
		err = s.index.Set(s.key, s.value)
	}
	s.last = mvcc.Change{Key: append(s.last.Key[:0], c.Key...), Revision: c.Revision, Meta: c.Meta}
	return err
}

// end completes the scan by processing the event of the last key version.
func (s *scan) end() error {
	s.scanned = !s.checkOnly
	return s.addEvent(&s.last, nil)
}

// addEvent validates the key version c against the key's previous version, which may be nil. It then adds an event for
// c to s.derived, to rebuild the event log (the list of changed keys by revision). Versions before the compacted
// revision get no event.
func (s *scan) addEvent(c, older *mvcc.Change) error {
	if c.Key == nil {
		return nil
	}
	if !s.follows(c, older) {
		return etcdsnap.Damaged("the version of key %q at revision %d does not fit the history of that key", c.Key, c.Main)
	}
	if c.Main < s.compacted() || s.checkOnly {
		return nil
	}
	kind := mvcc.KindOf(c.Deleted(), c.Version == 1 && (older == nil || older.Deleted())) // see mvcc.Writer.MissedDelete
	s.key, s.value = mvcc.AppendEventKey(s.key[:0], c.Revision), append(append(s.value[:0], byte(kind)), c.Key...)
	return s.derived.Add(s.key, s.value)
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

// writeDerived writes the event log and the lease attachments, which a scan has derived from the key versions.
func (l *Loader) writeDerived() error {
	var log mvcc.EventWriter
	var last mvcc.Revision
	set := l.tables.Set
	err := l.derived.Drain(l.ctx, func(key, value []byte) error {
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
