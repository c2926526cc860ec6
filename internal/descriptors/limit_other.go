//go:build !unix

package descriptors

import "math"

// systemLimit returns a number that is never reached, because this system has no such limit.
func systemLimit() int { return math.MaxInt32 }
