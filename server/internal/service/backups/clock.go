package backups

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// dissent remembers the largest recent clock skew between members, so that incremental backups can flag their
// timestamps as unreliable. The affected changes may be uploaded long after the clocks agree again, so the skew is
// remembered until a non-empty backup file has recorded it. Empty files don't count, because they get deleted.
type dissent struct {
	mu   sync.Mutex
	size time.Duration
	seq  uint64 // the end of the journal when clocks last disagreed
}

// noteDissent records a clock skew of d, to be noted in the next incremental backups.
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
func (s *backups) readClock(ctx context.Context) clock.ClusterTime {
	t := s.Node.ClusterTime(ctx)
	if t.Dissent != 0 {
		s.noteDissent(t.Dissent)
	}
	return t
}

// timeOfFile returns the timestamp for an incremental backup, and how well the members' clocks agree. It takes the
// backup's starting position and the previous file's timestamp.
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

// correctionPeriod is the window after a backward clock jump in which a forward jump can be treated as correcting it.
// It applies only to jumps across restarts; see afterRestart.
const correctionPeriod = 7 * 24 * time.Hour

// recordJumps detects jumps in the cluster's wall clock by comparing it with the monotonic clock, and records them
// until ctx ends. The shipped argument is the last restore point uploaded before this uploader started, or nil.
func (u *uploader) recordJumps(ctx context.Context, shipped *point) {
	var confirmed clock.Reading // the last confirmed time
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, clockCheckInterval/2) {
		began, t := time.Now(), u.readClock(ctx)
		now, restarted := clock.Reading{Wall: t.Now.UTC(), At: time.Now()}, u.lastTime.At.IsZero()
		if now.At.Sub(began) > archive.ClockTolerance { // the process was paused, so the two clocks can't be compared
			continue
		}
		since := func(r clock.Reading) (archive.Jump, bool) {
			j := archive.Jump{Seq: u.journal.State().End.Seq, From: r.Wall.Add(now.At.Sub(r.At)), To: now.Wall}
			return j, !r.At.IsZero() && j.Back().Abs() > 2*archive.ClockTolerance
		}
		jumps := u.current().Jumps
		if j, ok := since(u.lastTime); ok {
			jumps.All = archive.AppendJump(jumps.All, j)
		} else if restarted && shipped != nil {
			jumps.All = afterRestart(jumps.All, archive.Jump{Seq: j.Seq, From: shipped.Time.UTC(), To: j.To, Restart: true})
		}
		if j, ok := since(confirmed); ok && t.Confirmed {
			jumps.Confirmed = archive.AppendJump(jumps.Confirmed, j)
		}
		for !jumps.Equal(u.current().Jumps) && u.update(ctx, func(e *edit) { e.Jumps = jumps }) != nil {
			if wait.Sleep(ctx, clockCheckInterval) != nil {
				return
			}
		}
		if u.lastTime = now; t.Confirmed {
			confirmed = now
		}
	}
}

// afterRestart returns the list of clock jumps, updated for a restart during which the clock went from restart.From to
// restart.To.
func afterRestart(jumps []archive.Jump, restart archive.Jump) []archive.Jump {
	if restart.Back() > archive.ClockTolerance {
		return archive.AppendJump(jumps, restart)
	}
	jumps = slices.Clone(jumps)
	for i, j := range jumps {
		// If this restart undoes the backward jump j of an earlier restart, the clock may have been behind ever since
		// j. Extend j so that the timestamps between the two restarts count as unreliable.
		if j.Restart && -restart.Back() >= j.Back() && restart.From.Sub(j.To) < correctionPeriod {
			jumps[i].Seq = restart.Seq
		}
	}
	return jumps
}

// peekClock returns the cluster's time without waiting for other members.
func (s *backups) peekClock() clock.ClusterTime {
	ctx, cancel := context.WithCancel(s.Context)
	cancel()
	return s.Node.ClusterTime(ctx)
}

// uploaderTime estimates the current time on the uploader's clock, to decide whether a backup is overdue. If the
// members' clocks disagree, it picks the reading closer to the timestamp of the last upload.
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

// notesOnClocks returns a note for the backup status if the members' clocks differ and no majority of them agrees.
func (s *backups) notesOnClocks() []string {
	d := s.peekClock().Dissent
	if d == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the clock of %s has jumped, or differs from another member's, by %v: "+
		"--at refuses the times around changes, but --at-revision works", s.Node.Status().Self.Name, d.Abs().Round(time.Second))}
}
