package mvcc

import (
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
)

// IndexBounds returns the Pebble key bounds of the index.
func IndexBounds() (lower, upper []byte) { return []byte{indexSpace}, []byte{indexSpace + 1} }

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
	var length [binary.MaxVarintLen64]byte
	w.write(b, indexSpace, c, binary.AppendUvarint(length[:0], uint64(c.ValueLen())))
}
