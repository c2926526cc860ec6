package backups

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/wait"
)

// lowDiskWait is how long a member that is low on disk space tolerates stalled backup uploads. After that, it drops the
// compacted history that it was keeping for the backup.
const lowDiskWait = 3 * time.Second

// limitPending bounds the journal, the store's list of changes awaiting backup. It runs on every member, because each
// has its own disk. If the journal is pinning compacted history, limitPending requests an immediate upload.
//
// If keeping the journal could harm the cluster, limitPending drops it. It does so before free disk space falls to the
// member's reserve, at which point writes would block.
func (s *backups) limitPending(ctx context.Context) {
	var start journal.Position
	var heldSince time.Time // since when the journal has held compacted history without a change of its start
	isOn := func() bool { return s.journal.State().On }
	for s.Changes.Await(ctx, wait.NoTimeout, isOn) && wait.Sleep(ctx, diskCheckInterval) == nil {
		j := s.journal.State()
		_, compacted := s.Store.Revision()
		if !j.Holds(compacted) || j.Start != start {
			start, heldSince = j.Start, time.Now()
		}
		if u := s.uploader.Load(); u != nil && j.Holds(compacted) {
			u.requestShipping()
		}
		s.dropPending(ctx, func() bool {
			if time.Since(heldSince) < lowDiskWait || s.journal.State().Start != start {
				return false
			}
			d := s.disk()
			return diskIsLow(d) && s.Store.Journal().Held() > d.Free // freeing less space is not worth a gap
		})
	}
}

// dropPending discards the changes awaiting backup if keeping them could harm the cluster. Pending changes pin
// compacted history on disk; the needsSpace callback reports whether the member needs that space back.
func (s *backups) dropPending(ctx context.Context, needsSpace func() bool) {
	// Catch up before deciding, because a lagging member may not know yet that its pending changes were uploaded.
	if s.whyDrop(s.current(), s.journal.State(), needsSpace()) == "" || s.readIndex(ctx) != nil {
		return
	}
	st, j := s.current(), s.journal.State()
	why := s.whyDrop(st, j, needsSpace())
	if why == "" {
		return
	}
	err := s.update(ctx, func(e *edit) error {
		if e.journal.Start != j.Start || e.Epoch != st.Epoch { // shipped meanwhile, or the settings have changed
			return journal.ErrStale
		}
		e.trim, e.Dropped = e.journal.End.Seq, s.Clock.Now()
		return nil
	})
	if err == nil && st.policy.maxLoss > 0 {
		s.Log.Error("pending changes were dropped; unless an upload in flight ships them, "+
			"the backups have a gap until the next full backup", "why", why)
	}
}

// whyDrop returns the reason to drop j, the changes that await backup, or "" if they should be kept.
func (s *backups) whyDrop(st *state, j *journal.State, needsSpace bool) string {
	if !st.On || st.err != nil || j.Start == j.End {
		return ""
	}
	if st.policy.maxLoss == 0 {
		return "changes are not shipped"
	}
	// Count the pending changes' keys and values against the limit only after a compaction. Until then the store keeps
	// them anyway, so only their journal entries take extra space.
	_, compacted := s.Store.Revision()
	holdsHistory := j.Holds(compacted)
	if limit := st.policy.MaxPending; j.OwnBytes > limit || holdsHistory && j.Bytes > limit {
		return fmt.Sprintf("more than %d bytes were waiting for the target", limit)
	}
	if holdsHistory && needsSpace {
		return "the disk is almost full"
	}
	return ""
}

// readIndex waits until this member has applied every command that was committed before the call.
func (s *backups) readIndex(ctx context.Context) error {
	return s.readIndexWithin(ctx, s.RequestTimeout)
}

func (s *backups) readIndexWithin(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := s.Node.ReadIndex(ctx)
	return err
}
