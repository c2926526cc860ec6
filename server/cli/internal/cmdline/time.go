package cmdline

import (
	"fmt"
	"time"
)

// TimeWithAge returns a time in the local zone, and how far it is from now.
func TimeWithAge(t time.Time) string {
	text, ago := LocalTime(t), time.Since(t).Round(time.Second)
	if ago < 0 {
		return fmt.Sprintf("%s (in %v)", text, -ago)
	}
	return fmt.Sprintf("%s (%v ago)", text, ago)
}

// LocalTime formats t as RFC 3339 in the local time zone. Although it drops fractional seconds, the result is precise
// enough to select a full backup with --at.
func LocalTime(t time.Time) string { return t.Local().Format(time.RFC3339) }

// TimeWithUTC returns a time in its own zone, and in UTC.
func TimeWithUTC(t time.Time) string {
	const layout = "2006-01-02 15:04:05.999 MST"
	if _, offset := t.Zone(); offset == 0 {
		return t.UTC().Format(layout)
	}
	return fmt.Sprintf("%s (%s)", t.Format(layout), t.UTC().Format(layout))
}

// TimeOr formats t. If t is zero, it returns the placeholder none.
func TimeOr(t time.Time, none string) string {
	if t.IsZero() {
		return none
	}
	return t.UTC().Format(time.RFC3339)
}
