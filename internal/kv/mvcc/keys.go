package mvcc

import (
	"bytes"
	"encoding/binary"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// Every Pebble key starts with one of these bytes, which gives the type of data that it
// stores. The keyspaces are stored in the order of these bytes.
const (
	attachSpace  = 'a'
	eventSpace   = 'e'
	indexSpace   = 'i'
	journalSpace = 'j'
	keySpace     = 'k'
	leaseSpace   = 'l'
	metaSpace    = 'm'
	localSpace   = 'n'
	quotaSpace   = 'q'
	authSpace    = 'u'
)

// SuffixLen is the length of the revision at the end of a key version's Pebble key, in bytes.
const SuffixLen = 8 + 4

const (
	escape     = 0x01 // starts a two-byte sequence in an escaped user key
	escapedNul = 0x01 // 01 01 stands for the byte 00
	escapedEsc = 0x02 // 01 02 stands for the byte 01
	terminator = 0x00 // ends the user key
)

// Revision identifies a change: Main counts the write commands, Sub the changes
// within one command.
type Revision struct {
	Main int64
	Sub  uint32
}

// Less reports whether r is before s.
func (r Revision) Less(s Revision) bool { return r.Main < s.Main || r.Main == s.Main && r.Sub < s.Sub }

// Newest is the highest sub-revision. To read as of a main revision, including all
// its changes, combine it with Newest.
const Newest = ^uint32(0)

// AppendPrefix appends the prefix of all versions of a user key, which is
// everything but the revision.
func AppendPrefix(dst, user []byte) []byte {
	dst = append(dst, keySpace)
	dst = appendEscaped(dst, user)
	return append(dst, terminator)
}

// AppendSuffix appends the revision r to dst, encoded as the suffix of a Pebble key.
func AppendSuffix(dst []byte, r Revision) []byte {
	dst = binary.BigEndian.AppendUint64(dst, ^uint64(r.Main))
	return binary.BigEndian.AppendUint32(dst, ^r.Sub)
}

// VersionBounds returns the Pebble key bounds of all key versions.
func VersionBounds() (lower, upper []byte) { return []byte{keySpace}, []byte{keySpace + 1} }

// IndexBounds returns the Pebble key bounds of the keys-only index.
func IndexBounds() (lower, upper []byte) { return []byte{indexSpace}, []byte{indexSpace + 1} }

// IndexStateKey returns the key of the record that says whether the keys-only index can be used.
func IndexStateKey() []byte { return append([]byte{localSpace}, "index"...) }

// ToIndexKey changes the Pebble key of a key version to that of its index entry, in place.
func ToIndexKey(key []byte) []byte {
	key[0] = indexSpace
	return key
}

// ToVersionKey changes the Pebble key of an index entry to that of its key version, in place.
func ToVersionKey(key []byte) []byte {
	key[0] = keySpace
	return key
}

// appendBounds appends the Pebble key bounds for all versions of the keys in s. space is the first byte of the Pebble
// keys. An escaped user key can serve as a bound, because it sorts before its own versions and after those of lower
// keys. s must not be a single key.
func appendBounds(lower, upper []byte, space byte, s keyrange.Span) ([]byte, []byte) {
	lower = appendEscaped(append(lower, space), s.From)
	if s.To == nil {
		return lower, append(upper, space+1)
	}
	return lower, appendEscaped(append(upper, space), s.To)
}

// revisionOf returns the revision in the Pebble key of a key version or of an index entry. ok is false if key is
// neither.
func revisionOf(key []byte) (r Revision, ok bool) {
	n := len(key) - SuffixLen
	if n < 2 || key[0] != keySpace && key[0] != indexSpace || key[n-1] != terminator {
		return Revision{}, false
	}
	return Revision{Main: int64(^binary.BigEndian.Uint64(key[n:])), Sub: ^binary.BigEndian.Uint32(key[n+8:])}, true
}

// SplitVersion splits a Pebble key into its user key and revision. ok is false unless the key belongs to a key version
// or an index entry. buf is scratch space for unescaping, and is returned, possibly grown, as newBuf. The returned user
// key aliases either the Pebble key or newBuf.
func SplitVersion(key, buf []byte) (user, newBuf []byte, r Revision, ok bool) {
	if r, ok = revisionOf(key); !ok {
		return nil, buf, Revision{}, false
	}
	user = key[1 : len(key)-SuffixLen-1]
	if bytes.IndexByte(user, escape) < 0 {
		return user, buf, r, true
	}
	buf, ok = appendUnescaped(buf[:0], user)
	return buf, buf, r, ok
}

// prefixOf returns the Pebble key of a key version without its revision.
func prefixOf(key []byte) []byte { return key[:len(key)-SuffixLen] }

func appendEscaped(dst, user []byte) []byte {
	if bytes.IndexByte(user, terminator) < 0 && bytes.IndexByte(user, escape) < 0 {
		return append(dst, user...)
	}
	for _, b := range user {
		switch b {
		case terminator:
			dst = append(dst, escape, escapedNul)
		case escape:
			dst = append(dst, escape, escapedEsc)
		default:
			dst = append(dst, b)
		}
	}
	return dst
}

func appendUnescaped(dst, esc []byte) ([]byte, bool) {
	for {
		i := bytes.IndexByte(esc, escape)
		if i < 0 {
			return append(dst, esc...), true
		}
		if i+1 >= len(esc) || esc[i+1] < escapedNul || esc[i+1] > escapedEsc {
			return dst, false
		}
		dst = append(append(dst, esc[:i]...), esc[i+1]-1)
		esc = esc[i+2:]
	}
}

// split implements pebble.Comparer.Split. For the key of a version, it returns the length
// without the revision. For other keys the result has no meaning, but is consistent with
// their order.
func split(key []byte) int {
	if i := bytes.IndexByte(key, terminator); i >= 0 {
		return i + 1
	}
	return len(key) // a bound or a separator, without a revision
}
