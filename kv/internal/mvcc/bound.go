package mvcc

import "bytes"

// UserKeyAt returns the user key at which a Pebble key among the versions lies. The Pebble key may be cut short,
// as the separators in the index of a table are.
func UserKeyAt(key []byte) []byte {
	escaped, _, _ := bytes.Cut(key[1:], []byte{terminator})
	user, _ := appendUnescaped([]byte{}, escaped)
	return user
}
