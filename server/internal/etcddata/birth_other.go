//go:build !linux

package etcddata

import "time"

func birthTime(string) (t time.Time, ok bool) { return t, false }
