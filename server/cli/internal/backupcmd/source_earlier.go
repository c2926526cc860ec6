package backupcmd

import (
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// A recovery or a restore begins a new series. A command reads each moment from the series that was current then.

// period is one series in the history of a cluster.
type period struct {
	name     string
	target   target.Target
	series   *archive.Series
	end      archive.End   // zero for the current series
	uploaded archive.Point // see Source.Uploaded
}

// use makes b read the series b.periods[i].
func (b *Source) use(i int) {
	if b.Series != nil {
		b.periods[b.used].series = b.Series // b.Series may be a newer listing
	}
	p := b.periods[i]
	b.used, b.Name, b.Target, b.Series, b.Uploaded = i, p.name, p.target, p.series, p.uploaded
}

// periodOf returns the index of the series that contains the time or revision at. If a revision was lost in a recovery
// and then used again, periodOf chooses the later series.
func (b *Source) periodOf(at archive.Moment) (i int) {
	for ; i+1 < len(b.periods); i++ {
		end, windows := b.periods[i+1].end, b.periods[i].series.Windows()
		byTime := !at.Time.IsZero() && !at.Time.After(end.Time)
		byRevision := at.Revision != 0 && at.Revision <= end.Revision
		if len(windows) > 0 {
			first := windows[0].First
			byTime, byRevision = byTime && at.Time.Before(first.Time), byRevision && at.Revision < first.Revision
		}
		if !byTime && !byRevision {
			break
		}
	}
	return i
}

// periodOfHold returns the index of the newest series that has the named hold, or -1.
func (b *Source) periodOfHold(name string) int {
	return slices.IndexFunc(b.periods, func(p period) bool {
		_, ok := p.series.Hold(name)
		return ok
	})
}

// parseMoment is like [archive.Series.ParseMoment], but also returns the index of the series that has the moment.
func (b *Source) parseMoment(text string, now time.Time) (at archive.Moment, i int, err error) {
	i = b.periodOfHold(text)
	if at, err = b.periods[max(i, 0)].series.ParseMoment(text, now); i < 0 {
		i = b.periodOf(at)
	}
	return at, i, err
}

// isAmbiguous reports whether the selected moment may be in more than one of the series on a target. line lists the
// series that the newest series continues.
func (b *Source) isAmbiguous(all []*archive.Series, line []archive.Earlier) bool {
	if b.Moment == (archive.Moment{}) && b.hold == "" {
		return false
	}
	unrelated, matching := -1, 0 // start at -1, because line lacks the newest series
	for _, s := range all {
		if !slices.ContainsFunc(line, func(e archive.Earlier) bool { return e.Series == s }) {
			unrelated++
		}
		if b.Moment.Revision != 0 && s.CheckMoment(b.Moment) == nil {
			matching++
		}
	}
	return unrelated > 0 || matching > 1 || b.Moment.Seq != 0
}

// mayRepeat reports whether a series after the one in use may also contain the changes at the given position.
func (b *Source) mayRepeat(at journal.Position) bool {
	return slices.ContainsFunc(b.periods[:b.used], func(p period) bool {
		return len(p.series.Changes) > 0 && p.series.Changes[0].From.Seq < at.Seq
	})
}

// isReused reports whether a later series than the one in use has reused the revision; see periodOf.
func (b *Source) isReused(revision int64) bool {
	return b.used > 0 && b.periodOf(archive.Moment{Revision: revision}) < b.used
}
