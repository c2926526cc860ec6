package archive

import (
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/units"
)

// ErrNoRestorePoint means that the backups can't restore the requested time or revision. It is returned wrapped.
var ErrNoRestorePoint = errors.New("no such restore point")

// explain returns the error for a time or revision that the backups can't restore. It names the nearest restore points.
func (c *chains) explain(at Moment) error {
	zone := time.Local
	if !at.Time.IsZero() {
		zone = at.Time.Location()
	}
	when := func(p Point) string { return units.FormatTime(p.Time.In(zone)) }
	show := func(p Point) string { return fmt.Sprintf("%s (revision %d)", when(p), p.Revision) }
	fail := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrNoRestorePoint, fmt.Sprintf(format, args...))
	}
	newest := c.newest()
	moment := "the newest state, " + show(newest) + ","
	switch {
	case !at.Time.IsZero():
		moment = units.FormatTime(at.Time)
	case at.Revision != 0:
		moment = fmt.Sprintf("revision %d", at.Revision)
	case at.Seq != 0:
		moment = fmt.Sprintf("position %d", at.Seq)
	}

	windows := c.windows()
	next := 0 // the first window after the moment
	for next < len(windows) && at.compare(windows[next].First) >= 0 {
		next++
	}
	switch {
	case len(c.series.Fulls) == 0:
		return fail("there is no full backup yet")
	case len(windows) == 0:
		return fail("no full backup can be read")
	case next == 0:
		return fail("%s is before the first restore point, which is %s", moment, show(windows[0].First))
	}
	before := windows[next-1].Last
	switch {
	case at.compare(before) <= 0 || next == len(windows) && before.Position == newest.Position && at == Moment{}:
		return fail("the files around %s don't continue each other: two copies of the cluster have written them, "+
			"or a clock was wrong; the full backup before it is %s", moment, show(windows[next-1].First))
	case next < len(windows) && windows[next-1].OnlyFull:
		after := windows[next].First
		return fail("%s is between two full backups, and the changes between them (%s) have expired or were not shipped; "+
			"the nearest restore points are %s and %s", moment, revisionsBetween(before, after), show(before), show(after))
	case next < len(windows):
		after := windows[next].First
		return fail("%s is in a gap of the backups: the changes from %s to %s are missing (%s); "+
			"the nearest restore points are %s and %s",
			moment, when(before), when(after), revisionsBetween(before, after), show(before), show(after))
	case before.Position != newest.Position && (at == Moment{} || at.compare(newest) <= 0):
		return fail("%s follows a gap in the backups: changes between %s and %s are missing (%s), "+
			"and no full backup follows; the last restore point is %s",
			moment, when(before), when(newest), revisionsBetween(before, newest), show(before))
	case at.Revision != 0:
		return fail("%s is newer than the backups; the last restore point is %s", moment, show(before))
	}
	return fail("%s is after the last restore point, which is %s", moment, show(before))
}

// DescribeLostEnd returns a message saying that the newest backup files are missing. The lost range runs from last, the
// newest remaining restore point, to known, the newest one known to have existed.
func DescribeLostEnd(last, known Point) string {
	return fmt.Sprintf("the changes up to %s (%s): the backups had a newer state, but its files are gone",
		units.FormatTime(known.Time.Local()), revisionsBetween(last, known))
}

// revisionsBetween describes the revisions in the range (a, b].
func revisionsBetween(a, b Point) string {
	switch {
	case b.Revision <= a.Revision:
		return "no keys have changed"
	case b.Revision == a.Revision+1:
		return fmt.Sprintf("revision %d", b.Revision)
	}
	return fmt.Sprintf("revisions %d to %d", a.Revision+1, b.Revision)
}
