package archive

import (
	"cmp"
	"context"
	"math"
	"path"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// Cause says why a series has replaced its parent.
type Cause string

// These are the values of [Cause].
const (
	Restored  Cause = ""         // a new cluster, which may run beside the original; also if the cause is unknown
	Recovered Cause = "recovery" // the same cluster, after it has lost its quorum
	Copied    Cause = "copy"     // one of two clusters that run on copies of the same disks
)

// Earlier is a series that a later one continues, directly or through others.
type Earlier struct {
	*Series
	End End // the series' end when it was replaced; any later files are another cluster's

	// Foreign says why the cluster of the later series must not change this series. It is empty if that cluster may.
	Foreign string
	// Quiet is how long the series must stay unchanged before its cluster counts as stopped.
	Quiet time.Duration

	downtime time.Duration // from End until the series was replaced
}

// Earlier returns the series of l that s continues, the newest first. A folder that was renamed is not among them.
//
// Only a recovered cluster may change an earlier series, because the operator has declared the rest of the cluster lost.
// A restored cluster may be a test, and a silent original may only be paused or cut off from the target.
func (l Lineage) Earlier(s *Series) (line []Earlier) {
	var e Earlier // e.Foreign carries over from each series to its parent
	for child := s; child.Origin != nil && child.Origin.Parent != "" && len(line) < len(l); child = e.Series {
		o := child.Origin
		i := slices.IndexFunc(l, func(p *Series) bool { return p.Name == o.Parent && p.ID() == o.Parent })
		if i < 0 {
			break
		}
		e.Series = l[i]
		end, known := o.Ancestors[o.Parent]
		if !known {
			end = e.Series.End()
		}
		settings := cmp.Or(e.Origin, o) // release 0.6.0 writes no origin
		e.End, e.downtime, e.Quiet = end, max(o.Began.Sub(end.Time), 0), settings.IdleQuiet
		if len(e.Changes) == 0 { // with only full backups, an idle cluster writes nothing for a whole window
			keep, _ := ParseKeep(settings.Keep)
			e.Quiet += keep.Window
		}
		switch {
		case e.Foreign != "":
		case o.Cause == Copied:
			e.Foreign = "another copy of this cluster may use it"
		case o.Cause != Recovered:
			e.Foreign = "it belongs to the original of a restore"
		case !known || !e.Catalog.Exists() && !e.isEmpty():
			e.Foreign = "its end or its holds are unknown"
		case !end.reaches(e.Series.End()):
			e.Foreign = "another cluster has written to it since"
		case l.hasRival(child):
			e.Foreign = "another series continues it too"
		}
		line = append(line, e)
	}
	return line
}

// hasRival reports whether another recovery has replaced the parent of s too.
func (l Lineage) hasRival(s *Series) bool {
	own := s.Origin
	return slices.ContainsFunc(l, func(other *Series) bool {
		o := other.Origin
		return o != nil && o.Series != own.Series && o.Parent == own.Parent && !other.isEmpty() &&
			o.Ancestors[o.Parent].reaches(own.Ancestors[o.Parent]) && o.Cause == Recovered
	})
}

// Unwanted is like [Series.Unwanted]. now is the time of the newest verified full backup of the later series.
//
// The time from the end of e until its replacement doesn't count toward retention. The last state of e is kept for the
// policy's longest period, because it may have writes that the later series lacks.
func (e Earlier) Unwanted(k Keep, now time.Time, holds []Hold) []File {
	now = now.Add(-e.downtime)
	return e.unheld(holds, func(s *Series) []File {
		if now.Sub(e.End.Time) > k.longest() {
			return s.expiredBefore(k, len(s.Fulls), math.MaxUint64, now)
		}
		if newest := s.lastIntactFull(); newest >= 0 {
			return s.expiredAt(k, newest, now)
		}
		return nil
	})
}

// lastIntactFull returns the index of the newest full backup that was read back without damage, or -1.
func (s *Series) lastIntactFull() int {
	for i, f := range slices.Backward(s.Fulls) {
		if f.Health == Intact {
			return i
		}
	}
	return -1
}

// Remove deletes what is left of a series that has no backups. directory says whether t has real folders.
func (s *Series) Remove(ctx context.Context, t target.Target, directory bool) error {
	names, err := listSafeguards(ctx, t, s.Name)
	if err != nil {
		return err
	}
	for _, id := range s.Catalogs {
		names = append(names, id.NameIn(s.Name))
	}
	// The origin and the marker come last, because the next attempt finds the series by them.
	for _, name := range append(names, path.Join(s.Name, originName), path.Join(s.Name, markerName)) {
		if err := t.Delete(ctx, name); err != nil {
			return err
		}
	}
	if directory {
		for _, folder := range slices.Concat(folders, []string{catalogFolder, safeguardsFolder, ""}) {
			_ = t.Delete(ctx, path.Join(s.Name, folder)) // fails if somebody has put other files there
		}
	}
	return nil
}
