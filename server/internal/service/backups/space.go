package backups

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/wait"
)

// yieldWait is how long a member that is short of disk space waits for pending changes to upload before it drops them.
// It also limits the wait for canceled backup work to end.
const yieldWait = time.Second

// yield gives up the disk space that backups use on this member, and reports whether there was any.
func (s *backups) yield(ctx context.Context) bool {
	_, compacted := s.Store.Revision()
	isHeld := func() bool { return s.journal.State().Holds(compacted) }
	wasHeld := isHeld()
	s.Changes.Await(ctx, yieldWait, func() bool { return !isHeld() || s.current().hasFailed(taskShip) })
	s.dropPending(ctx, isHeld)
	return s.cancelWork() || wasHeld
}

// cancelWork cancels the backup work that uses disk space (see whileSpaceLasts), and reports whether there was any.
func (s *backups) cancelWork() (canceled bool) {
	for done, cancel := range s.spaceUsers.Range {
		cancel.(context.CancelCauseFunc)(errNoSpace)
		select {
		case <-done.(chan struct{}):
		case <-time.After(yieldWait):
		}
		canceled = true
	}
	return canceled
}

func diskIsLow(d admin.DiskUsage) bool { return d.Total > 0 && d.Free < min(d.Total/10, 1<<30) }

// errNoSpace means that the member's own disk is running out of space, as opposed to the backup target.
var errNoSpace = fmt.Errorf("the attempt was given up, because the member's own disk was running out of space (%w)",
	syscall.ENOSPC)

// whileSpaceLasts calls work, but cancels it and returns errNoSpace if the disk runs out of space. It is for work that
// takes space: a test restore, or a long read that keeps the store from deleting old data.
func (s *backups) whileSpaceLasts(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	s.spaceUsers.Store(done, cancel)
	defer close(done)
	defer s.spaceUsers.Delete(done)
	defer cancel(nil)

	before := s.disk()
	ctx, stop := wait.Go(ctx, func(ctx context.Context) {
		for wait.Sleep(ctx, diskCheckInterval) == nil {
			// Cancel the work if the disk is low on space and its free space has halved since the work began. Without
			// the second condition, a member whose disk is always nearly full could never finish a backup.
			if now := s.disk(); diskIsLow(now) && now.Free < before.Free/2 {
				cancel(errNoSpace)
			}
		}
	})
	defer stop()
	err := work(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errNoSpace) {
		return errNoSpace
	}
	return err
}

// trackHeld measures the compacted history that is held for backups. That scans the whole store, so trackHeld limits the
// load by sleeping 20 times as long as it worked.
func (s *backups) trackHeld(ctx context.Context) {
	if !s.Changes.Await(ctx, wait.NoTimeout, s.Store.Journal().WasEverOn) {
		return
	}
	var measured int64 // the compacted revision at the last measurement
	_, previous := s.Store.Revision()
	for {
		began := time.Now()
		_, compacted := s.Store.Revision()
		if s.journal.State().Holds(previous) && compacted != measured { // history that is shipped at once is not worth measuring
			if _, err := s.Store.Journal().MeasureContent(ctx); err == nil {
				measured = compacted
			}
		}
		previous = compacted
		if wait.Sleep(ctx, max(time.Second, 20*time.Since(began))) != nil {
			return
		}
	}
}
