package mvcc

import (
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
)

// IndexBounds returns the Pebble key bounds of the index.
func IndexBounds() (lower, upper []byte) { return Span{}.appendBounds(indexSpace, nil, nil) }

// IndexStateKey returns the key of the record that says whether the index can be used.
func IndexStateKey() []byte { return append([]byte{localSpace}, "index"...) }

// ToIndexKey changes the Pebble key of a version to that of its index entry, in place.
func ToIndexKey(key []byte) []byte {
	key[0] = indexSpace
	return key
}

// ToVersionKey changes the Pebble key of an index entry to that of its version, in place.
func ToVersionKey(key []byte) []byte {
	key[0] = keySpace
	return key
}

// WriteIndexEntry adds the index entry of a version to a batch.
func (w *Writer) WriteIndexEntry(b *pebble.Batch, c *Change) {
	w.key = ToIndexKey(AppendSuffix(AppendPrefix(w.key[:0], c.Key), c.Revision))
	var entry [MaxMetaLen + binary.MaxVarintLen64]byte
	n := 0
	if !c.Deleted() {
		n = PutMeta(entry[:], c.Main, c.Meta)
		n += binary.PutUvarint(entry[n:], uint64(c.ValueLen()))
	}
	op := b.SetDeferred(len(w.key), n)
	copy(op.Key, w.key)
	copy(op.Value, entry[:n])
	_ = op.Finish() // fails only for indexed batches
}
