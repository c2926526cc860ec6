package space

import (
	"context"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// releasePause is the minimum time between releases of reserved disk space. It is longer than the retry interval of
	// a blocked write, so the write can use the freed space before more is released.
	releasePause = 250 * time.Millisecond
	// growDelay is how long released disk space stays free before it is reserved again, unless there is plenty of room.
	growDelay = 5 * time.Second
	// reloadInterval is how often to check whether any of the files that reserve disk space have been deleted.
	reloadInterval = time.Minute
)

// adjustBallast manages the ballast, the files that exist only to reserve disk space. It deletes some if a write is
// blocked by a full disk, and creates them again when there is room.
//
// It deletes none while space is merely low, because the program that is filling the disk would take that space too.
func (r *Reserve) adjustBallast(context.Context) {
	if r.ballast == nil || time.Since(r.loaded) > reloadInterval {
		r.ballast, r.loaded = newBallast(r.m.Files(), r.m.DataDir), time.Now()
	}
	b, st := r.ballast, r.state.Load()
	defer func() { r.held.Store(new(b.size())) }()
	target, sinceRelease := st.ballastTarget(), time.Since(*r.released.Load())
	released := false
	switch {
	case r.releaseAll.Swap(false):
		released = b.release(b.size())
	case r.writeWaits(st):
		r.checks.wake()
		released = sinceRelease >= releasePause && b.release(r.nextPart())
	case st.total == amount{}: // the disk is not measured yet, so the target is unknown
	case st.short() || sinceRelease < growDelay && !st.plentiful() || r.m.Node.Glance().ClusterID.IsZero():
	case b.size().bytes > 2*target.bytes: // the store has shrunk
		b.release(amount{bytes: b.size().bytes - target.bytes})
	default:
		if err := b.grow(target); err != nil {
			r.m.Log.Debug("the reserve files could not be written", "err", err)
		}
	}
	if released {
		r.released.Store(new(time.Now()))
		r.m.Log.Warn("the disk is short of space, so reserve files were deleted", "left", event.Bytes(b.size().bytes))
	}
}

// writeWaits reports whether the node can't continue without more space.
func (r *Reserve) writeWaits(st *state) bool {
	for _, why := range r.node.Why() {
		if diagnose.IsDiskFull(why) || st.nearlyFull() && why.Code == event.CodeSnapshotFailed {
			return true
		}
	}
	return false
}

// nextPart returns how much reserved disk space to release for a write that waits for space.
func (r *Reserve) nextPart() (part amount) {
	s, have := r.measure(), r.ballast.size()
	target := s.ballastTarget()
	var keep amount
	if !r.state.Load().refuses && len(r.m.Node.Status().Members) > 1 {
		// The cluster still accepts writes, which would soon consume any released space. Release only half of the
		// reserve, so that in-flight requests can finish, and keep the rest for a restart or a compaction.
		keep = amount{target.bytes / 2, target.inodes / 2}
	}
	if s.total.inodes > 0 && s.free.inodes < marginInodes && have.inodes > keep.inodes {
		part.inodes = max(target.inodes/ballastParts, 4)
	}
	if s.free.bytes < s.margin().bytes && have.bytes > keep.bytes {
		part.bytes = max(target.bytes/ballastParts, 1)
	}
	return part
}

// AwaitRoom reports whether to retry a command that was refused because the disk is full, and if so pauses briefly. A
// retry may succeed if reserved disk space was just released, or if the node has yet to retry its blocked disk write.
// first is the time of the command's first attempt.
func (r *Reserve) AwaitRoom(ctx context.Context, first time.Time) bool {
	if r == nil || r.adjustments.await(ctx) != nil {
		return false
	}
	hope := time.Since(first) < releasePause || time.Since(*r.released.Load()) < 2*releasePause
	return hope && wait.Sleep(ctx, releasePause/5) == nil
}
