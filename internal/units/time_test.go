package units

import (
	"regexp"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// inBerlin is 2026-12-02 08:30:00 UTC, a Wednesday.
var inBerlin = time.Date(2026, 12, 2, 9, 30, 0, 0, must(time.LoadLocation("Europe/Berlin")))

// times lists the texts that mean each time.
var times = map[string][]string{
	"2026-12-01T09:04:00Z": {
		"2026-12-01 10:04", " 2026-12-01 10:04:00\r\n", "2026-12-01T10:04", "2026-12-01T09:04:00Z", "2026-12-01 9:04 UTC",
		"2026-12-01T10:04:00+01:00", "2026-12-01 04:04-05:00", "2026-12-01 14:34:00 +05:30", "2026-12-01 10:04 +0100",
		"yesterday 10:04",
		"yesterday 09:04:00 UTC", "@1796115840",
	},
	"2026-12-01T09:04:05.12Z": {"2026-12-01 10:04:05.12", "2026-12-01T10:04:05.120+01:00", "yesterday 10:04:05.12"},
	"2026-11-30T23:00:00Z":    {"2026-12-01"},
	"2026-12-02T08:30:00Z":    {"now", "9:30", "08:30Z", "08:30:00 UTC", "0s ago", "22:30 -10:00"},
	"2026-12-02T08:15:00Z":    {"15m ago", "15 minutes ago", "0.25h ago"},
	"2026-11-24T06:30:00Z":    {"1w1d2h ago", "8 days 2 hours ago"},
	"2026-10-24T23:59:00Z":    {"2026-10-25 01:59"},
	"2026-10-25T00:30:00Z":    {"2026-10-25 02:30 +02:00"},
	"2026-10-25T01:30:00Z":    {"2026-10-25 02:30 +01:00"},
	"2026-10-25T02:00:00Z":    {"2026-10-25 03:00"},
}

func TestParseTime(t *testing.T) {
	for want, texts := range times {
		for _, text := range texts {
			if got, err := ParseTime(text, inBerlin); err != nil || got.UTC().Format(time.RFC3339Nano) != want {
				t.Errorf("%q: got %v, %v; want %s", text, got, err, want)
			}
		}
	}
	for text, want := range map[string]string{"10:04": "CET", "10:04Z": "UTC"} {
		if zone, _ := must(ParseTime(text, inBerlin)).Zone(); zone != want {
			t.Errorf("%q is in the zone %s, want %s", text, zone, want)
		}
	}
}

func TestUnclearTimesAreRefusedWithTheAlternatives(t *testing.T) {
	suggestion := regexp.MustCompile(`'([^']+)'`)
	refused := map[string]string{
		"2026-10-25 02:30":     "the clocks were changed; write '2026-10-25 02:30:00 +02:00' or '2026-10-25 02:30:00 +01:00'",
		"2026-03-29 02:30":     "the clocks were changed; write '2026-03-29 02:30:00 +01:00' or '2026-03-29 02:30:00 +02:00'",
		"@1796115840000":       "in whole seconds",
		"@-1":                  "in whole seconds",
		"0001-01-01 00:00 UTC": "in the year 1",
	}
	for _, text := range []string{
		"", "01/02/2026", "13.02.26 10:04", "2026-02-30", "2026-13-01", "2026-12", "2026-12-01 10", "24:00", "10:045", "10:04 11:05",
		"2026-12-01 10:04 CET", "2026-12-01 10:04 PST", "10:04 GMT+2", "10:04 UTC+2", "10:04 Europe/Berlin", "10:04 +01:00 UTC",
		"1:00 pm", "Tue Dec  1 10:04:00 CET 2026", "December 3rd 10:04", "monday 10:04", "yesterday", "yesterday 2026-12-01",
		"15m", "-15m", "-15m ago", "an hour ago", "1796115840", "2026-12-01\u00a010:04",
	} {
		refused[text] = "write it as in"
	}
	for text, want := range refused {
		_, err := ParseTime(text, inBerlin)
		if err == nil {
			t.Errorf("%q is accepted", text)
			continue
		}
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q: %v", want, err)
		}
		for _, m := range suggestion.FindAllStringSubmatch(err.Error()[len("can't"):], -1) {
			if _, err := ParseTime(m[1], inBerlin); err != nil {
				t.Errorf("the suggestion for %q fails: %v", text, err)
			}
		}
	}
}

func FuzzParseTime(f *testing.F) {
	for _, texts := range times {
		for _, text := range texts {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseTime(text, inBerlin)
		// Package time reads the offset +24:60, but not as it prints it.
		if _, offset := got.Zone(); err == nil && max(offset, -offset) < 25*3600 {
			if again, err := ParseTime(FormatTime(got), time.Unix(0, 0).UTC()); err != nil || !again.Equal(got) {
				t.Errorf("%q is %s, which is read back as %v, %v", text, FormatTime(got), again, err)
			}
		}
	})
}
