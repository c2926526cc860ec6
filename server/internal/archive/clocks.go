package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/units"
)

// ErrClocks is wrapped by the error of a restore to a time at which the members' clocks disagreed, so that the state at
// that time is ambiguous.
var ErrClocks = errors.New("clocks disagree")

// maxCommitDelay is the longest plausible delay between a journal entry's timestamp and its commit. A longer one means
// that a clock was wrong.
const maxCommitDelay = 30 * time.Second

// SmallJump is the largest clock jump that may go unnoticed in the timestamps of backup file names. A jump this small
// looks like the normal pause between two uploads, so the uploading member records it inside the file, in [Clocks].
const SmallJump = time.Minute

// skew is evidence that the clock of the member that uploaded a backup file differed from another clock.
type skew struct {
	uploader time.Time     // a reading of the uploading member's clock
	offset   time.Duration // how far the other clock was ahead at least; negative: behind
	slack    time.Duration // how much larger the difference may have been
	other    string        // names the other clock
}

// largest returns the largest possible difference between the two clocks.
func (k skew) largest() time.Duration {
	if k.offset < 0 {
		return k.offset - k.slack
	}
	return k.offset + k.slack
}

// excess returns how far stamp, an entry's timestamp, lies outside the period in which the entries of the backup file s
// were committed. The result is positive after that period and negative before it. It is 0 if the distance is at most
// [ClockTolerance].
func (s *shipment) excess(stamp int64) time.Duration {
	if d := time.Duration(stamp - s.entryTime(stamp)); stamp != 0 && d.Abs() > ClockTolerance {
		return d
	}
	return 0
}

// length returns the length of the period in which the journal entries of the backup file s were committed.
func (s *shipment) length() time.Duration { return time.Duration(s.Now - s.start()) }

// hasRightStamp reports whether stamp, the timestamp of an entry in the backup file s, can be trusted although the
// member that uploaded s had a wrong clock. That is so if stamp disagrees with the uploader's clock, and lies in the
// period in which s must really have been written, judging by the names of the neighboring files.
func (s *shipment) hasRightStamp(stamp int64) bool {
	return s.wrong != nil && s.excess(stamp) != 0 && s.wrong.contains(time.Unix(0, stamp))
}

// skewOf estimates how much two members' clocks differed, from an entry whose timestamp lies outside the period that
// its backup file s covers by the uploading member's clock.
func (s *shipment) skewOf(stamp int64) skew {
	const other = "that of a member that received a write"
	return skew{time.Unix(0, s.entryTime(stamp)), s.excess(stamp), min(s.length(), time.Minute), other}
}

// checkClocks returns an error if a wrong clock makes it uncertain whether some backed-up write happened before or
// after the time that the user wants to restore.
func (l *locator) checkClocks() error {
	at := l.at.Time
	for _, e := range []*timedEntry{l.last, l.next} {
		if e == nil {
			continue
		}
		s := l.shipments[e.shipment]
		if p := l.wrongPeriodOf(e); p != nil && p.contains(at) && !endedBefore(p, at, l.shipments[e.shipment+1:]) {
			return errStepBack(at, p.step, p.from.Revision, p.to.Revision)
		}
		if s.wrong != nil && s.wrong.step.size() > SmallJump {
			continue
		}
		crosses := func(t time.Time) bool { return t.After(at) == (e == l.last) }
		for _, k := range l.skewsAround(e.shipment) {
			if slices.ContainsFunc(l.otherTimes(e, k), crosses) {
				return l.errSkew(k)
			}
		}
	}
	if l.last == nil {
		if p := l.chains.times.wrong[l.plan.full.Name]; p != nil && p.contains(at) && !endedBefore(p, at, l.shipments) {
			return errStepBack(at, p.step, p.from.Revision, p.to.Revision)
		}
		return nil
	}
	if full := l.plan.full; l.last.Time.Sub(at) > ClockTolerance {
		return l.errSkew(skew{uploader: full.Time, offset: l.last.Time.Sub(full.Time), other: "that of an earlier change"})
	}
	// If a clock has jumped over the time, it may have been behind until then.
	for _, s := range l.shipments[l.last.shipment:] {
		since, jump := time.Unix(0, s.Since), -s.clocks.Other
		jumped := jump > 0 && s.Since != 0 && s.length() >= jump && at.After(since) && at.UnixNano() < s.Now
		if jumped && s.wrong == nil && l.last.Time.Add(jump).After(at) && !l.isImpossible(since.Add(jump)) {
			return l.errSkew(skew{uploader: since, offset: jump, other: "the same clock, after a jump,"})
		}
	}
	return nil
}

// wrongPeriodOf checks whether the backed-up entry e got its timestamp while a member's clock was wrong, so that its
// true time is unknown. If so, it returns the period during which that clock was wrong, and otherwise nil.
func (l *locator) wrongPeriodOf(e *timedEntry) *wrongPeriod {
	s := l.shipments[e.shipment]
	if s.hasRightStamp(e.stamp) {
		return nil
	}
	if s.wrong == nil && e.shipment > 0 { // the first file after a period may have entries from it
		if p := l.shipments[e.shipment-1].wrong; p != nil && time.Duration(s.Now-e.stamp) >= p.step.size() {
			return p
		}
	}
	return s.wrong
}

// endedBefore reports whether a later file of changes shows that the clock that was wrong during p was corrected before
// the given time.
func endedBefore(p *wrongPeriod, at time.Time, later []*shipment) bool {
	return slices.ContainsFunc(later, func(s *shipment) bool {
		return s.wrong == nil && s.length() < p.step.size() && s.Since <= at.UnixNano()
	})
}

// skewsAround returns the clock differences that may make the timestamps in the i-th file of changes wrong.
func (l *locator) skewsAround(i int) (skews []skew) {
	s := l.shipments[i]
	now := time.Unix(0, s.Now)
	if d := s.clocks.Other; d != 0 {
		skews = append(skews, skew{uploader: now, offset: d, other: "another member's, or its own before a jump,"})
	}
	if d := l.opt.ReaderAhead; d != 0 && !s.clocks.Confirmed {
		skews = append(skews, skew{uploader: now, offset: d, other: "this machine's, if it differed as it does now,"})
	}
	if !s.clocks.Confirmed {
		skews = append(skews, l.smallJumpsAround(i)...)
	}
	// The uploading member's own stamps never contradict its clock, so the files nearby count too.
	first, last := i, i
	if !s.clocks.Compared {
		for first > max(i-nearbyFiles, 0) && sameClock(l.shipments[first-1], l.shipments[first]) {
			first--
		}
		for last < min(i+nearbyFiles, len(l.shipments)-1) && sameClock(l.shipments[last], l.shipments[last+1]) {
			last++
		}
	}
	var late []skew
	for _, s := range l.shipments[first : last+1] {
		if s.excess(s.maxStamp) > 0 {
			skews = append(skews, s.skewOf(s.maxStamp))
		}
		// An early stamp may be from a slow commit. If commits are slow again and again, so is the commit with which
		// the uploading member records each file, and the files are at least that far apart.
		if delay := -s.excess(s.minStamp); delay > maxCommitDelay {
			skews = append(skews, s.skewOf(s.minStamp))
		} else if delay > s.length() {
			late = append(late, s.skewOf(s.minStamp))
		}
	}
	if len(late) > 1 {
		skews = append(skews, late...)
	}
	return skews
}

// smallJumpsAround returns the small clock jumps that the files of changes near l.shipments[i] record. The clock may
// have been wrong before or after each jump.
func (l *locator) smallJumpsAround(i int) (skews []skew) {
	const restart = 5 * time.Second // a clock that went back during a restart did so by more than the files show
	for j := max(i-nearbyFiles, 0); j <= min(i+nearbyFiles, len(l.shipments)-1); j++ {
		s := l.shipments[j]
		back := cmp.Or(s.clocks.Other, max(time.Duration(s.Since-s.Now), 0))
		if back.Abs() <= ClockTolerance || back.Abs() > SmallJump {
			continue
		}
		if now := time.Unix(0, s.Now); j > i {
			skews = append(skews, skew{now.Add(back), -back, restart, "the same clock, after a jump,"})
		} else {
			skews = append(skews, skew{now, back, restart, "the same clock, before a jump,"})
		}
	}
	return skews
}

// sameClock reports whether the uploader's clock seems not to have jumped between two consecutive files of changes.
func sameClock(a, b *shipment) bool {
	pause := time.Duration(b.Now - a.Now)
	lead := max(a.excess(a.maxStamp), -b.excess(b.minStamp))
	return a.wrong == b.wrong && pause >= -ClockTolerance && (lead < time.Minute || pause < lead)
}

// otherTimes returns the times at which the backed-up entry e may really have been written, given that two members'
// clocks differed by k and either may be the wrong one. The result is not sorted.
func (l *locator) otherTimes(e *timedEntry, k skew) (times []time.Time) {
	s := l.shipments[e.shipment]
	outside := s.excess(e.stamp) != 0
	// The other clock may be wrong, and may have stamped e.
	if corrected := e.stamp - int64(k.largest()); s.excess(corrected).Abs() <= k.slack {
		times = append(times, time.Unix(0, s.entryTime(corrected)))
	}
	if outside && k.slack > 0 && s.clocks.Other == 0 {
		times = append(times, time.Unix(0, s.start()), time.Unix(0, s.Now))
	}
	// The uploading member's clock may be wrong.
	switch {
	case s.clocks.Confirmed || l.isImpossible(k.uploader.Add(k.offset)):
	case outside:
		times = append(times, time.Unix(0, e.stamp))
	default:
		times = append(times, e.Time.Add(k.largest()))
	}
	return times
}

// isImpossible reports whether a clock that showed t must have been wrong, because t is still far in the future.
func (l *locator) isImpossible(t time.Time) bool {
	return time.Until(t) > 24*time.Hour && time.Until(l.at.Time) <= ClockTolerance
}

// errSkew returns the error for a restore time that the clock difference k makes ambiguous.
func (l *locator) errSkew(k skew) error {
	at := l.at.Time
	low, high := l.chains.revisionsAround(at.Add(-max(k.largest(), 0)), at.Add(-min(k.largest(), 0)))
	byUploader := l.plan.full.Revision
	if l.last != nil {
		byUploader = max(byUploader, l.last.Revision)
	}
	candidates := fmt.Sprintf("revision %d by the uploading member's clock", byUploader)
	if l.byStamps != 0 && l.byStamps != byUploader {
		candidates += fmt.Sprintf(", revision %d by the times of the writes", l.byStamps)
	}
	return fmt.Errorf("%w: the uploading member's clock showed %s when %s showed %s; "+
		"the state at %s is one of the revisions %d to %d (%s)",
		ErrClocks, formatReading(k.uploader, at), k.other, formatReading(k.uploader.Add(k.offset), at),
		units.FormatTime(at), min(low, byUploader), max(high, byUploader), candidates)
}

// errStepBack returns the error for a restore time that is ambiguous because a clock was set back.
func errStepBack(at time.Time, s stepBack, low, high int64) error {
	return fmt.Errorf("%w: the uploading member's clock showed %s at revision %d, and then %s at revision %d; "+
		"the state at %s is one of the revisions %d to %d",
		ErrClocks, formatReading(s.before.Time, at), s.before.Revision, formatReading(s.after.Time, at), s.after.Revision,
		units.FormatTime(at), low, high)
}

// formatReading formats the reading of a clock in the zone of the requested time.
func formatReading(t, at time.Time) string {
	return units.FormatTime(t.Round(time.Second).In(at.Location()))
}

// checkSteps returns an error if a clock was set back, so that the time at occurs twice in the backup series.
func (c *chains) checkSteps(at time.Time) error {
	for _, s := range c.times.unexplained {
		if !at.Before(s.after.Time) && !at.After(s.before.Time) {
			low, high := c.revisionsAround(s.after.Time, s.before.Time.Add(s.size()))
			return errStepBack(at, s, low, high)
		}
	}
	return nil
}

// checkFuture returns an error if the restore time is in the past, but the next backup files are dated in the future.
// Such files can't show what had happened until that time.
func (c *chains) checkFuture(at, now time.Time) error {
	if at.IsZero() || at.After(now.Add(ClockTolerance)) {
		return nil
	}
	var next *File
	for f := range c.series.All {
		if !c.times.earliest(f).Before(at) && (next == nil || f.Time.Before(next.Time)) {
			next = f
		}
	}
	if next == nil || next.Time.Sub(now) < time.Minute || c.times.wrong[next.Name] != nil {
		return nil
	}
	low, _ := c.revisionsAround(at, at)
	return fmt.Errorf("%w: the uploading member's clock has already shown %s, but this machine's shows %s; "+
		"the state at %s is one of the revisions %d to %d, if it is on the target",
		ErrClocks, formatReading(next.Time, at), formatReading(now, at), units.FormatTime(at), low, c.newest().Revision)
}

// explainByClock returns an error if a wrong clock may be why no backup files cover the requested time, and otherwise
// nil.
func (x *extraction) explainByClock(ctx context.Context) error {
	c, at := x.chains, x.at.Time
	for f := range c.series.All {
		if p := c.times.wrong[f.Name]; p != nil && p.contains(at) {
			return errStepBack(at, p.step, p.from.Revision, p.to.Revision)
		}
	}
	windows := c.windows()
	if len(windows) == 0 {
		return nil
	}
	first, last := windows[0].First, windows[len(windows)-1].Last
	edge := last
	if at.Before(first.Time) {
		edge = first
	} else if !at.After(last.Time) {
		return nil
	}
	l := &locator{extraction: new(*x)}
	if l.plan = c.plan(Moment{Seq: edge.Position.Seq}); l.plan == nil {
		return nil
	}
	if l.plan.at = x.at; l.readAll(ctx) != nil {
		return nil
	}
	for i, s := range l.shipments {
		for _, k := range l.skewsAround(i) {
			shifted := at.Add(-k.largest())
			if !s.clocks.Confirmed && shifted.Compare(edge.Time) != at.Compare(edge.Time) {
				return l.errSkew(k)
			}
		}
	}
	return nil
}

// revisionsAround returns the lowest and the highest revision that the cluster can have had in a period, according to
// the names of the backup files.
func (c *chains) revisionsAround(from, to time.Time) (low, high int64) {
	files := inWrittenOrder(c.series)
	for _, f := range files {
		if c.times.latest(f).After(from) {
			break
		}
		low = f.Revision
	}
	for _, f := range slices.Backward(files) {
		if c.times.earliest(f).Before(to) {
			break
		}
		high = f.Revision
	}
	return cmp.Or(low, files[0].Revision), cmp.Or(high, files[len(files)-1].Revision)
}
