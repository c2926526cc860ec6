//go:build unix

package descriptors

import (
	"math"
	"syscall"
)

// systemLimit returns how many descriptors the process may have. Go raises the soft limit to the hard one.
func systemLimit() int {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return math.MaxInt32
	}
	return int(min(l.Cur, math.MaxInt32))
}
