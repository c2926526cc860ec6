package kv

import (
	"fmt"
	"math"
)

// SizeError is returned by [Store.RangeWithin] and [Store.ReadTxnWithin] if a request needs
// more memory than the caller allows.
type SizeError struct {
	Bytes int64 // the memory that the request needs, at the revision that was read
}

// Error implements the error interface.
func (e *SizeError) Error() string {
	return fmt.Sprintf("kv: the response needs %d bytes of memory, which is more than allowed", e.Bytes)
}

// allowance counts the memory that a request needs. Once that exceeds the limit, the
// request stops allocating, and only goes on counting.
type allowance struct{ limit, needed int64 }

func unlimited() allowance { return allowance{limit: math.MaxInt64} }

// take counts n bytes, and reports whether the request may allocate them.
func (a *allowance) take(n int) bool {
	a.needed += int64(n)
	return !a.exceeded()
}

func (a *allowance) exceeded() bool { return a.needed > a.limit }

// err returns a [SizeError] if the limit is exceeded.
func (a *allowance) err() error {
	if a.exceeded() {
		return &SizeError{Bytes: a.needed}
	}
	return nil
}
