package space

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/units"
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
		r.ballast, r.loaded = ballast.Open(r.m.Files(), r.m.DataDir, ballast.ServerDir), time.Now()
	}
	b, st := r.ballast, r.state.Load()
	defer func() { r.held.Store(new(b.Size())) }()
	target, sinceRelease := st.ballastTarget(), time.Since(*r.released.Load())
	released := false
	switch {
	case r.releaseAll.Swap(false):
		released = b.Release(b.Size())
	case r.writeWaits(st):
		r.checks.Wake()
		released = sinceRelease >= releasePause && b.Release(r.nextPart())
	case st.total == amount{}: // the disk is not measured yet, so the target is unknown
	case st.short() || sinceRelease < growDelay && !st.plentiful() || r.m.Node.Glance().ClusterID.IsZero():
	case b.Size().Bytes > 2*target.Bytes: // the store has shrunk
		b.Release(amount{Bytes: b.Size().Bytes - target.Bytes})
	default:
		if err := b.Grow(target); err != nil {
			r.m.Log.Debug("the reserve files could not be written", "err", err)
		}
	}
	if released {
		r.released.Store(new(time.Now()))
		r.m.Log.Warn("the disk is short of space, so reserve files were deleted", "left", units.Bytes(b.Size().Bytes))
	}
}

// writeWaits reports whether the node can't continue without more space.
func (r *Reserve) writeWaits(st *state) bool {
	for _, why := range r.node.Why() {
		if diagnose.IsDiskFull(why) || st.nearlyFull() && why.Code == reasoncode.SnapshotFailed {
			return true
		}
	}
	return false
}

// nextPart returns how much reserved disk space to release for a write that waits for space.
func (r *Reserve) nextPart() (part amount) {
	s, have := r.measure(), r.ballast.Size()
	target := s.ballastTarget()
	var keep amount
	if !r.state.Load().refuses && len(r.m.Node.Status().Members) > 1 {
		// The cluster still accepts writes, which would soon consume any released space. Release only half of the
		// reserve, so that in-flight requests can finish, and keep the rest for a restart or a compaction.
		keep = amount{Bytes: target.Bytes / 2, Inodes: target.Inodes / 2}
	}
	if s.total.Inodes > 0 && s.free.Inodes < marginInodes && have.Inodes > keep.Inodes {
		part.Inodes = max(target.Inodes/ballast.Parts, 4)
	}
	if s.free.Bytes < s.margin().Bytes && have.Bytes > keep.Bytes {
		part.Bytes = max(target.Bytes/ballast.Parts, 1)
	}
	return part
}

// AwaitRoom reports whether to retry a command that was refused because the disk is full, and if so pauses briefly. A
// retry may succeed if reserved disk space was just released, or if the node has yet to retry its blocked disk write.
// first is the time of the command's first attempt.
func (r *Reserve) AwaitRoom(ctx context.Context, first time.Time) bool {
	if r == nil || r.adjustments.Await(ctx) != nil {
		return false
	}
	hope := time.Since(first) < releasePause || time.Since(*r.released.Load()) < 2*releasePause
	return hope && wait.Sleep(ctx, releasePause/5) == nil
}
