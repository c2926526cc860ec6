package kv

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
)

// unversioned holds changes of records that have no revisions: alarms, leases, the
// keys attached to leases, users and roles. Only the newest value of such a record
// is stored. The changes of one Apply call are collected here and written by its
// last batch.
type unversioned struct {
	values        map[string][]byte // by Pebble key; nil: deleted
	deletedRanges keyrange.Spans    // ranges of records deleted from the database; values are newer, or deleted too
	undo          []func()          // undo functions of the current command, oldest first
	stored        *pebble.Iterator  // see scanStored; may be nil
}

// setUnversioned writes a record that has no revisions, such as a lease or an alarm.
// Later commands see the write. value must not be modified afterwards.
func (a *applier) setUnversioned(key, value []byte) {
	if value == nil {
		value = []byte{}
	}
	a.unversioned.set(string(key), value)
}

// deleteUnversioned deletes a record that has no revisions, such as a lease. The record
// need not exist.
func (a *applier) deleteUnversioned(key []byte) { a.unversioned.set(string(key), nil) }

func (u *unversioned) set(key string, value []byte) {
	if u.values == nil {
		u.values = map[string][]byte{}
	}
	old, existed := u.values[key]
	u.onRollback(func() {
		if existed {
			u.values[key] = old
		} else {
			delete(u.values, key)
		}
	})
	u.values[key] = value
}

// onRollback registers a function to call if the current command is refused. It
// must undo changes that the command has made in memory. The functions are called
// in reverse order.
func (u *unversioned) onRollback(undo func()) { u.undo = append(u.undo, undo) }

// rollback undoes the changes of the current command.
func (u *unversioned) rollback() {
	for _, undo := range slices.Backward(u.undo) {
		undo()
	}
	u.accept()
}

// accept makes the changes of the current command final.
func (u *unversioned) accept() {
	clear(u.undo)
	u.undo = u.undo[:0]
}

// reset discards the buffered changes and closes the iterator, at the end of an Apply call.
func (u *unversioned) reset() {
	if u.stored != nil {
		_ = u.stored.Close() // scanStored has returned any error
		u.stored = nil
	}
	if len(u.values) > engine.MaxKeptChanges {
		*u = unversioned{}
		return
	}
	clear(u.values)
	u.deletedRanges = nil
	u.accept()
}

// scanUnversioned calls visit for each record in [lower, upper), in order, and stops at the first error. The scan
// includes the current Apply call's writes: the slice changed must list every key in the range that the call may have
// written, sorted and without duplicates. visit must not retain its arguments. It may delete the visited record, but
// must not write other records.
func (a *applier) scanUnversioned(changed []string, lower, upper []byte, visit func(key, value []byte) error) error {
	visitChanged := func(k string) error {
		if v := a.unversioned.values[k]; v != nil {
			return visit([]byte(k), v)
		}
		return nil
	}
	err := a.unversioned.scanStored(a.DB, lower, upper, func(key, value []byte) error {
		for len(changed) > 0 && changed[0] < string(key) {
			if err := visitChanged(changed[0]); err != nil {
				return err
			}
			changed = changed[1:]
		}
		if len(changed) > 0 && changed[0] == string(key) {
			changed = changed[1:]
			if _, written := a.unversioned.values[string(key)]; written {
				return visitChanged(string(key))
			}
		}
		if a.unversioned.isDeleted(key) {
			return nil
		}
		return visit(key, value)
	})
	for _, k := range changed {
		if err == nil {
			err = visitChanged(k)
		}
	}
	return err
}

// scanStored visits the records of [lower, upper) that earlier Apply calls have written. All scans of an Apply call
// share one iterator, because opening it costs as much as a short scan. So visit must not begin another scan.
func (u *unversioned) scanStored(db *pebble.DB, lower, upper []byte, visit func(key, value []byte) error) (err error) {
	if u.stored != nil {
		u.stored.SetBounds(lower, upper)
	} else if u.stored, err = db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper}); err != nil {
		return err
	}
	it := u.stored
	for it.First(); it.Valid(); it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return fmt.Errorf("read record %q: %w", it.Key(), err)
		}
		if err := visit(it.Key(), value); err != nil {
			return err
		}
	}
	return it.Error()
}

// encode adds the changed records to the batch, in the order of their keys.
func (u *unversioned) encode(b *pebble.Batch) error {
	for _, r := range u.deletedRanges { // before the records that were written afterwards
		if err := b.DeleteRange(r.From, r.To, nil); err != nil {
			return fmt.Errorf("delete records from %q: %w", r.From, err)
		}
	}
	if len(u.values) == 0 {
		return nil // sorting would allocate memory
	}
	for _, k := range slices.Sorted(maps.Keys(u.values)) {
		var err error
		if v := u.values[k]; v != nil {
			err = b.Set([]byte(k), v, nil)
		} else {
			err = b.Delete([]byte(k), nil)
		}
		if err != nil {
			return fmt.Errorf("write record %q: %w", k, err)
		}
	}
	return nil
}

// deleteUnversionedRanges deletes ranges of unversioned records, using memory proportional to the number of ranges. It
// also drops pending writes, so changed must list every key in those ranges that the current Apply call may have
// written.
func (a *applier) deleteUnversionedRanges(ranges []keyrange.Span, changed []string) {
	u := &a.unversioned
	old := u.deletedRanges
	u.onRollback(func() { u.deletedRanges = old })
	u.deletedRanges = old.With(ranges...)
	deleted := keyrange.Spans{}.With(ranges...)
	for _, k := range changed {
		if u.values[k] != nil && deleted.Contains(keyrange.Of([]byte(k), nil)) {
			u.set(k, nil)
		}
	}
}

// isDeleted reports whether key is in a range that was deleted from the database.
func (u *unversioned) isDeleted(key []byte) bool {
	return u.deletedRanges.Contains(keyrange.Of(key, nil))
}
