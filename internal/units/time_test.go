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
		"2026-12-01 10:04", " 2026-12-01\u00a010:04:00\n", "2026-12-01T10:04", "2026-12-01t09:04z", "2026-12-01_10:04",
		"2026-12-01T09:04:00Z", "2026-12-01 9:04 UTC", "2026-12-01 09:04 gmt", "2026-12-01T10:04:00+01:00",
		"2026-12-01 04:04-0500", "2026-12-01 14:34 +05:30", "2026-12-01 12:04 +03", "2026-12-01 11:04 UTC+2",
		"2026-12-01 10:04 CET", "2026-12-01 04:04 America/New_York", "2026-12-01T10:04:00+01:00[Europe/Berlin]",
		"2026-12-01 06:04 America/Argentina/Buenos_Aires", "2026-12-01 09:04 Etc/UTC", "2026\u201112\u201101 10:04",
		"yesterday 10:04", "Yesterday at 10:04am", "10:04 yesterday", "@1796115840", "'2026-12-01 10:04'", "2026-12-1, 10:04",
		"Tue Dec  1 10:04:00 CET 2026", "Tue Dec  1 09:04:00 AM UTC 2026", "Tue 01 Dec 2026 10:04:00\u202fAM CET", // date
		"Tue, 01 Dec 2026 10:04:00 +0100", "Dec 01 10:04:00", "December 1st, 2026 10:04", "1 Dec 2026 10:04",
		"2026/12/01 10:04:00", "time=2026-12-01T10:04:00.000+01:00", "2026-12-01 01:04:00 -0800 PST m=+1.5", // Go
		"2026-12-01 09:04:00 +0000 UTC", "2026-12-01 10:04:00 +01:00 (CET)",
	},
	"2026-12-01T09:04:05.12Z": {"2026-12-01 10:04:05.12", "2026-12-01 10:04:05,120", "@1796115845.12", "20261201T090405.120000000Z"},
	"2026-11-30T23:00:00Z":    {"2026-12-01", "yesterday", "2026-12-01 12:00 AM"},
	"2026-12-02T08:30:00Z":    {"now", " NOW ", "9:30", "today 09:30", "08:30Z", "0s ago", "22:30 -10:00"},
	"2026-12-02T08:15:00Z":    {"15m ago", "-15m", "\u221215m", "now-15m", "now - 15m", "15 minutes ago", "15 min AGO", "0.25h ago"},
	"2026-12-02T07:30:00Z":    {"an hour ago", "1 hour ago", "30 minutes 1800 seconds ago"},
	"2026-11-24T06:30:00Z":    {"1w1d2h ago", "8 days 2 hours ago"},
	"2026-12-02T12:00:00Z":    {"1:00 pm", "12:00 PM UTC"},
	"2026-10-25T00:30:00Z":    {"2026-10-25 02:30 CEST", "2026-10-25 02:30 +02:00"},
	"2026-10-25T01:30:00Z":    {"2026-10-25 02:30 CET"},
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
	for text, want := range map[string]string{"10:04": "CET", "10:04 Asia/Tokyo": "JST", "10:04Z": "UTC"} {
		if zone, _ := must(ParseTime(text, inBerlin)).Zone(); zone != want {
			t.Errorf("%q is in the zone %s, want %s", text, zone, want)
		}
	}
}

func TestUnclearTimesAreRefusedWithTheAlternatives(t *testing.T) {
	suggestion := regexp.MustCompile(`'([^']+)'`)
	for text, want := range map[string]string{
		"2026-10-25 02:30":              "occurs twice, because the clocks were set back; write '2026-10-25 02:30:00 +02:00' or '2026-10-25 02:30:00 +01:00'",
		"2026-03-29 02:30":              "does not exist",
		"2026-11-01 01:30 US/Eastern":   "occurs twice",
		"01/02/2026":                    "write 2026-02-01 or 2026-01-02",
		"13.02.26 10:04":                "write 2026-02-13",
		"2026-12-01 10:04 PST":          "PST is not the local zone",
		"2026-07-01 10:04 CET":          "CET is not the local zone at that time",
		"2026-12-01 10:04 Europe/Bonn":  "there is no zone Europe/Bonn",
		"2026-12-01 10:04 +01:00 UTC":   "two different offsets",
		"2026-02-30":                    "no such date",
		"2026-13-01":                    "no such date",
		"24:00":                         "no such time of day",
		"13:00 pm":                      "no such time of day",
		"Mon Dec 1 10:04:00 2026":       "2026-12-01 is a Tuesday",
		"15m":                           "write '15m ago'",
		"@1796115840000":                "in seconds",
		"1796115840":                    "write '@1796115840'",
		"0001-01-01 00:00 UTC":          "in the year 1",
		"soon ago":                      "not a duration",
		"":                              "write it as in",
		"tomorrow":                      "write it as in",
		"10:045":                        "write it as in",
		"10:04 11:05":                   "write it as in",
		"10:04 30":                      "write it as in",
		"monday 10:04":                  "write it as in",
		"2026-12":                       "write it as in",
		"2026-12-01 2026-12-02":         "write it as in",
		"yesterday 2026-12-01":          "write it as in",
		"yesterday noon":                "write it as in",
		"2026-12-01 10":                 "write it as in",
		"--15m":                         "write it as in",
		"2026-12-01 10:04 ../etc/hosts": "write it as in",
	} {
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
		if got, err := ParseTime(text, inBerlin); err == nil {
			if again, err := ParseTime(FormatTime(got), time.Unix(0, 0).UTC()); err != nil || !again.Equal(got) {
				t.Errorf("%q is %s, which is read back as %v, %v", text, FormatTime(got), again, err)
			}
		}
	})
}
