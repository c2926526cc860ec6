package event

import (
	"fmt"

	"github.com/musterhq/muster/internal/units"
)

// Count returns n followed by the given noun, with an "s" appended unless n is 1.
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Span formats a duration in milliseconds for people, such as 0.4s, 12s, 4m12s,
// 3h5m or 2d.
func Span(millis int64) string { return units.ApproximateMillis(millis) }

// Bytes formats a number of bytes for people, such as 512 B or 12.0 MiB.
func Bytes(n int64) string { return units.ApproximateSize(n) }
