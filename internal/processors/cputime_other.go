//go:build !linux

package processors

import "time"

// cpuTime is called only on Linux; see Adapt.
func cpuTime() time.Duration { return 0 }
