package units

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// FormatTime returns t with its zone, in a form that [ParseTime] reads back exactly.
func FormatTime(t time.Time) string {
	if _, offset := t.Zone(); offset == 0 || offset%60 != 0 {
		return t.UTC().Format("2006-01-02 15:04:05.999999999 UTC")
	}
	return t.Format("2006-01-02 15:04:05.999999999 -07:00")
}

// ParseTime parses a time in one of the forms that docs/reference/flags.md lists, which include RFC 3339. The result is
// in the zone that the text gives, or else in now.Location().
func ParseTime(text string, now time.Time) (time.Time, error) {
	t, err := parseTime(strings.TrimSpace(text), now)
	if err == nil && (t.Year() < 1970 || t.Year() > 9998) {
		err = fmt.Errorf("it is in the year %d", t.Year())
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("can't use the time %q: %w", text, err)
	}
	return t, nil
}

var errTimeForm = errors.New("write it as in '2026-12-01 10:04', '2026-12-01 10:04:30 +01:00', '10:04 UTC', " +
	"'yesterday 10:04', '15m ago' or '@1796119440'")

func parseTime(text string, now time.Time) (time.Time, error) {
	if text == "now" {
		return now, nil
	}
	if digits, ok := strings.CutPrefix(text, "@"); ok {
		seconds, err := strconv.ParseUint(digits, 10, 33) // up to the year 2242, so that milliseconds are refused
		if err != nil {
			return time.Time{}, errors.New("a Unix time is in whole seconds, as in '@1796119440'")
		}
		return time.Unix(int64(seconds), 0).In(now.Location()), nil
	}
	if duration, ok := strings.CutSuffix(text, " ago"); ok {
		d, err := ParseDuration(duration)
		if err != nil || d < 0 {
			return time.Time{}, errTimeForm
		}
		return now.Add(-d), nil
	}
	if t, loc, ok := parseLayouts(text, now.Location(), dateLayouts...); ok {
		return inLocation(t, loc)
	}
	clock, yesterday := strings.CutPrefix(text, "yesterday ")
	t, loc, ok := parseLayouts(clock, now.Location(), "15:04", time.TimeOnly)
	if !ok {
		return time.Time{}, errTimeForm
	}
	year, month, date := now.In(loc).Date()
	if yesterday {
		date--
	}
	return inLocation(time.Date(year, month, date, t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), time.UTC), loc)
}

// dateLayouts are the layouts of a time with a date. Package time accepts a fraction after the seconds.
var dateLayouts = []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, "2006-01-02T15:04", "2006-01-02T15:04:05"}

// parseLayouts parses text that has one of the layouts, and optionally a zone. It returns the date and time of day as a
// value in UTC, and the zone, which is local if the text has none.
//
// UTC is the only abbreviation that it accepts, because [time.Parse] gives an unknown one the offset zero.
func parseLayouts(text string, local *time.Location, layouts ...string) (wall time.Time, loc *time.Location, ok bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, local, true
		}
		for _, zone := range []string{" UTC", "Z07:00", " Z07:00", " Z0700"} {
			if t, err := time.ParseInLocation(layout+zone, text, time.UTC); err == nil {
				_, offset := t.Zone()
				return t.Add(time.Duration(offset) * time.Second).UTC(), t.Location(), true
			}
		}
	}
	return time.Time{}, nil, false
}

// inLocation returns the time at which the clocks in loc show the date and time of day of wall, a value in UTC. If
// daylight saving time skips or repeats that time of day, it returns an error where [time.Date] would choose.
func inLocation(wall time.Time, loc *time.Location) (time.Time, error) {
	// withOffsetAt reads wall with the offset that loc has at another time, and reports whether that offset applies.
	withOffsetAt := func(other time.Time) (time.Time, bool) {
		_, offset := other.In(loc).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second)
		_, actual := t.In(loc).Zone()
		return t.In(time.FixedZone("", offset)), actual == offset
	}
	before, beforeOK := withOffsetAt(wall.Add(-day))
	after, afterOK := withOffsetAt(wall.Add(day))
	switch {
	case beforeOK && (!afterOK || before.Equal(after)):
		return before.In(loc), nil
	case afterOK && !beforeOK:
		return after.In(loc), nil
	}
	return time.Time{}, fmt.Errorf("it occurs twice or not at all, because the clocks were changed; write '%s' or '%s'",
		FormatTime(before), FormatTime(after))
}
