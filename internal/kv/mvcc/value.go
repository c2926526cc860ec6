package mvcc

import "encoding/binary"

// Meta is the metadata of a key version.
type Meta struct {
	Create  int64 // main revision of the put that created the key
	Version int64 // number of puts since the key was created, starting at 1; 0: the key does not exist
	Lease   int64 // ID of the lease, 0 for none
}

// MaxMetaLen is the maximum number of bytes that [AppendValue] adds to a value.
const MaxMetaLen = 3 * binary.MaxVarintLen64

// AppendValue appends the stored form of a key version: its metadata, followed by value. For a tombstone it appends
// nothing. The main argument is the version's revision, which must be at least m.Create.
func AppendValue(dst []byte, main int64, m Meta, value []byte) []byte {
	if m.Version == 0 {
		return dst
	}
	dst = binary.AppendUvarint(dst, uint64(main-m.Create))
	dst = binary.AppendUvarint(dst, uint64(m.Version))
	return append(binary.AppendUvarint(dst, uint64(m.Lease)), value...)
}

// SplitValue splits a stored key version into its metadata and the user's value. The value aliases the input. For a
// tombstone, m.Version is 0 and value is nil. ok is false if the input is corrupt.
func SplitValue(stored []byte, main int64) (m Meta, value []byte, ok bool) {
	if len(stored) == 0 {
		return Meta{}, nil, true
	}
	var part [3]uint64
	for i := range part {
		v, n := binary.Uvarint(stored)
		if n <= 0 {
			return Meta{}, nil, false
		}
		part[i], stored = v, stored[n:]
	}
	m = Meta{Create: main - int64(part[0]), Version: int64(part[1]), Lease: int64(part[2])}
	return m, stored, m.Version > 0 && m.Create > 0
}
