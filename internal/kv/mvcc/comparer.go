package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// NewComparer returns the order of keys in the store: bytewise, with a Split
// function that separates a user key from its revision. Its name is written to
// every store, so a different encoding needs a different name.
func NewComparer() *pebble.Comparer {
	c := *pebble.DefaultComparer
	c.Name = "muster.mvcc.v1"
	c.Split = split
	c.Separator = separator
	c.Successor = successor
	c.ImmediateSuccessor = immediateSuccessor
	return &c
}

// separator implements pebble.Comparer.Separator: it appends to dst a short key k with a
// <= k < b. For two versions of one user key, k == a: a shortened suffix would save
// little, and would not be a valid revision.
func separator(dst, a, b []byte) []byte {
	ap, bp := a[:split(a)], b[:split(b)]
	if bytes.Equal(ap, bp) {
		return append(dst, a...)
	}
	n := len(dst)
	dst = pebble.DefaultComparer.Separator(dst, ap, bp)
	if bytes.Compare(dst[n:], a) < 0 { // the result is ap, which sorts before its versions
		dst = append(dst[:n], a...)
	}
	return dst
}

func successor(dst, a []byte) []byte {
	n := len(dst)
	dst = pebble.DefaultComparer.Successor(dst, a[:split(a)])
	if bytes.Compare(dst[n:], a) < 0 {
		dst = append(dst[:n], a...)
	}
	return dst
}

// immediateSuccessor appends to dst the smallest key prefix that is greater than the
// given prefix. Normally it adds a zero byte. If the prefix ends with the terminator 00,
// adding bytes would not make a new prefix, so the terminator is changed to 01 instead.
func immediateSuccessor(dst, a []byte) []byte {
	dst = append(dst, a...)
	if n := len(dst); len(a) > 0 && dst[n-1] == terminator {
		dst[n-1]++
		return dst
	}
	return append(dst, 0)
}
