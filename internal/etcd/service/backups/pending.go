package backups

import (
	"context"
	"fmt"
	"time"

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
		// A member that is catching up sees a journal that has been trimmed since.
		if s.readIndex(ctx) != nil {
			continue
		}
		st, j := s.current(), s.journal.State()
		why := s.whyDrop(st, j)
		if why == "" {
			continue
		}
		err := s.update(ctx, func(e *edit) error {
			if e.journal.Start == j.Start {
				e.trim = e.journal.End.Seq
			}
			return nil
		})
		if err == nil && st.policy.maxLoss > 0 {
			s.Log.Error("changes were dropped before they were backed up; the next full backup ends the gap", "why", why)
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
	// History that is not compacted would be kept anyway. Only the entries themselves need more space then.
	_, compacted := s.Store.Revision()
	holdsHistory := compacted > j.StartRevision
	if limit := st.policy.MaxPending; j.OwnBytes > limit || holdsHistory && j.Bytes > limit {
		return fmt.Sprintf("more than %d bytes were waiting for the target", limit)
	}
	if !holdsHistory || !st.shippingIsLate(time.Now()) {
		return ""
	}
	switch d := s.disk(); {
	case d.Quota > 0 && d.Used > d.Quota/10*8:
		return "the store is close to its quota"
	case d.Total > 0 && d.Free < min(d.Total/10, 1<<30):
		return "the disk is almost full"
	}
	return ""
}

// readIndex waits until this member has applied all that was committed before the call.
func (s *backups) readIndex(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	_, err := s.Node.ReadIndex(ctx)
	return err
}
