package units

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Unit is a unit of time.
type Unit struct {
	Name    string // singular, such as "day"
	Length  time.Duration
	symbols []string
}

const day = 24 * time.Hour

var units = []Unit{
	{"year", 365 * day, []string{"y"}},
	{"month", 30 * day, []string{"mo"}},
	{"week", 7 * day, []string{"w"}},
	{"day", day, []string{"d"}},
	{"hour", time.Hour, []string{"h", "hr", "hrs"}},
	{"minute", time.Minute, []string{"m", "min", "mins"}},
	{"second", time.Second, []string{"s", "sec", "secs"}},
	{"millisecond", time.Millisecond, []string{"ms"}},
	{"microsecond", time.Microsecond, []string{"us", "µs", "μs"}},
	{"nanosecond", time.Nanosecond, []string{"ns"}},
}

// FindUnit returns the unit with this name or symbol, or nil.
func FindUnit(text string) *Unit {
	if text == "M" { // ambiguous: months or minutes
		return nil
	}
	text = strings.ToLower(text)
	for i, u := range units {
		if strings.TrimSuffix(text, "s") == u.Name || slices.Contains(u.symbols, text) {
			return &units[i]
		}
	}
	return nil
}

// Times formats n of this unit in words, such as "3 days".
func (u *Unit) Times(n int64) string { return Count(n, u.Name) }

// DurationInWords spells out d in the largest unit that needs no rounding, except that one day is "24 hours".
func DurationInWords(d time.Duration) string {
	i := slices.IndexFunc(units, func(u Unit) bool { return d%u.Length == 0 && (d != u.Length || d < day) })
	return units[i].Times(int64(d / units[i].Length))
}

var durationPart = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([0-9]+\.?[0-9]*|\.[0-9]+) ?(\pL+) ?`)
})

// ParseDuration is like [time.ParseDuration], and also accepts days and weeks, as in 7d and 4w, months of
// 30 days (mo), years of 365 days (y), and units in words.
//
// The settings of backups are stored as they were typed, so no form may be removed. A new form would have to be
// converted before it is stored, because a member on release 0.6.0 reads exactly this syntax.
func ParseDuration(text string) (time.Duration, error) {
	rest := oneSpace(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(rest, "-")
	var total time.Duration
	for {
		part := durationPart().FindStringSubmatch(rest)
		if part == nil || FindUnit(part[2]) == nil {
			return 0, fmt.Errorf("%q is not a duration; write it as in 10s, 15m, 1h30m, 7d or 4w", text)
		}
		// Look up the unit here, because package time knows no unit larger than the hour.
		u := FindUnit(part[2])
		symbol, factor := u.symbols[0], time.Duration(1)
		if u.Length >= day {
			symbol, factor = "h", u.Length/time.Hour
		}
		d, err := time.ParseDuration(part[1] + symbol)
		if err != nil || d > (math.MaxInt64-total)/factor {
			return 0, fmt.Errorf("the duration %q is too long; the limit is 292 years", text)
		}
		if total, rest = total+d*factor, rest[len(part[0]):]; rest == "" {
			break
		}
	}
	if negative {
		return -total, nil
	}
	return total, nil
}

// ParseSeconds reads the TTL of a lease: a number of seconds, or a duration of whole seconds. The result is positive.
func ParseSeconds(text string) (int64, error) {
	seconds, err := strconv.ParseInt(text, 10, 64)
	if d, notDuration := ParseDuration(text); notDuration == nil && d%time.Second == 0 {
		seconds, err = int64(d/time.Second), nil
	}
	if err != nil || seconds <= 0 {
		return 0, fmt.Errorf("TTL %q: want whole seconds above zero, such as 90 or 1m30s", text)
	}
	return seconds, nil
}

// IsGoDuration reports whether [time.ParseDuration] accepts text. That is the only syntax of etcd, and of policy
// settings in the log.
func IsGoDuration(text string) bool {
	_, err := time.ParseDuration(text)
	return err == nil
}

// FormatDuration formats d compactly and without rounding: "1h" rather than "1h0m0s". The largest unit is the hour, so
// that [time.ParseDuration] accepts the result.
func FormatDuration(d time.Duration) string {
	switch {
	case d == 0:
		return "0s"
	case d%time.Hour == 0:
		return strings.TrimSuffix(d.String(), "0m0s")
	case d%time.Minute == 0:
		return strings.TrimSuffix(d.String(), "0s")
	}
	return d.String()
}

// Span formats a duration in milliseconds for people, such as 0.4s, 12s, 4m12s, 3h5m or 2d.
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

// oneSpace trims text, and replaces each run of spaces of any kind in it by one ordinary space.
func oneSpace(text string) string { return strings.Join(strings.Fields(text), " ") }
