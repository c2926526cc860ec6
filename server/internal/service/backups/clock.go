package backups

import (
	"context"
	"fmt"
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
