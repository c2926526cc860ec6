package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// releasePause is the minimum time between releases of ballast. It is longer than the retry interval of a blocked
	// write, so the write can use the freed space before more is released.
	releasePause = 250 * time.Millisecond
	// growDelay is how long released space stays free before it is reserved again, unless there is plenty of room.
	growDelay = 5 * time.Second
	// reloadInterval is how often to check whether any ballast files have been deleted.
	reloadInterval = time.Minute
)

// reserveFiles is the state of the ballast, the files that exist only to hold a part of the reserve.
type reserveFiles struct {
	held       atomic.Pointer[ballast.Amount] // size of the files
	released   atomic.Int64                   // when some were last deleted, in nanoseconds since 1970
	releaseAll atomic.Bool

	// These fields are used only by adjustBallast.
	*ballast.Ballast
	loaded time.Time
}

func (f *reserveFiles) sinceRelease() time.Duration {
	return time.Since(time.Unix(0, f.released.Load()))
}

func (r *reserve) openBallast() {
	r.files.Ballast, r.files.loaded = ballast.Open(r.n.cfg.Dir.FS(), r.n.cfg.Dir.Path(), r.BallastDir), time.Now()
	r.files.held.Store(new(r.files.Size()))
}

// adjustBallast deletes some of the ballast if a write is blocked by a full disk, and writes it again when there is room.
//
// It deletes none while space is merely low, because the program that is filling the disk would take that space too.
func (r *reserve) adjustBallast(context.Context) {
	f, st, v := &r.files, r.state.Load(), r.n.live.View()
	if time.Since(f.loaded) > reloadInterval {
		r.openBallast()
	}
	defer func() { f.held.Store(new(f.Size())) }()
	target, released := st.Ballast.Add(st.Start), false
	var err error
	switch {
	case f.releaseAll.Swap(false):
		released = f.Release(f.Size().Sub(st.Start))
	case r.n.disk.full() != nil || st.NearlyFull() && v.SnapshotErr != nil:
		released = f.sinceRelease() >= releasePause && f.Release(r.nextPart(st))
	case st.Total.Bytes == 0 || !v.InCluster(): // without a measurement, the target is unknown
	case st.Short() || f.sinceRelease() < growDelay && !st.Plentiful():
		if st.Free.Bytes > st.Start.Bytes+st.Margin().Bytes {
			err = f.Grow(st.Start)
		}
	case f.Size().Bytes > 2*target.Bytes: // the state has shrunk
		f.Release(ballast.Amount{Bytes: f.Size().Bytes - target.Bytes})
	default:
		err = f.Grow(target)
	}
	if err != nil {
		r.n.log.Debug("the reserve files could not be written", "err", err)
	}
	if released {
		f.released.Store(time.Now().UnixNano())
		r.n.log.Warn("the disk is short of space, so reserve files were deleted", "left", units.Bytes(f.Size().Bytes))
	}
}

// nextPart returns how much ballast to release for a write that waits for space.
func (r *reserve) nextPart(st *reserveState) (part ballast.Amount) {
	s := r.measure()
	if s.Ballast.Bytes == 0 {
		return part
	}
	keep := s.Start
	if !st.limiting.short() && st.members > 1 {
		// The cluster still accepts writes, which would soon consume any released space. Release only half, so that
		// the requests in flight can finish, and keep the rest for a restart or a compaction.
		keep = keep.Add(ballast.Amount{Bytes: s.Ballast.Bytes / 2, Inodes: s.Ballast.Inodes / 2})
	}
	if s.Total.Inodes > 0 && s.Free.Inodes < ballast.MarginInodes && s.Held.Inodes > keep.Inodes {
		part.Inodes = max(s.Ballast.Inodes/ballast.Parts, 4)
	}
	if s.Free.Bytes < s.Margin().Bytes && s.Held.Bytes > keep.Bytes {
		part.Bytes = max(s.Ballast.Bytes/ballast.Parts, 1)
	}
	return part
}

// ReleaseBallast deletes the ballast files, except those for the next start. It returns when that is done or ctx ends.
func (n *Node) ReleaseBallast(ctx context.Context) {
	n.reserve.files.releaseAll.Store(true)
	_ = n.reserve.await(ctx, n.reserve.adjustments) // the files are deleted in any case
}

// AwaitRoom reports whether to retry something that has failed because the disk is full, and if so pauses briefly. A
// retry may succeed if ballast was just released, or if the node has yet to retry its blocked write. first is the time
// of the first attempt.
func (n *Node) AwaitRoom(ctx context.Context, first time.Time) bool {
	r := &n.reserve
	if n.Disk().Ballast.Bytes == 0 {
		return false
	}
	if r.checks.Wake(); r.await(ctx, r.adjustments) != nil {
		return false
	}
	hope := time.Since(first) < releasePause || r.files.sinceRelease() < 2*releasePause
	return hope && wait.Sleep(ctx, releasePause/5) == nil
}
