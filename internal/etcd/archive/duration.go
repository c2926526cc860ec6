package archive

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

// unit is a unit of time.
type unit struct {
	name    string
	length  time.Duration
	symbols []string
}

const day = 24 * time.Hour

var units = []unit{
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

// findUnit returns the unit with this name or symbol, or nil.
func findUnit(text string) *unit {
	if text == "M" { // ambiguous: months or minutes
		return nil
	}
	text = strings.ToLower(text)
	for i, u := range units {
		if strings.TrimSuffix(text, "s") == u.name || slices.Contains(u.symbols, text) {
			return &units[i]
		}
	}
	return nil
}

// times returns n units in words.
func (u *unit) times(n int64) string {
	if n == 1 {
		return "1 " + u.name
	}
	return fmt.Sprintf("%d %ss", n, u.name)
}

// durationInWords returns d in the largest unit of which it is a multiple. One day is written as 24 hours.
func durationInWords(d time.Duration) string {
	i := slices.IndexFunc(units, func(u unit) bool { return d%u.length == 0 && (d != u.length || d < day) })
	return units[i].times(int64(d / units[i].length))
}

var durationPart = regexp.MustCompile(`^([0-9]+\.?[0-9]*|\.[0-9]+) ?(\pL+) ?`)

// ParseDuration is like [time.ParseDuration], and also accepts days and weeks, as in 7d and 4w, months of
// 30 days (mo), years of 365 days (y), and units in words.
func ParseDuration(text string) (time.Duration, error) {
	rest := oneSpace(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(rest, "-")
	var total time.Duration
	for {
		part := durationPart.FindStringSubmatch(rest)
		if part == nil || findUnit(part[2]) == nil {
			return 0, fmt.Errorf("%q is not a duration; write it as in 10s, 15m, 1h30m, 7d or 4w", text)
		}
		// Package time knows no unit above the hour.
		u := findUnit(part[2])
		symbol, factor := u.symbols[0], time.Duration(1)
		if u.length >= day {
			symbol, factor = "h", u.length/time.Hour
		}
		d, err := time.ParseDuration(part[1] + symbol)
		if err != nil || d > (math.MaxInt64-total)/factor {
			return 0, fmt.Errorf("the duration %q is too long", text)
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

// oneSpace trims text, and replaces each run of spaces of any kind in it by one ordinary space.
func oneSpace(text string) string { return strings.Join(strings.Fields(text), " ") }
