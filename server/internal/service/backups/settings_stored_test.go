package backups

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"
)

// Settings are stored as they were typed, so each form that a release has accepted must keep its meaning.
func TestStoredDurationsKeepTheirMeaning(t *testing.T) {
	const day = 24 * time.Hour
	for want, forms := range map[time.Duration][]string{
		2 * time.Second:  {"2s", "+2s", "2 secs", "2 seconds", "2000ms", "2000 milliseconds", "2000000 µs", "2000000000 nanoseconds"},
		90 * time.Minute: {"1h30m", "1.5h", "90 min", "90 MINS", "1 hr 30 minutes", ".5 hours 1H"},
		36 * time.Hour:   {"1.5d", "1d12h", "1 day 12 hrs"},
		14 * day:         {"2w", "2 weeks", " 2\u00a0Weeks\n", "1 week 7 days", "2.w"},
		180 * day:        {"6mo", "6 months"},
		365 * day:        {"1y", "1 year"},
	} {
		for _, form := range forms {
			p := parseStored(t, `"every": %q, "max_loss": %[1]q, "grace": %[1]q, "keep": %[1]q`, form)
			if p.every != want || p.maxLoss != want || p.grace != want || p.keep.Window != want {
				t.Errorf("%q: every %v, max_loss %v, grace %v, keep %v; want %v", form, p.every, p.maxLoss, p.grace, p.keep.Window, want)
			}
		}
	}
}

func TestStoredRetentionKeepsItsMeaning(t *testing.T) {
	const want = "every moment for 2 days, one backup per hour for 72 hours, one per week for 2 weeks, one per month for 6 months"
	for _, form := range []string{"2d,72h,2w,6mo", "2 days, 72 hrs, 2 Weeks, 6\u00a0months"} {
		if got := parseStored(t, `"keep": %q`, form).keep.String(); got != want {
			t.Errorf("%q: got %q, want %q", form, got, want)
		}
	}
}

// parseStored parses settings that have the given JSON fields.
func parseStored(t *testing.T, fields, value string) policy {
	t.Helper()
	var s Settings
	if err := json.Unmarshal([]byte("{"+fmt.Sprintf(fields, value)+"}"), &s); err != nil {
		t.Fatal(err)
	}
	s.Location = t.TempDir()
	p, err := s.parse()
	if err != nil {
		t.Fatal(err)
	}
	return p
}
