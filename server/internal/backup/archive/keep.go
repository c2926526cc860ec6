package archive

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/units"
)

// Keep is a retention policy for backups.
type Keep struct {
	Window  time.Duration // every moment of this period is kept
	periods []period      // longer periods, of which only full backups are kept
}

// period is one rule of a retention policy: keep one full backup for each of the last count hours, days or other units.
type period struct {
	count int64
	unit  *units.Unit
}

func (p period) length() time.Duration { return time.Duration(p.count) * p.unit.Length }

// bucket returns the start of the hour, day or other unit of p that contains t, in UTC. Weeks begin on Monday.
func (p period) bucket(t time.Time) time.Time {
	year, m, _ := t.UTC().Date()
	switch p.unit.Name {
	case "month":
		return time.Date(year, m, 1, 0, 0, 0, 0, time.UTC)
	case "year":
		return time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
	return t.UTC().Truncate(p.unit.Length) // the zero time is a Monday
}

// ParseKeep parses a retention policy such as 24h,7d,4w. Within the first period, any point in time can be restored.
// Each further period keeps one full backup per unit: 48h keeps hourly backups, and 2d daily ones.
func ParseKeep(text string) (Keep, error) {
	fail := func(format string, args ...any) (Keep, error) {
		return Keep{}, fmt.Errorf("can't keep backups for %q: %s", text, fmt.Sprintf(format, args...))
	}
	parts := strings.Split(text, ",")
	window, err := units.ParseDuration(parts[0])
	if err != nil || window <= 0 {
		return fail("write one or more periods, as in 24h,7d,4w")
	}
	k, previous := Keep{Window: window}, window
	for _, part := range parts[1:] {
		part = strings.TrimSpace(part)
		name := strings.TrimLeft(part, "0123456789")
		count, _ := strconv.ParseInt(strings.TrimSuffix(part, name), 10, 64) // 0 after an error
		p := period{count, units.FindUnit(strings.TrimSpace(name))}
		length, err := units.ParseDuration(part)
		switch {
		case err != nil || count == 0 || p.unit == nil || p.unit.Length < time.Second:
			return fail("%q must be a whole number and one of the units s, m, h, d, w, mo and y", part)
		case length < previous && p.unit.Name == "minute":
			return fail("%s is shorter than the period before it; m means minutes, and mo means months", part)
		case length < previous:
			return fail("%s is shorter than the period before it; begin with the shortest, as in 24h,7d,4w", part)
		}
		k.periods, previous = append(k.periods, p), length
	}
	return k, nil
}

// Covers reports whether retention policy k keeps backups at least as long as the other policy does, and at the same or
// shorter intervals.
func (k Keep) Covers(other Keep) bool {
	for _, o := range other.periods {
		covers := func(p period) bool { return p.length() >= o.length() && p.unit.Length <= o.unit.Length }
		if k.Window < o.length() && !slices.ContainsFunc(k.periods, covers) {
			return false
		}
	}
	return k.Window >= other.Window
}

// longest returns the longest period of the policy.
func (k Keep) longest() time.Duration {
	if n := len(k.periods); n > 0 {
		return k.periods[n-1].length()
	}
	return k.Window
}

// String describes the policy in words.
func (k Keep) String() string {
	text := "every moment for " + units.DurationInWords(k.Window)
	for i, p := range k.periods {
		what := "one"
		if i == 0 {
			what = "one backup"
		}
		text += fmt.Sprintf(", %s per %s for %s", what, p.unit.Name, p.unit.Times(p.count))
	}
	return text
}

// Expired returns the backup files that the retention policy k no longer needs, in a safe order for deletion. The
// verified parameter names the newest verified full backup; retention periods count back from its time. Damaged and
// missing files provide no restore point, and expire at the end of their period.
//
// Nothing expires unless the verified backup is in s and undamaged. To guard against wrong clocks, Expired always keeps
// that backup, the undamaged full backup before it, and all changes since the older of the two.
func (s *Series) Expired(k Keep, verified string) []File {
	newest := slices.IndexFunc(s.Fulls, func(f File) bool { return f.Name == verified && !f.Health.Bad() })
	if newest < 0 {
		return nil
	}
	return s.expiredAt(k, newest, s.Fulls[newest].Time)
}

// expiredAt returns the files that have expired by now. It keeps s.Fulls[newest] and all later files.
func (s *Series) expiredAt(k Keep, newest int, now time.Time) []File {
	base := baseOfWindow(s.Fulls[:newest+1], now.Add(-max(k.Window, 1)))
	return s.expiredBefore(k, base, s.Fulls[base].To.Seq, now)
}

// expiredBefore returns the files that have expired by now, among s.Fulls[:base] and the changes before position seq.
func (s *Series) expiredBefore(k Keep, base int, seq uint64, now time.Time) (expired []File) {
	start := now.Add(-max(k.Window, 1))
	for _, f := range s.Changes {
		if f.To.Seq < seq && f.Time.Before(start) {
			expired = append(expired, f)
		}
	}
	kept := k.keptFulls(s.Fulls[:base], now)
	for i, f := range s.Fulls[:base] {
		if !kept[i] && f.Time.Before(start) {
			expired = append(expired, f)
		}
	}
	return expired
}

// Redundant returns the names of the backup files that are no longer needed: superseded empty files, and files that
// were merged into an intact larger file.
func (s *Series) Redundant() map[string]bool {
	names := map[string]bool{}
	for name := range s.Copies(func(f File) bool { return f.Health == Intact || f.Health == Archived && f.Added > 0 }) {
		names[name] = true
	}
	// An empty backup file only records that the store was unchanged up to the file's Time. It is redundant once a
	// later file starts from the same journal position.
	latest := map[journal.Position]time.Time{}
	for _, f := range s.Changes {
		if !f.Health.Bad() && f.Time.After(latest[f.From]) {
			latest[f.From] = f.Time
		}
	}
	for _, f := range s.Changes {
		if f.Empty() && f.Time.Before(latest[f.From]) {
			names[f.Name] = true
		}
	}
	return names
}

// Unwanted is like [Series.Expired], but excludes files needed by named restore points (holds), and files listed by
// [Series.Redundant]. The result may name files that are already missing.
func (s *Series) Unwanted(k Keep, verified string, holds []Hold) []File {
	return s.unheld(holds, func(s *Series) []File { return s.Expired(k, verified) })
}

// unheld applies expired to s without its redundant files, and returns the expired files that no hold needs.
func (s *Series) unheld(holds []Hold, expired func(*Series) []File) []File {
	redundant, held := s.Redundant(), map[string]bool{}
	s = s.withMissing().Without(func(name string) bool { return redundant[name] })
	// Keep the files that each named restore point needs. Plan both with and without the damaged files, since they may
	// be repaired.
	for _, c := range []*chains{newChains(s.Usable()), newChains(s)} {
		for _, h := range holds {
			p := c.plan(h.Moment())
			for f := range s.All {
				// If a named restore point lacks files, keep every file up to its position. Any of them may be needed
				// when the missing files are put back.
				if p == nil && f.From.Seq <= h.Position || f.Full && f.To.Seq == h.Position && f.Time.Equal(h.Time) {
					held[f.Name] = true
				}
			}
			if p != nil {
				held[p.full.Name] = true
				for _, j := range p.changes {
					held[j.file.Name] = true
				}
			}
		}
	}
	return slices.DeleteFunc(expired(s), func(f File) bool { return held[f.Name] })
}

// MarkOnlyFull sets State.OnlyFull on the full backups whose journal sequence number is below seq. The flag tells
// readers that the incremental backups between them have expired, and were not lost.
func (s *Series) MarkOnlyFull(seq uint64) {
	for i := 0; i < len(s.Fulls) && s.Fulls[i].To.Seq < seq; i++ {
		s.Fulls[i].OnlyFull = true
	}
}

// CheckMoment returns an error if the given moment can't be restored. It looks only at backup file names, and ignores
// files known to be damaged.
func (s *Series) CheckMoment(at Moment) error {
	c := newChains(s.Usable())
	if c.plan(at) == nil {
		return c.explain(at)
	}
	return nil
}

// baseOfWindow returns the index in fulls of the full backup that must be kept so that every moment after start can be
// restored. That is the last intact backup taken at or before start or, if there is none, a later one. The last element
// of fulls must be the newest verified backup.
func baseOfWindow(fulls []File, start time.Time) int {
	now := fulls[len(fulls)-1].Time
	base := slices.IndexFunc(fulls, func(f File) bool { return f.Time.After(start) && !f.Time.After(now) })
	if base < 0 { // the series has ended before start
		return len(fulls) - 1
	}
	for i, f := range slices.Backward(fulls[:base]) {
		if !f.Health.Bad() {
			base = i
			if !f.Time.After(start) {
				break
			}
		}
	}
	return base
}

// keptFulls reports for each full backup whether a rule of the retention policy, such as "daily for 7 days", keeps it.
//
// Each rule keeps the oldest backup of each hour, day or other unit. New backups never change which one is the oldest,
// so a backup that a weekly rule will need is not deleted earlier under a daily rule.
func (k Keep) keptFulls(fulls []File, now time.Time) []bool {
	kept := make([]bool, len(fulls))
	for _, p := range k.periods {
		first := p.bucket(now.Add(-p.length()))
		filled := map[int64]bool{}
		for i, f := range fulls {
			if bucket := p.bucket(f.Time); !bucket.Before(first) && !filled[bucket.Unix()] {
				kept[i], filled[bucket.Unix()] = true, !f.Health.Bad()
			}
		}
	}
	return kept
}
