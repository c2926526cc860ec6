package space

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

const (
	// reclaimAttempts limits the consecutive attempts to rewrite the store's SSTables on a full disk. Each attempt
	// continues where the previous one has failed.
	reclaimAttempts = 4
	// reclaimRetry is the pause after a failed attempt to free the space of compacted history.
	reclaimRetry = 30 * time.Second
	// shipWait limits how long Reclaim waits until backups no longer need the compacted history.
	shipWait = 30 * time.Second
	// stuckWait is how long Reclaim waits on a full disk while the other members have room.
	stuckWait = 2 * time.Second
	// deleteWait limits how long the store may take to delete the tables that it has replaced.
	deleteWait = time.Second
	poll       = 20 * time.Millisecond
	stuckPoll  = 250 * time.Millisecond
)

// Reclaim frees the space of compacted history. It waits until that is done, unless the disk has plenty of room. If ctx
// ends first, the work continues. The error is [muster.ErrDiskFull] if the disk is too full for new log entries.
func (r *Reserve) Reclaim(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(r.awaitStuck(ctx)) }()
	err := r.reclaimNow(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, muster.ErrDiskFull) {
		return cause
	}
	return err
}

// awaitStuck waits until a full disk has blocked this member for stuckWait while the others keep committing, or until
// ctx ends. It always returns an error. A member in that state can't apply the compaction that would free space.
func (r *Reserve) awaitStuck(ctx context.Context) error {
	for moved := time.Now(); time.Since(moved) < stuckWait; {
		if err := wait.Sleep(ctx, stuckPoll); err != nil {
			return err
		}
		if !r.Disk().Spared || !slices.ContainsFunc(r.Why(), diagnose.IsDiskFull) {
			moved = time.Now()
		}
	}
	return fmt.Errorf("%w; free some space outside the data directory, or replace the member", muster.ErrDiskFull)
}

func (r *Reserve) reclaimNow(ctx context.Context) error {
	if err := r.Check(ctx); err != nil {
		return err
	}
	if r.Disk().Plentiful() {
		r.awaitCompaction(ctx)
		_, compacted := r.store.Revision()
		r.requested.Store(compacted) // a later check starts the work
		return nil
	}
	if r.Disk().NearlyFull() {
		r.ReleaseBallast(ctx)
	}
	r.awaitCompaction(ctx)
	if err := r.reclaims.Await(ctx); err != nil {
		return err
	}
	if err := r.Check(ctx); err != nil {
		return err
	}
	return r.reclaimed.Load().err
}

// awaitCompaction waits, if disk space is short, until backups no longer need the compacted history, so that it can be
// deleted. It gives up after shipWait, or halfway to ctx's deadline. Any remaining history is deleted later.
func (r *Reserve) awaitCompaction(ctx context.Context) {
	limit := shipWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if r.m.Node.Glance().Leader != 0 {
		_, _ = r.m.Node.ReadIndex(ctx) // without a quorum, the compactions that are known here are enough
	}
	for d := r.Disk(); d.Short() || d.LacksRoom(); d = r.Disk() { // only then do the backups have to give up their history
		if _, compacted := r.store.Revision(); r.purgeLimit() >= compacted || wait.Sleep(ctx, poll) != nil {
			return
		}
	}
}

// purgeLimit returns the revision below which history may be deleted: it is compacted, and backups don't need it.
func (r *Reserve) purgeLimit() int64 {
	_, compacted := r.store.Revision()
	if j := r.store.Journal().State(); j.On {
		return min(compacted, j.StartRevision)
	}
	return compacted
}

// reclaimResult describes the last attempt to free the disk space used by compacted history.
type reclaimResult struct {
	revision int64 // the purge limit when it began
	written  int64 // kv.Store.Written when it began
	running  bool
	ended    time.Time
	err      error
}

// reclaimIsDue reports whether there is compacted history whose space has not been freed.
func (r *Reserve) reclaimIsDue() bool {
	last := r.reclaimed.Load()
	return !last.running && (r.purgeLimit() > last.revision || last.err != nil && time.Since(last.ended) > reclaimRetry)
}

// reclaimIsRequested reports whether a request from Reclaim is pending and can start. It can start once backups no
// longer need the history up to the requested revision.
func (r *Reserve) reclaimIsRequested() bool {
	requested := r.requested.Load()
	return requested > max(0, r.reclaimed.Load().revision) && requested <= r.purgeLimit()
}

// mustReclaim reports whether the member should use its reserve now, to rewrite the store without compacted history.
//
// A member that is short of space normally doesn't if it is spared, because the puts of the others would keep coming
// and consume the reserve. The exception is a member that recently kept compacted history for a pending backup: an
// outage of the backup target should not put it out of service.
func (r *Reserve) mustReclaim(d ballast.State) bool {
	return d.Short() && (!d.Spared || time.Since(time.Unix(0, r.heldAt.Load())) < reclaimRetry)
}

// reclaim rewrites the store's tables without the compacted history, and deletes the old tables.
func (r *Reserve) reclaim(ctx context.Context) {
	result := reclaimResult{revision: r.purgeLimit(), written: r.store.Written(), running: true}
	r.reclaimed.Store(new(result))
	for range reclaimAttempts {
		if r.mustReclaim(r.Disk()) {
			r.ReleaseBallast(ctx)
		}
		if r.store.Files().Rewrites != r.snapshotRewrites.Load() {
			_ = r.snapshots.Await(ctx)
		}
		result.err = r.store.Reclaim(ctx)
		_ = r.snapshots.Await(ctx)
		if !fsys.IsFull(result.err) {
			break
		}
	}
	for end := time.Now().Add(deleteWait); r.store.Files().Obsolete > 0 && time.Now().Before(end); {
		if wait.Sleep(ctx, poll) != nil {
			break
		}
	}
	result.running, result.ended = false, time.Now()
	r.reclaimed.Store(&result)
	_ = r.CheckDisk(ctx) // it fails only when the member stops
}

// snapshot takes a new snapshot to free disk space: the old snapshot's hard links keep deleted SSTables on disk.
func (r *Reserve) snapshot(ctx context.Context) {
	defer r.snapshotRewrites.Store(r.store.Files().Rewrites)
	// Propose a command that changes nothing, because a new snapshot needs a new log index.
	command, err := kv.Encode(&pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	if err == nil && r.m.Node.Glance().Leader != 0 {
		_ = service.Propose(ctx, r.m.Node, r.m.ElectionTimeout, command) // other commands may have been applied
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := r.TakeSnapshot(ctx); err != nil {
		r.m.Log.Debug("no snapshot was taken to free space", "err", err)
	}
}

// OnShortage registers a function to call when disk space is short. The function must release the space that backups
// use on this member, and report whether they used any. OnShortage must be called before the service runs.
func (r *Reserve) OnShortage(yield func(context.Context) bool) {
	if r != nil {
		r.yieldBackups = yield
	}
}

// yield makes the backup service drop the data that it keeps on this member's disk, and frees that space.
func (r *Reserve) yield(ctx context.Context) {
	r.yieldBegan.Store(new(r.store.Written()))
	defer r.yieldBegan.Store(nil)
	// Ask the backup service to release its retained history, and wait for the space to be reclaimed. Also wait if a
	// reclaim is due or running, because the service may have just released the history on its own.
	if r.yieldBackups(ctx) || r.reclaimIsDue() || r.reclaimed.Load().running {
		_ = r.reclaims.Await(ctx) // it fails only when the member stops
	}
}
