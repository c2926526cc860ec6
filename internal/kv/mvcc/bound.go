package mvcc

import "bytes"

// UserKeyAt extracts the user key from the Pebble key of a key version. The Pebble key may be truncated, like the
// separators in an SSTable's index.
func UserKeyAt(key []byte) []byte {
	escaped, _, _ := bytes.Cut(key[1:], []byte{terminator})
	user, _ := appendUnescaped([]byte{}, escaped)
	return user
}
