package engine

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// JournalChanges reads the changes of keys in the order of their revisions, in bounded memory.
//
// Revisions that are not cached are read from disk. There, the event log lists the changed keys by revision, but the
// values are stored by key. So JournalChanges takes a batch of events (a window) from the event log, and reads their values in
// key order. Each Pebble block is then loaded once per batch.
type JournalChanges struct {
	Limits WindowLimits

	db      pebble.Reader
	cached  mvcc.CachedChanges
	current int64 // the last revision that may be read

	log    *pebble.Iterator // at the next record of the event log; opened on first use
	first  int64            // first to last are the revisions that are being read from disk
	last   int64
	window []windowChange
	next   int     // index in window
	order  []int32 // the puts of the window, sorted by key
	keys   []byte  // memory of the keys in window
	values []byte  // memory of the stored values in window
	events []mvcc.Event
	seek   []byte
	single []byte
}

// WindowLimits bound the memory of a [JournalChanges] reader. Tests lower them.
type WindowLimits struct {
	Changes    int
	KeyBytes   int
	ValueBytes int // further values are read one by one
}

// windowChange is one key change in the batch that [JournalChanges] has read from the event log. It includes the stored
// value of the key, if that was read too.
type windowChange struct {
	mvcc.Event
	stored []byte
}

// NewJournalChanges returns a reader of revisions up to current. The caller must close it.
func NewJournalChanges(db pebble.Reader, cached mvcc.CachedChanges, current int64) *JournalChanges {
	limits := WindowLimits{Changes: 32 << 10, KeyBytes: 4 << 20, ValueBytes: 12 << 20}
	return &JournalChanges{Limits: limits, db: db, cached: cached, current: current}
}

// Close releases the reader's Pebble iterator.
func (r *JournalChanges) Close() error {
	log := r.log
	if r.log = nil; log == nil {
		return nil
	}
	return log.Close()
}

// Visit calls visit for each key change of a revision, until visit fails. Successive calls must be for consecutive
// revisions, whose history must still be on disk. visit must not keep its argument.
func (r *JournalChanges) Visit(revision int64, visit func(mvcc.Change) error) error {
	cached, ok := r.cached.SkipTo(revision)
	if cached == revision {
		return r.cached.Visit(revision, visit)
	}
	if revision > r.last {
		if r.first, r.last = revision, r.current; ok {
			r.last = min(r.last, cached-1)
		}
		if err := r.Close(); err != nil {
			return err
		}
	}
	return r.visitStored(revision, visit)
}

// visitStored visits the changes of the given revision, which must be the next unread one on disk.
func (r *JournalChanges) visitStored(revision int64, visit func(mvcc.Change) error) error {
	for at := (mvcc.Revision{Main: revision}); ; at.Sub++ {
		if r.next == len(r.window) {
			if err := errors.Join(r.readEvents(), r.readValues()); err != nil {
				return err
			}
		}
		if r.next == len(r.window) || r.window[r.next].Revision != at {
			if at.Sub == 0 || r.next < len(r.window) && r.window[r.next].Main <= revision {
				return fmt.Errorf("damaged store: the event log lacks change %d of revision %d", at.Sub, revision)
			}
			return nil
		}
		c, err := r.decode(&r.window[r.next])
		if err == nil {
			err = visit(c)
		}
		if err != nil {
			return err
		}
		r.next++
	}
}

// readEvents reads the next batch of key changes, without their values, from the event log into memory. The batch is
// empty after the last revision.
func (r *JournalChanges) readEvents() (err error) {
	r.window, r.keys, r.next = r.window[:0], r.keys[:0], 0
	if r.log == nil {
		lower, _ := mvcc.EventBounds(mvcc.Revision{})
		upper := mvcc.AppendEventKey(nil, mvcc.Revision{Main: r.last + 1})
		if r.log, err = r.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper}); err != nil {
			return err
		}
		// Seek to the event log record that contains revision r.first, which may begin at an earlier revision.
		if !r.log.SeekLT(mvcc.AppendEventKey(nil, mvcc.Revision{Main: r.first, Sub: 1})) && r.log.Error() == nil {
			r.log.First()
		}
	}
	for ; r.log.Valid() && len(r.window) < r.Limits.Changes && len(r.keys) < r.Limits.KeyBytes; r.log.Next() {
		record, err := r.log.ValueAndErr()
		if err != nil {
			return err
		}
		if r.events, err = mvcc.AppendEvents(r.events[:0], r.log.Key(), record); err != nil {
			return err
		}
		for _, e := range r.events {
			if r.first <= e.Main && e.Main <= r.last {
				r.keys = append(r.keys, e.Key...)
				e.Key = r.keys[len(r.keys)-len(e.Key):]
				r.window = append(r.window, windowChange{Event: e})
			}
		}
	}
	return r.log.Error()
}

// readValues reads the values of the puts in the current batch of events, as far as they fit into memory.
func (r *JournalChanges) readValues() (err error) {
	r.order, r.values = r.order[:0], r.values[:0]
	for i := range r.window {
		if !r.window[i].Deleted {
			r.order = append(r.order, int32(i))
		}
	}
	slices.SortFunc(r.order, func(i, j int32) int {
		return cmp.Or(bytes.Compare(r.window[i].Key, r.window[j].Key), int(j-i)) // the newest version comes first
	})
	for _, i := range r.order {
		if len(r.values) >= r.Limits.ValueBytes {
			break
		}
		start := len(r.values)
		if r.values, err = r.appendStored(r.values, &r.window[i].Event); err != nil {
			return err
		}
		r.window[i].stored = r.values[start:]
	}
	return nil
}

// appendStored appends the stored value of the key version that a put has written.
func (r *JournalChanges) appendStored(dst []byte, e *mvcc.Event) ([]byte, error) {
	r.seek = mvcc.AppendSuffix(mvcc.AppendPrefix(r.seek[:0], e.Key), e.Revision)
	stored, closer, err := r.db.Get(r.seek)
	if errors.Is(err, pebble.ErrNotFound) {
		return dst, fmt.Errorf("damaged store: the event log lists a put of key %q at revision %d, but the version is missing", e.Key, e.Main)
	}
	if err != nil {
		return dst, err
	}
	dst = append(dst, stored...)
	return dst, closer.Close()
}

// decode returns a key change from the current batch of events. It is valid until the next call.
func (r *JournalChanges) decode(w *windowChange) (c mvcc.Change, err error) {
	c = mvcc.Change{Key: w.Key, Revision: w.Revision}
	if w.Deleted {
		return c, nil
	}
	stored := w.stored
	if stored == nil {
		if r.single, err = r.appendStored(r.single[:0], &w.Event); err != nil {
			return c, err
		}
		stored = r.single
	}
	var ok bool
	if c.Meta, c.Value, ok = mvcc.SplitValue(stored, c.Main); !ok || c.Deleted() {
		return c, fmt.Errorf("damaged store: invalid value of key %q at revision %d", c.Key, c.Main)
	}
	return c, nil
}
