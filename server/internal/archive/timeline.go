package archive

import (
	"cmp"
	"slices"
	"time"
)

// ClockTolerance is the difference up to which two clocks count as agreeing.
const ClockTolerance = time.Second

// timeline records the clock jumps that the names of backup files reveal. Each name has a timestamp and a sequence
// number, and the sequence numbers give the true order. So if a later file has an earlier timestamp, the clock was
// wrong for one of the two files.
type timeline struct {
	wrong map[string]*wrongPeriod // by the names of its files
	// unexplained lists the backward clock jumps for which the file names don't show whether the clock was wrong before
	// or after.
	unexplained []stepBack
	// edges has the names of the backup files just before and after a clock jump. They are not merged, because that
	// would hide the jump.
	edges map[string]bool
}

// stepBack is a backward clock jump: two consecutive backup files of which the second has the earlier time.
type stepBack struct{ before, after *File }

func (s stepBack) size() time.Duration { return s.before.Time.Sub(s.after.Time) }

// wrongPeriod describes consecutive backup files that were written while a clock was wrong.
type wrongPeriod struct {
	step     stepBack // the evidence
	from, to Point    // the files before and after the period; their Time is zero if there is none
}

// contains reports whether the files of p may have been written at t.
func (p *wrongPeriod) contains(t time.Time) bool {
	return t.After(p.from.Time) && (p.to.Time.IsZero() || t.Before(p.to.Time))
}

// newTimeline looks for clock jumps in the timestamps of the backup file names of s. now is the caller's current time.
//
// A clock that goes wrong and is corrected jumps twice, once in each direction. The backward jump shows as a timestamp
// that decreases. The forward jump shows as a pause between two files that is at least as long. The files between the
// two jumps have wrong timestamps. If there is such a pause both before and after the backward jump, the files on
// neither side are trusted.
func newTimeline(s *Series, now time.Time) timeline {
	t := timeline{wrong: map[string]*wrongPeriod{}, edges: map[string]bool{}}
	var good []*File
	for rest := inWrittenOrder(s); len(rest) > 0; {
		if len(good) == 0 || good[len(good)-1].Time.Sub(rest[0].Time) <= ClockTolerance {
			good, rest = append(good, rest[0]), rest[1:]
			continue
		}
		step := stepBack{good[len(good)-1], rest[0]}
		if !step.isCertain(good, rest[1:]) {
			rest = rest[1:]
			continue
		}
		t.edges[step.before.Name], t.edges[step.after.Name] = true, true
		ahead, behind := step.filesAhead(good), step.filesBehind(rest)
		switch future := now.Add(ClockTolerance); {
		case step.before.Time.After(future) && !step.after.Time.After(future) && (ahead > 0 || behind == 0):
			ahead, behind = cmp.Or(ahead, step.filesInFuture(good, future), len(good)), 0
		case ahead+behind > 0:
		case rest[len(rest)-1].Time.Before(good[0].Time):
			behind = len(rest)
		default:
			t.unexplained = append(t.unexplained, step)
			good, rest = append(good, rest[0]), rest[1:]
			continue
		}
		wrong := slices.Concat(good[len(good)-ahead:], rest[:behind])
		good, rest = good[:len(good)-ahead], rest[behind:]
		t.addPeriod(step, good, wrong, rest)
	}
	return t
}

// addPeriod records backup files that were written with a wrong clock. They lie between the files before and after.
func (t timeline) addPeriod(step stepBack, before, wrong, after []*File) {
	first, last := wrong[0], wrong[len(wrong)-1]
	p := &wrongPeriod{step: step, from: Point{Revision: first.Revision}, to: Point{Revision: last.Revision}}
	t.edges[first.Name] = true
	if n := len(before); n > 0 {
		p.from, t.edges[before[n-1].Name] = before[n-1].point(), true
	}
	if len(after) > 0 {
		p.to, t.edges[last.Name], t.edges[after[0].Name] = after[0].point(), true, true
	}
	for _, f := range wrong {
		t.wrong[f.Name] = p
	}
}

// inWrittenOrder returns the backup files of s, sorted by the journal position at which they end. At the same position,
// empty files come last.
func inWrittenOrder(s *Series) []*File {
	return slices.SortedFunc(s.All, func(a, b *File) int {
		return cmp.Or(cmp.Compare(a.To.Seq, b.To.Seq), cmp.Compare(a.From.Seq, b.From.Seq), a.Time.Compare(b.Time))
	})
}

// isCertain reports whether s, a pair of consecutive backup files whose timestamps decrease, proves that a clock
// jumped. earlier holds the files up to and including s.before, and later holds those after s.after.
//
// A decrease can be harmless, because a file with entries may be dated well before its upload, for example if the
// cluster had no quorum. But with a steady clock, it is never dated before the file of changes that it continues.
func (s stepBack) isCertain(earlier, later []*File) bool {
	switch a, b := s.before, s.after; {
	case a.To.Seq == b.To.Seq && (!b.Empty() || a.To != b.To): // either may have been written first
		for _, f := range slices.Backward(earlier) {
			if f.To.Seq < b.To.Seq {
				return b.Full && f.Time.Sub(b.Time) > ClockTolerance
			}
		}
		return false
	case b.From == b.To, a.From != a.To && a.To == b.From, s.size() > 24*time.Hour:
		return true
	}
	return len(later) > 0 && later[0].Time.After(s.after.Time) && s.before.Time.Sub(later[0].Time) > ClockTolerance
}

// reaches reports whether a pause between backup files is near enough to the backward clock jump s to be taken for the
// forward jump of the same clock. The distance may be up to 100 times the size of s. Without this limit, a clock
// correction of two seconds would match any old idle period, and all files since then would be distrusted.
func (s stepBack) reaches(distance time.Duration) bool { return distance/100 <= s.size() }

// filesAhead returns how many backup files before the backward jump were written while the clock was ahead. It counts
// back to the last pause that matches the jump, and returns 0 if there is none.
func (s stepBack) filesAhead(before []*File) int {
	for i := len(before) - 1; i > 0 && s.reaches(s.before.Time.Sub(before[i].Time)); i-- {
		if before[i].Time.Sub(before[i-1].Time) >= s.size() && !before[i-1].Time.After(s.after.Time) {
			return len(before) - i
		}
	}
	return 0
}

// filesInFuture counts the backup files just before the backward clock jump s that are dated later than now. It returns
// 0 unless they follow a long pause, which suggests that the clock had jumped ahead. A pause of half the size of s
// suffices, because files that end at the same entry may be sorted in the wrong order.
func (s stepBack) filesInFuture(before []*File, now time.Time) int {
	for i := len(before) - 1; i > 0 && before[i].Time.After(now); i-- {
		if !before[i-1].Time.After(now) && before[i].Time.Sub(before[i-1].Time) >= s.size()/2 {
			return len(before) - i
		}
	}
	return 0
}

// filesBehind returns how many backup files after the backward jump were written while the clock was behind. It counts
// up to the first pause that matches the jump, and returns 0 if there is none.
func (s stepBack) filesBehind(after []*File) int {
	for i := 1; i < len(after) && s.reaches(after[i-1].Time.Sub(s.after.Time)); i++ {
		if after[i].Time.Sub(after[i-1].Time) >= s.size() && !after[i].Merged {
			return i
		}
	}
	return 0
}

// earliest returns the timestamp in the name of the backup file f. If that timestamp came from a wrong clock, it
// returns a lower bound of the true time instead.
func (t timeline) earliest(f *File) time.Time {
	if p := t.wrong[f.Name]; p != nil {
		return p.from.Time
	}
	return f.Time
}

// latest returns the timestamp in the name of the backup file f. If that timestamp came from a wrong clock, it returns
// the next correct timestamp of a file instead or, if none follows, the last correct one.
func (t timeline) latest(f *File) time.Time {
	if p := t.wrong[f.Name]; p != nil {
		return cmp.Or(p.to.Time, p.from.Time.Add(1))
	}
	return f.Time
}
