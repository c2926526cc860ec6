package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kvshared/journal"
	"github.com/musterhq/muster/server/internal/archive"
)

// dissent is the largest disagreement between clocks that files of changes must still record. It outlasts the
// disagreement, because the entries from that time may be shipped much later, and empty files are deleted.
type dissent struct {
	mu   sync.Mutex
	size time.Duration
	seq  uint64 // the end of the journal when clocks last disagreed
}

// noteDissent records that another clock is ahead by d.
func (s *backups) noteDissent(d time.Duration) {
	j := s.journal.State()
	s.dissent.mu.Lock()
	defer s.dissent.mu.Unlock()
	if j.Start.Seq > s.dissent.seq || d.Abs() > s.dissent.size.Abs() {
		s.dissent.size = d
	}
	s.dissent.seq = j.End.Seq
}

// readClock returns the cluster's time, from which commands and backup files get their timestamps.
func (s *backups) readClock(ctx context.Context) cluster.Time {
	t := s.Node.ClusterTime(ctx)
	if t.Dissent != 0 {
		s.noteDissent(t.Dissent)
	}
	return t
}

// timeOfFile returns the current time and the state of the clocks, for a file of changes that begins at from.
// since is the time of the previous file.
func (s *backups) timeOfFile(ctx context.Context, from journal.Position, since time.Time) (time.Time, archive.Clocks) {
	t := s.readClock(ctx)
	if back := since.Sub(t.Now); back > archive.ClockTolerance && !t.Confirmed { // the clock was set during a restart
		s.noteDissent(back)
	}
	s.dissent.mu.Lock()
	defer s.dissent.mu.Unlock()
	if s.dissent.size != 0 && from.Seq <= s.dissent.seq {
		return t.Now, archive.Clocks{Compared: true, Other: s.dissent.size}
	}
	return t.Now, archive.Clocks{Compared: true, Confirmed: t.Confirmed}
}

const (
	// maxJumps limits progress.Jumps.
	maxJumps = 8
	// correctionPeriod is for how long after a jump back a restart counts as its possible correction.
	correctionPeriod = 7 * 24 * time.Hour
)

// noteJump records a jump if another clock contradicts the current time t, or if the last shipment is dated after t.
// writer identifies the uploader's process.
func (e *edit) noteJump(t cluster.Time, writer string) {
	j := archive.Jump{Seq: e.journal.End.Seq, From: t.Now.Add(t.Dissent).UTC(), To: t.Now.UTC()}
	last := cmp.Or(e.Shipped, &point{Time: t.Now}).Time
	if t.Dissent == 0 && last.After(t.Now) {
		disputed := slices.ContainsFunc(e.Jumps, func(old archive.Jump) bool { return old.Seq >= e.Shipped.Position.Seq })
		j.From, j.Confirmed = last.UTC(), t.Confirmed && !disputed
	}
	for i, old := range e.Jumps { // a jump forward during a restart looks like a pause
		if writer != e.ShippedBy && old.Back() > 0 && t.Now.Sub(last) >= old.Back() && last.Sub(old.To) < correctionPeriod {
			e.Jumps[i].Seq = j.Seq
		}
	}
	e.ShippedBy = writer
	switch n := len(e.Jumps); {
	case j.Back().Abs() <= archive.ClockTolerance:
	case n > 0 && t.Dissent != 0 && (e.Jumps[n-1].Back()-j.Back()).Abs() <= archive.ClockTolerance: // it still lasts
		e.Jumps[n-1].Seq = j.Seq
	case n < maxJumps:
		e.Jumps = append(e.Jumps, j)
	default: // the larger of the two oldest jumps stands for both
		a, b := e.Jumps[0], &e.Jumps[1]
		b.Seq, b.Confirmed = max(a.Seq, b.Seq), a.Confirmed || b.Confirmed
		if a.Back().Abs() > b.Back().Abs() {
			b.From, b.To = a.From, a.To
		}
		e.Jumps = append(e.Jumps[1:], j)
	}
}

// peekClock returns the cluster's time without waiting for other members.
func (s *backups) peekClock() cluster.Time {
	ctx, cancel := context.WithCancel(s.Context)
	cancel()
	return s.Node.ClusterTime(ctx)
}

// uploaderTime returns the time by which deadlines are checked. Of two clocks that disagree, it takes the one that is
// closer to the last time that the uploader has recorded.
func (s *backups) uploaderTime(st *state) time.Time {
	if !st.On {
		return s.Member.Clock.Now()
	}
	t, last := s.peekClock(), st.Since
	if st.Shipped != nil {
		last = st.Shipped.Time
	} else if st.Verified != nil {
		last = st.Verified.Time
	}
	return nearest(last, t.Now.Add(t.Dissent), t.Now)
}

// notesOnClocks returns a note for the backup status if clocks disagree, and no majority decides.
func (s *backups) notesOnClocks() []string {
	d := s.peekClock().Dissent
	if d == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the clock of %s has jumped, or differs from another member's, by %v: "+
		"--at refuses the times around changes, but --at-revision works", s.Node.Status().Self.Name, d.Abs().Round(time.Second))}
}
