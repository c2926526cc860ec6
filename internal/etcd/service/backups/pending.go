package backups

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/wait"
)

// limitPending drops the journal when keeping it could harm the cluster. It runs on every member, because
// each has its own quota and disk.
func (s *backups) limitPending(ctx context.Context) {
	for wait.Sleep(ctx, pollWhileOff) == nil {
		if s.whyDrop(s.current(), s.journal.State()) == "" {
			continue
		}
		// A member that is catching up may see a journal that has already been trimmed.
		if s.readIndex(ctx) != nil {
			continue
		}
		st, j := s.current(), s.journal.State()
		why := s.whyDrop(st, j)
		if why == "" {
			continue
		}
		err := s.update(ctx, func(e *edit) error {
			if e.journal.Start != j.Start || e.Epoch != st.Epoch { // shipped meanwhile, or the settings have changed
				return journal.ErrStale
			}
			e.trim = e.journal.End.Seq
			return nil
		})
		if err == nil && st.policy.maxLoss > 0 {
			s.Log.Error("pending changes were dropped; unless an upload in flight ships them, "+
				"the backups have a gap until the next full backup", "why", why)
		}
	}
}

// whyDrop returns the reason to drop the journal j, or "" if it should be kept.
func (s *backups) whyDrop(st *state, j *journal.State) string {
	if !st.On || st.err != nil || j.Start == j.End {
		return ""
	}
	if st.policy.maxLoss == 0 {
		return "changes are not shipped"
	}
	// The store keeps uncompacted history anyway. Until a compaction, the journal therefore costs only the space
	// of its own entries.
	_, compacted := s.Store.Revision()
	holdsHistory := compacted > j.StartRevision
	if limit := st.policy.MaxPending; j.OwnBytes > limit || holdsHistory && j.Bytes > limit {
		return fmt.Sprintf("more than %d bytes were waiting for the target", limit)
	}
	if !holdsHistory || !st.shippingIsLate(s.Clock.Now()) {
		return ""
	}
	switch d := s.disk(); {
	case nearQuota(d):
		return "the store is close to its quota"
	case diskIsLow(d):
		return "the disk is almost full"
	}
	return ""
}

func nearQuota(d admin.DiskUsage) bool { return d.Quota > 0 && d.Used > d.Quota/10*8 }

func diskIsLow(d admin.DiskUsage) bool { return d.Total > 0 && d.Free < min(d.Total/10, 1<<30) }

var errNoSpace = errors.New("the upload was given up, because the store was running out of space: " +
	"compacted history can't be freed during an upload")

// spaceRunsOut reports whether space is short now, and more than half of the space that was free before has been
// used since. The second condition lets a store be backed up that is almost full but does not grow.
func spaceRunsOut(before, now admin.DiskUsage) bool {
	return nearQuota(now) && now.Used-before.Used > max(before.Quota-before.Used, before.Quota/50)/2 ||
		diskIsLow(now) && now.Free < before.Free/2
}

// whileSpaceLasts calls read with a context that ends when space runs out, and returns errNoSpace then. The store
// can't free data that an open view sees, so a slow upload could otherwise fill the quota and stop all writes.
func (s *backups) whileSpaceLasts(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	before := s.disk()
	watching.Go(func() {
		for wait.Sleep(ctx, pollWhileOff) == nil {
			if spaceRunsOut(before, s.disk()) {
				cancel(errNoSpace)
			}
		}
	})
	err := read(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errNoSpace) {
		return errNoSpace
	}
	return err
}

// readIndex waits until this member has applied every command that was committed before the call.
func (s *backups) readIndex(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	_, err := s.Node.ReadIndex(ctx)
	return err
}
