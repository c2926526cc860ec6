package kv

import (
	"bytes"
	"cmp"
	"context"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// scanVersions visits the key versions up to revision rev, until visit fails. It skips compacted versions that are
// still on disk, so the result is the same on all members. isReadable is false for the deletes and overwritten puts at
// the compacted revision, which only watches can read.
//
// db must be a Pebble snapshot, or the caller must hold an engine.Handle, so that no version is deleted during the scan.
func scanVersions(ctx context.Context, db pebble.Reader, rev, compacted int64, visit func(c mvcc.Change, isReadable bool) error) error {
	lower, upper := mvcc.VersionBounds()
	return scanVersionsBetween(ctx, db, lower, upper, rev, compacted, visit)
}

// scanVersionsBetween is like scanVersions, for the key versions or index entries between two Pebble keys.
func scanVersionsBetween(
	ctx context.Context, db pebble.Reader, lower, upper []byte, rev, compacted int64, visit func(mvcc.Change, bool) error,
) error {
	var r mvcc.Reader // used to decode versions
	var values mvcc.ScanValues
	return walkVersions(ctx, db, lower, upper, rev, compacted, values.Close, func(it *pebble.Iterator, isReadable bool) (int, error) {
		c, err := r.DecodeWith(it, values.Value)
		if err != nil {
			return 0, err
		}
		return len(c.Value), visit(c, isReadable)
	})
}

// walkVersions is like scanVersionsBetween, but fetches no values. It passes visit an iterator at each version, and
// visit returns how many bytes of the value it has read or kept. beforeClose is called before each iterator is closed.
func walkVersions(
	ctx context.Context, db pebble.Reader, lower, upper []byte, rev, compacted int64,
	beforeClose func() error, visit func(it *pebble.Iterator, isReadable bool) (int, error),
) error {
	var r mvcc.Reader // used to decode keys
	var seen []byte   // the last key that has a version at the compacted revision
	walk := func(it *pebble.Iterator) error {
		it.First()
		for read := 0; it.Valid() && read < iteratorBytes; {
			key, at, err := r.DecodeKey(it)
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			read += mvcc.BatchBytes(key, nil)
			value := it.LazyValue() // that of a deletion is empty
			isReadable := at.Main > compacted || value.Len() > 0 && !bytes.Equal(key, seen)
			if at.Main == compacted {
				seen = append(seen[:0], key...)
			}
			if (isReadable || at.Main == compacted) && at.Main <= rev {
				n, err := visit(it, isReadable)
				if err != nil {
					return err
				}
				read += n
			}
			if at.Main < compacted { // older versions of this key can't be read any more
				it.NextPrefix()
			} else {
				it.Next()
			}
		}
		return it.Error()
	}
	for {
		it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return err
		}
		err = walk(it)
		more := it.Valid()
		if more {
			lower = bytes.Clone(it.Key())
		}
		if err = cmp.Or(err, beforeClose(), it.Close()); err != nil || !more {
			return err
		}
	}
}

// iteratorBytes is how much walkVersions reads before it reopens its iterator. An open iterator pins old SSTables, so
// without this limit a slow reader could double the store's size on disk.
const iteratorBytes = 8 << 20
