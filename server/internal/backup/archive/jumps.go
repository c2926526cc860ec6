package archive

import (
	"context"
	"math"
	"slices"
	"time"
)

// Jumps lists the jumps in the wall clock used for backup timestamps, oldest first.
type Jumps struct {
	All       []Jump `json:"all,omitempty"`       // every jump; these apply to times that no majority has confirmed
	Confirmed []Jump `json:"confirmed,omitempty"` // jumps of most members' clocks; these apply to confirmed times
}

// Equal reports whether a and b hold the same jumps.
func (a Jumps) Equal(b Jumps) bool {
	return slices.Equal(a.All, b.All) && slices.Equal(a.Confirmed, b.Confirmed)
}

// Jump records that the wall clock was set from one time to another, both in UTC. Seq is the sequence number that the
// store's journal of changes had reached then. Nobody knows for how long the clock was wrong before it was set, so
// every journal entry up to Seq may have a wrong timestamp.
type Jump struct {
	Seq     uint64        `json:"position"`
	From    time.Time     `json:"from"`
	To      time.Time     `json:"to"`
	Restart bool          `json:"restart,omitempty"`    // the clock was set while the member was stopped
	Earlier time.Duration `json:"earlier_ns,omitempty"` // total size of earlier jumps that are no longer listed
}

// Back returns how far the time went back. It is negative for a jump forward.
func (j Jump) Back() time.Duration { return j.From.Sub(j.To) }

// addTo returns d plus the absolute size of the jump, capped to prevent overflow.
func (j Jump) addTo(d time.Duration) time.Duration { return d + min(j.Back().Abs(), math.MaxInt64/2-d) }

// AppendJump returns a copy of jumps with j appended. It drops the oldest jump if there are more than eight.
func AppendJump(jumps []Jump, j Jump) []Jump {
	if jumps = append(slices.Clone(jumps), j); len(jumps) <= 8 {
		return jumps
	}
	jumps[1].Earlier = jumps[0].addTo(jumps[0].Earlier)
	return jumps[1:]
}

// jumpError estimates how far clock jumps may have skewed the timestamps around the restore time.
func (l *locator) jumpError(ctx context.Context) (d time.Duration) {
	jumps := l.chains.series.Catalog.Jumps.All
	if l.confirmed() {
		jumps = l.chains.series.Catalog.Jumps.Confirmed
	}
	if len(jumps) > 0 && l.last.Position.Seq <= jumps[0].Seq {
		d = jumps[0].Earlier
	}
	var previous Jump
	for _, j := range slices.Concat(jumps, l.unrecordedJumps(ctx, jumps)) {
		// If a clock is set back from 10:05 to 10:00, the times in between occur twice, so a restore time among them is
		// ambiguous. The exception is a jump that undoes a jump forward, which had skipped those times.
		undoes := (previous.Back() + j.Back()).Abs() <= ClockTolerance
		ambiguous := !undoes && l.at.Time.After(j.To) && l.at.Time.Before(j.From) && !l.isFuture(j.From)
		// Ignore a clock jump to or from the far future, where it is obvious which side is wrong. Backup files with
		// such timestamps are handled by recordedError.
		decided := !l.confirmed() && (l.isCertainlyWrong(j.From) || l.isCertainlyWrong(j.To))
		if !decided && (l.last.Position.Seq <= j.Seq || ambiguous) {
			d = j.addTo(d)
		}
		previous = j
	}
	return d
}

// unrecordedJumps infers a clock jump from each backup file that is dated before its predecessor, unless a recorded
// jump explains the dates. Jumps go unrecorded if the backup catalog is lost or was written by release 0.4.0. It is
// then unknown which timestamps are wrong, so an inferred jump applies to all files.
func (l *locator) unrecordedJumps(ctx context.Context, recorded []Jump) (jumps []Jump) {
	var last File // the file with the highest To.Seq so far; of several, the one with the latest time
	for _, f := range l.chains.series.Changes {
		// Skip a backup file that has no new entries. It may be a second upload of the same entries, so an earlier time
		// on it doesn't prove that the clock has jumped.
		if f.To.Seq <= last.To.Seq {
			if f.To == last.To && f.Time.After(last.Time) {
				last = f
			}
			continue
		}
		previous, j := last, Jump{Seq: math.MaxUint64, From: last.Time, To: f.Time}
		last = f
		explains := func(r Jump) bool { return r.Seq >= f.From.Seq && r.Back()+restartMargin >= j.Back() }
		if j.Back() <= 2*ClockTolerance || slices.ContainsFunc(recorded, explains) {
			continue
		}
		outvoted := false                          // the requested time is confirmed, but one of the two files is not
		for _, file := range []File{previous, f} { // f comes last, so it decides j.To
			j.To = file.Time // stays if the file can't be read
			confirmed := true
			_ = readFile(ctx, l.target, &file, func(r *reader) error {
				_, err := r.finish()
				if err == nil { // the name has an earlier time if the file was shipped without a quorum
					j.To, confirmed = time.Unix(0, r.header.Now), r.clocks().Confirmed
				}
				return err
			})
			outvoted = outvoted || l.confirmed() && !confirmed
		}
		if j.Back() > 0 && !outvoted {
			jumps = append(jumps, j)
		}
	}
	return jumps
}
