package mvcc

import "bytes"

// UserKeyAt returns the user key that is encoded in a Pebble key of the keyspace of versions. The Pebble key may be
// cut short, as the separators in the index of a table are.
func UserKeyAt(key []byte) []byte {
	escaped, _, _ := bytes.Cut(key[1:], []byte{terminator})
	user, _ := appendUnescaped([]byte{}, escaped)
	return user
}
