//go:build !linux

package takeover

import "time"

func birthTime(string) (t time.Time, ok bool) { return t, false }
