package units

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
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

// ParseTime parses a time in the formats that people type and programs log, and rejects ambiguous input. The result is
// in the time zone that the text specifies, or else in now.Location().
//
// Named zones need the system's zone database or package time/tzdata. This package doesn't import time/tzdata, which
// would add 400 kB to every program that embeds the library.
func ParseTime(text string, now time.Time) (time.Time, error) {
	t, err := parseTime(cleanTime(text), now)
	if err == nil && (t.Year() < 1970 || t.Year() > 9998) {
		err = fmt.Errorf("it is in the year %d", t.Year())
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("can't use the time %q: %w", text, err)
	}
	return t, nil
}

var errTimeForm = errors.New("write it as in '2026-12-01 10:04', '2026-12-01 10:04:30 +01:00', '10:04 UTC', " +
	"'yesterday 10:04' or '15m ago'")

var (
	// lookAlikes replaces the dashes that word processors and chat programs insert.
	lookAlikes = strings.NewReplacer("\u2010", "-", "\u2011", "-", "\u2013", "-", "\u2212", "-", "\u200b", "", "\ufeff", "")
	monotonic  = regexp.MustCompile(` m=[+-][0-9.]+$`) // of Time.String
	compact    = regexp.MustCompile(`^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)`)
	unixTime   = regexp.MustCompile(`^@(\d{1,18})(?:\.(\d{1,9}))?$`)
	article    = regexp.MustCompile(`^an? `)
	// clockTime matches a time of day, including the separator before it.
	clockTime = regexp.MustCompile(`(?i)(?:^|[ T_])(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)?(?: ?([ap])m\b)?`)
	yearFirst = regexp.MustCompile(`^(\d{4})[-/.](\d\d?)[-/.](\d\d?)$`)
	yearLast  = regexp.MustCompile(`^(\d\d?)[-/.](\d\d?)[-/.](\d{4}|\d\d)$`)
	number    = regexp.MustCompile(`^(\d{4}|\d\d?)(?:st|nd|rd|th|\.)?$`)
)

// cleanTime strips quotes and other clutter from a timestamp that was pasted from a log or a message.
func cleanTime(text string) string {
	text = strings.TrimPrefix(oneSpace(lookAlikes.Replace(text)), "time=")
	text = strings.Trim(text, ` "'‘’“”[]`)
	return compact.ReplaceAllString(monotonic.ReplaceAllString(text, ""), "$1-$2-$3 $4:$5:$6")
}

func parseTime(text string, now time.Time) (time.Time, error) {
	lower := strings.ToLower(text)
	if lower == "now" {
		return now, nil
	}
	if m := unixTime.FindStringSubmatch(text); m != nil {
		seconds, _ := strconv.ParseInt(m[1], 10, 64)
		if len(m[1]) > 11 {
			return time.Time{}, errors.New("a Unix time is in seconds, as in @1796119440 or @1796119440.5")
		}
		return time.Unix(seconds, int64(nanoseconds(m[2]))).In(now.Location()), nil
	}
	if ago, ok := cutAgo(text); ok {
		d, err := ParseDuration(article.ReplaceAllString(ago, "1 "))
		if err == nil && d < 0 {
			err = errTimeForm
		}
		return now.Add(-d), err
	}
	if _, err := ParseDuration(text); err == nil {
		return time.Time{}, fmt.Errorf("it is a duration; for a time in the past write '%s ago'", text)
	}
	if len(text) == 10 && unixTime.MatchString("@"+text) {
		return time.Time{}, fmt.Errorf("for a Unix time write '@%s'", text)
	}
	var f timeFields
	if err := f.read(text); err != nil {
		return time.Time{}, err
	}
	return f.time(now)
}

// cutAgo returns the duration in a time such as "15m ago", "-15m" or "now-15m".
func cutAgo(text string) (duration string, ok bool) {
	if n := len(text) - len(" ago"); n > 0 && strings.EqualFold(text[n:], " ago") {
		return text[:n], true
	}
	return strings.CutPrefix(strings.TrimSpace(strings.TrimPrefix(text, "now")), "-")
}

// timeFields are the parts of a date and a time of day. Those that were not given are zero.
type timeFields struct {
	year, month, day            int
	relative                    string // "today" or "yesterday"
	weekday                     string
	hasClock                    bool
	hour, minute, second, nanos int
	zone                        zoneFields
}

func (f *timeFields) read(text string) error {
	if m := clockTime.FindStringSubmatch(text); m != nil {
		f.hasClock, f.hour, f.minute, f.second, f.nanos = true, atoi(m[1]), atoi(m[2]), atoi(m[3]), nanoseconds(m[4])
		if f.hour > 23 || f.minute > 59 || f.second > 59 || m[5] != "" && (f.hour == 0 || f.hour > 12) {
			return errors.New("there is no such time of day")
		}
		switch strings.ToLower(m[5]) {
		case "a":
			f.hour %= 12
		case "p":
			f.hour = f.hour%12 + 12
		}
		before, after, _ := strings.Cut(text, m[0])
		if after != "" && after[0] >= '0' && after[0] <= '9' {
			return errTimeForm
		}
		text = before + " " + after
	}
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" ,()[]", r) }) {
		if err := f.readWord(word); err != nil {
			return err
		}
	}
	if !f.hasClock && f.zone.abbreviation != "" { // more likely a word such as "noon"
		return errTimeForm
	}
	return nil
}

// readWord parses one word of a date or time zone into f.
func (f *timeFields) readWord(word string) error {
	lower := strings.ToLower(word)
	// A name of a month or a day may be shortened to three letters or more.
	abbreviates := func(name string) bool { return len(lower) >= 3 && strings.HasPrefix(strings.ToLower(name), lower) }
	for m := time.January; m <= time.December; m++ {
		if abbreviates(m.String()) {
			return setOnce(&f.month, int(m))
		}
	}
	for d := time.Sunday; d <= time.Saturday; d++ {
		if abbreviates(d.String()) {
			return setOnce(&f.weekday, d.String())
		}
	}
	if m := yearFirst.FindStringSubmatch(word); m != nil {
		return cmp.Or(setOnce(&f.year, atoi(m[1])), setOnce(&f.month, atoi(m[2])), setOnce(&f.day, atoi(m[3])))
	}
	if m := yearLast.FindStringSubmatch(word); m != nil {
		return unclearDate(atoi(m[1]), atoi(m[2]), m[3])
	}
	switch m := number.FindStringSubmatch(lower); {
	case m != nil && len(m[1]) == 4:
		return setOnce(&f.year, atoi(m[1]))
	case m != nil:
		return setOnce(&f.day, atoi(m[1]))
	case lower == "today" || lower == "yesterday":
		return setOnce(&f.relative, lower)
	case lower == "at":
		return nil
	}
	return f.zone.read(word)
}

// unclearDate returns the error for a date such as 1/12/2026, in which either a or b may be the month.
func unclearDate(a, b int, year string) error {
	if len(year) == 2 {
		year = "20" + year
	}
	var dates []string
	if b <= 12 {
		dates = append(dates, fmt.Sprintf("%s-%02d-%02d", year, b, a))
	}
	if a <= 12 && a != b {
		dates = append(dates, fmt.Sprintf("%s-%02d-%02d", year, a, b))
	}
	if dates == nil {
		return errTimeForm
	}
	return fmt.Errorf("the order of day and month differs between countries; write %s", strings.Join(dates, " or "))
}

// time converts the parsed fields to a time.Time. A missing date, year or zone is taken from now.
func (f *timeFields) time(now time.Time) (time.Time, error) {
	location, err := f.zone.location(now.Location())
	if err != nil {
		return time.Time{}, err
	}
	today := now.In(location)
	switch noDate := f.year == 0 && f.month == 0 && f.day == 0; {
	case noDate && f.weekday == "" && (f.hasClock || f.relative != ""):
		date := time.Date(today.Year(), today.Month(), today.Day(), 0, 0, 0, 0, time.UTC)
		if f.relative == "yesterday" {
			date = date.Add(-day)
		}
		f.year, f.month, f.day = date.Year(), int(date.Month()), date.Day()
	case f.month == 0 || f.day == 0 || f.relative != "":
		return time.Time{}, errTimeForm
	}
	year := cmp.Or(f.year, today.Year())
	wall := time.Date(year, time.Month(f.month), f.day, f.hour, f.minute, f.second, f.nanos, time.UTC)
	switch {
	case int(wall.Month()) != f.month || wall.Day() != f.day:
		return time.Time{}, errors.New("there is no such date")
	case f.weekday != "" && f.weekday != wall.Weekday().String():
		return time.Time{}, fmt.Errorf("%s is a %s", wall.Format(time.DateOnly), wall.Weekday())
	}
	return f.zone.resolve(wall, location)
}

// setOnce sets a field to a value. It fails if the field is set already, or if the value is zero.
func setOnce[T comparable](field *T, value T) error {
	var zero T
	if *field != zero || value == zero {
		return errTimeForm
	}
	*field = value
	return nil
}

// atoi parses a short string of decimal digits. It returns 0 for "".
func atoi(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}

// nanoseconds converts the fractional digits of a second to nanoseconds.
func nanoseconds(digits string) int { return atoi((digits + "000000000")[:9]) }
