package mvcc

import "encoding/binary"

// Meta is the metadata of a key version.
type Meta struct {
	Create  int64 // main revision of the put that created the key
	Version int64 // number of puts since the key was created, starting at 1; 0: the key does not exist
	Lease   int64 // ID of the lease, 0 for none
}

// MaxMetaLen is the maximum number of bytes that [PutMeta] writes.
const MaxMetaLen = 3 * binary.MaxVarintLen64

// PutMeta encodes a key version's metadata at the start of dst, and returns the number of bytes written. The main
// argument is the version's revision, which must be at least m.Create.
func PutMeta(dst []byte, main int64, m Meta) int {
	n := binary.PutUvarint(dst, uint64(main-m.Create))
	n += binary.PutUvarint(dst[n:], uint64(m.Version))
	return n + binary.PutUvarint(dst[n:], uint64(m.Lease))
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
