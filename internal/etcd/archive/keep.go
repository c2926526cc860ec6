package archive

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/etcd/journal"
)

// Keep is a retention policy.
type Keep struct {
	Window  time.Duration // every moment of this period is kept
	periods []period      // longer periods, of which only full backups are kept
}

// period keeps one full backup for each of the last count units.
type period struct {
	count int64
	unit  *unit
}

func (p period) length() time.Duration { return time.Duration(p.count) * p.unit.length }

// bucket returns the start of the hour, day or other unit of p that contains t, in UTC. Weeks begin on Monday.
func (p period) bucket(t time.Time) time.Time {
	year, m, _ := t.UTC().Date()
	switch p.unit.name {
	case "month":
		return time.Date(year, m, 1, 0, 0, 0, 0, time.UTC)
	case "year":
		return time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
	return t.UTC().Truncate(p.unit.length) // the zero time is a Monday
}

// ParseKeep reads a policy such as 24h,7d,4w. Every moment of the first period is kept. Each further period
// keeps one full backup for each unit in which it is written: 48h is hourly, and 2d is daily.
func ParseKeep(text string) (Keep, error) {
	fail := func(format string, args ...any) (Keep, error) {
		return Keep{}, fmt.Errorf("can't keep backups for %q: %s", text, fmt.Sprintf(format, args...))
	}
	parts := strings.Split(text, ",")
	window, err := ParseDuration(parts[0])
	if err != nil || window <= 0 {
		return fail("write one or more periods, as in 24h,7d,4w")
	}
	k, previous := Keep{Window: window}, window
	for _, part := range parts[1:] {
		part = strings.TrimSpace(part)
		name := strings.TrimLeft(part, "0123456789")
		count, _ := strconv.ParseInt(strings.TrimSuffix(part, name), 10, 64) // 0 after an error
		p := period{count, findUnit(strings.TrimSpace(name))}
		length, err := ParseDuration(part)
		switch {
		case err != nil || count == 0 || p.unit == nil || p.unit.length < time.Second:
			return fail("%q must be a whole number and one of the units s, m, h, d, w, mo and y", part)
		case length < previous && p.unit.name == "minute":
			return fail("%s is shorter than the period before it; m means minutes, and mo means months", part)
		case length < previous:
			return fail("%s is shorter than the period before it; begin with the shortest, as in 24h,7d,4w", part)
		}
		k.periods, previous = append(k.periods, p), length
	}
	return k, nil
}

// String describes the policy in words.
func (k Keep) String() string {
	text := "every moment for " + durationInWords(k.Window)
	for i, p := range k.periods {
		what := "one"
		if i == 0 {
			what = "one backup"
		}
		text += fmt.Sprintf(", %s per %s for %s", what, p.unit.name, p.unit.times(p.count))
	}
	return text
}

// Expired returns the files that no kept restore point needs, in an order in which they can be deleted.
// Periods are counted back from verified, the name of the newest full backup that was verified.
// Files for which damaged returns true count as absent, and expire with their period. damaged may be nil.
//
// Nothing expires unless verified names an undamaged full backup of s. That backup, the undamaged backup before it, and
// all changes since the older of the two are kept whatever their times are, because a clock can be wrong.
func (s *Series) Expired(k Keep, verified string, damaged func(name string) bool) []File {
	intact := func(f File) bool { return damaged == nil || !damaged(f.Name) }
	newest := slices.IndexFunc(s.Fulls, func(f File) bool { return f.Name == verified && intact(f) })
	if newest < 0 {
		return nil
	}
	now := s.Fulls[newest].Time
	start := now.Add(-max(k.Window, 1))
	base := baseOfWindow(s.Fulls[:newest+1], start, intact)
	seq := s.Fulls[base].To.Seq

	// An empty file records that nothing changed until its Time. A later file that begins at the same position
	// records this too, so the empty file is no longer needed.
	latest := map[journal.Position]time.Time{}
	for _, f := range s.Changes {
		if intact(f) && f.Time.After(latest[f.From]) {
			latest[f.From] = f.Time
		}
	}
	var expired []File
	for _, f := range s.Changes {
		old := f.To.Seq < seq && f.Time.Before(start)
		if superseded := f.empty() && f.Time.Before(latest[f.From]); old || superseded && f.Time.Before(now) {
			expired = append(expired, f)
		}
	}
	kept := k.keptFulls(s.Fulls[:base], now, intact)
	for i, f := range s.Fulls[:base] {
		if !kept[i] && f.Time.Before(start) {
			expired = append(expired, f)
		}
	}
	return expired
}

// baseOfWindow returns the index of the full backup from which the moments after start are restored.
// fulls ends with the verified backup. The result is an intact backup before that one, if there is any.
func baseOfWindow(fulls []File, start time.Time, intact func(File) bool) int {
	now := fulls[len(fulls)-1].Time
	base := slices.IndexFunc(fulls, func(f File) bool { return f.Time.After(start) && !f.Time.After(now) })
	for i, f := range slices.Backward(fulls[:base]) {
		if intact(f) {
			if base = i; !f.Time.After(start) {
				break
			}
		}
	}
	return base
}

// keptFulls reports for each backup whether one of the longer periods keeps it.
//
// A period keeps the oldest backup of each of its buckets. Later backups never change that choice, so a
// short period can't delete a backup that a longer period will need.
func (k Keep) keptFulls(fulls []File, now time.Time, intact func(File) bool) []bool {
	kept := make([]bool, len(fulls))
	for _, p := range k.periods {
		first := p.bucket(now.Add(-p.length()))
		filled := map[int64]bool{}
		for i, f := range fulls {
			if bucket := p.bucket(f.Time); !bucket.Before(first) && !filled[bucket.Unix()] {
				kept[i], filled[bucket.Unix()] = true, intact(f)
			}
		}
	}
	return kept
}
