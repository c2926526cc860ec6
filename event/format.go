package event

import (
	"fmt"
	"strings"
)

// Span formats a duration in milliseconds for people, such as 0.4s, 12s, 4m12s,
// 3h5m or 2d.
func Span(millis int64) string {
	s := millis / 1000
	var text string
	switch {
	case 0 < millis && millis < 1000:
		return fmt.Sprintf("%.1fs", float64(millis)/1000)
	case s < 60:
		return fmt.Sprintf("%ds", s)
	case s < 3600:
		text = fmt.Sprintf("%dm%ds", s/60, s%60)
	case s < 24*3600:
		text = fmt.Sprintf("%dh%dm", s/3600, s/60%60)
	default:
		text = fmt.Sprintf("%dd%dh", s/(24*3600), s/3600%24)
	}
	if short := text[:len(text)-2]; strings.ContainsAny(short[len(short)-1:], "mhd") {
		return short // without 0s, 0m or 0h
	}
	return text
}

// Count returns n followed by the given noun, with an "s" appended unless n is 1.
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Bytes formats a number of bytes for people, such as 512 B or 12.0 MiB.
func Bytes(n int64) string {
	const unit = 1024
	if n < unit {
		return fmt.Sprintf("%d B", n)
	}
	v, i := float64(n)/unit, 0
	for ; v >= unit && i < 4; i++ {
		v /= unit
	}
	return fmt.Sprintf("%.1f %ciB", v, "KMGTP"[i])
}
