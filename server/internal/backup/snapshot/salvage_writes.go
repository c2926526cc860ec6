package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Writes reads a stopped member's data directory, and passes every put and delete after the given revision to the
// callback. missing describes the writes that damage or a compaction has erased.
func Writes(ctx context.Context, dir string, after int64, each func(*mvccpb.Event) error) (missing []string, err error) {
	remains, err := openStoreRemains(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer remains.Close()
	s := &saver{fs: fsys.FromContext(ctx), remains: remains}
	s.beforeEntry = func(store *kv.Store) error {
		current, compacted := store.Revision()
		if compacted > after {
			missing = append(missing, fmt.Sprintf("deletes and overwritten values up to the compacted revision %d", compacted))
			if err := eachChangedKey(ctx, store, after, compacted, each); err != nil {
				return err
			}
		}
		from := max(after, compacted)
		after = max(after, current)
		return eachEvent(ctx, store, from, each)
	}
	err = UseScratch(s.fs, dir, func(work string) error {
		s.work = work
		sources, err := s.findSources(ctx)
		if err != nil {
			return err
		}
		// Keep the intact sources from which the log replays furthest. Then pick the oldest, so that the replay sees
		// the writes before a compaction erases them. sources[0] always remains: intact sources sort first, and the
		// empty state is always intact.
		reach := s.reach(sources[0].Applied)
		sources = slices.DeleteFunc(sources, func(x source) bool { return len(x.Damage) > 0 || s.reach(x.Applied) < reach })
		last, err := s.choose(ctx, sources[len(sources)-1:])
		if err != nil {
			return err
		}
		defer last.store.Close()
		missing = append(missing, last.report.Missing()...)
		return s.beforeEntry(last.store)
	})
	return missing, err
}

// eachChangedKey emits a put event for each key with after < ModRevision <= at, reading the store at the later
// revision.
func eachChangedKey(ctx context.Context, store *kv.Store, after, at int64, each func(*mvccpb.Event) error) error {
	for req := (&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: at, Limit: 500}); ; {
		page, err := store.Range(ctx, req)
		for _, x := range page.GetKvs() {
			if req.Key = append(slices.Clip(x.Key), 0); err == nil && x.ModRevision > after {
				err = each(&mvccpb.Event{Kv: x})
			}
		}
		if err != nil || !page.More {
			return err
		}
	}
}

// eachEvent passes every event after the given revision to the callback. That revision must not be compacted.
func eachEvent(ctx context.Context, store *kv.Store, after int64, each func(*mvccpb.Event) error) error {
	watches := store.NewWatches()
	defer watches.Close()
	_, err := watches.Add(0, kv.WatchSpec{Key: []byte{0}, End: []byte{0}, From: after + 1})
	for more := true; more && err == nil; err = cmp.Or(err, ctx.Err()) {
		var batch *kv.WatchBatch
		if batch, more, err = watches.Poll(); batch != nil {
			for _, e := range batch.Events {
				if err := each(e); err != nil {
					return err
				}
			}
		}
	}
	return err
}
