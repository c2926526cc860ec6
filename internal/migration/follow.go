package migration

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/migration/record"
	"github.com/musterhq/muster/internal/storage/etcdsnap"
)

const (
	stepBytes  = 1 << 20  // of changes in one step, unless a single change is larger
	queueBytes = 16 << 20 // of watch events that wait to be proposed
)

func sizeOf(kv *mvccpb.KeyValue) int { return len(kv.Key) + len(kv.Value) + 64 }

// follow copies etcd's writes to the local store until an error occurs. It uses a watch,
// and copies a snapshot at the start and whenever the watch can't deliver the next
// revision.
func (s *session) follow(ctx context.Context) error {
	for {
		if s.Store.Migration().Copied {
			if err := s.applyEvents(ctx); !errors.Is(err, errHistoryLost) {
				return err
			}
		}
		if err := s.withSnapshot(ctx, func(f *etcdsnap.File) error { return s.copySnapshot(ctx, f) }); err != nil {
			return err
		}
	}
}

// applyEvents watches all keys in etcd and proposes the events to this cluster. Revisions
// that arrive while a proposal is in flight are batched into the next proposal.
func (s *session) applyEvents(ctx context.Context) error {
	type revision struct {
		changes []*mvccpb.KeyValue
		size    int64
	}
	queue, space := make(chan revision, 8192), semaphore.NewWeighted(queueBytes)
	group, watchCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(queue)
		return s.source.watch(watchCtx, s.revision(), func(changes []*mvccpb.KeyValue) error {
			r := revision{changes: changes}
			for _, kv := range changes {
				r.size = min(r.size+int64(sizeOf(kv)), queueBytes)
			}
			if err := space.Acquire(watchCtx, r.size); err != nil {
				return err
			}
			select {
			case queue <- r:
			case <-watchCtx.Done():
			}
			return watchCtx.Err()
		})
	})
	group.Go(func() error {
		w := s.newWriter()
		var pending []etcdsnap.Change
		var size int64
		for r := range queue {
			for i, kv := range r.changes {
				if c := (etcdsnap.Change{KeyValue: kv, Sub: uint32(i)}); w.last.Less(c.Position()) {
					pending = append(pending, c)
				}
			}
			if size += r.size; len(queue) > 0 && size < stepBytes/2 {
				continue
			}
			if err := w.write(ctx, pending, r.changes[0].ModRevision); err != nil {
				return err
			}
			space.Release(size)
			pending, size = nil, 0
		}
		return nil
	})
	return group.Wait()
}

// writer proposes etcd's puts and deletes to this cluster, in revision order.
type writer struct {
	*session
	last etcdsnap.Position // of the last stored change
}

func (s *session) newWriter() *writer { return &writer{s, s.Store.Migration().Last} }

// write proposes changes in batches of about stepBytes. The changes stay hidden at first,
// so that readers never see part of a revision. If visible != 0, the last batch makes all
// revisions <= visible readable.
func (w *writer) write(ctx context.Context, changes []etcdsnap.Change, visible int64) error {
	for len(changes) > 0 || visible != 0 {
		n, last := 0, w.last
		for size := 0; n < len(changes); n++ {
			if size += sizeOf(changes[n].KeyValue); size > stepBytes && n > 0 {
				break
			}
			last = changes[n].Position()
		}
		step := record.Step{After: w.last, Changes: changes[:n]}
		if changes = changes[n:]; len(changes) == 0 {
			step.Revision, visible = visible, 0
		}
		if err := w.apply(ctx, step); err != nil {
			return err
		}
		w.last = last
	}
	return ctx.Err()
}
