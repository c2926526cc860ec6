package mvcc

import (
	"bytes"
	"cmp"

	"github.com/cockroachdb/pebble/v2"
)

// VisitRetained visits the Pebble records that would survive a compaction at the given revision, excluding the backup
// journal. The callback must not retain its arguments. It also gets the ID of the blob file that holds the value, or 0.
//
// Each call covers one chunk of the database, starting at the given Pebble key. A chunk ends after about limit bytes or
// where the first key byte changes, but never splits a key's versions. VisitRetained returns the start of the next
// chunk, or nil at the end.
func VisitRetained(
	db pebble.Reader, compacted int64, from []byte, limit int, visit func(key, value []byte, blobFile uint64) error,
) (next []byte, err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: from})
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	if !seekRetained(it, compacted) {
		return nil, it.Error()
	}
	var prefix []byte
	var superseded bool // the current key has a version at the compacted revision
	for space := it.Key()[0]; it.Valid(); {
		key := it.Key()
		if p := key[:split(key)]; !bytes.Equal(p, prefix) {
			if limit < 0 || key[0] != space {
				return bytes.Clone(p), nil
			}
			prefix, superseded = append(prefix[:0], p...), false
		}
		var blobFile uint64
		if lazy := it.LazyValue(); lazy.Fetcher != nil {
			blobFile = uint64(lazy.Fetcher.BlobFileID)
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return nil, err
		}
		r, isVersion := revisionOf(key)
		old := isVersion && r.Main < compacted
		if !old || !superseded && len(value) > 0 {
			if err := visit(key, value, blobFile); err != nil {
				return nil, err
			}
			limit -= len(key) + len(value)
		}
		if superseded = r.Main == compacted; old {
			it.NextPrefix()
		} else {
			it.Next()
		}
	}
	return nil, it.Error()
}

// seekRetained moves the iterator to the first record that a call of [VisitRetained] visits, and reports whether there
// is one.
func seekRetained(it *pebble.Iterator, compacted int64) bool {
	if !it.First() {
		return false
	}
	switch it.Key()[0] {
	case journalSpace:
		return it.SeekGE([]byte{journalSpace + 1})
	case eventSpace: // the last record that begins before the compacted revision may reach beyond it
		return it.SeekLT(AppendEventKey(nil, Revision{Main: max(compacted, 0)})) || it.Error() == nil && it.First()
	}
	return true
}
