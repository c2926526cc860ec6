package migration

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
)

const (
	stepBytes  = 1 << 20 // of changes in one step, unless a single change is larger
	queueBytes = 8 << 20 // of watch events that wait to be proposed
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
		if err := s.copyAndVerify(ctx); err != nil {
			return err
		}
	}
}

// copyAndVerify brings the local store up to date from a new snapshot of etcd, and compares
// the result with that snapshot.
func (s *session) copyAndVerify(ctx context.Context) error {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	s.verified.Store(nil)
	s.compared.equalAt = 0
	return s.withSnapshot(ctx, func(f *etcdsnap.File) error {
		if err := s.copySnapshot(ctx, f); err != nil {
			return err
		}
		return s.verify(ctx, f)
	})
}

// applyEvents watches all keys in etcd and proposes the events to this cluster. Revisions
// that arrive while a proposal is in flight are batched into the next proposal.
func (s *session) applyEvents(ctx context.Context) error {
	type part struct {
		changes []*mvccpb.KeyValue
		last    bool // of its revision
		size    int64
	}
	queue, space := make(chan part, 8192), semaphore.NewWeighted(queueBytes)
	group, watchCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(queue)
		return s.source.watch(watchCtx, s.revision(), func(changes []*mvccpb.KeyValue, last bool) error {
			r := part{changes: changes, last: last}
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
		var size, complete int64
		var sub uint32
		for r := range queue {
			for _, kv := range r.changes {
				if c := (etcdsnap.Change{KeyValue: kv, Sub: sub}); w.last.Less(c.Position()) {
					pending = append(pending, c)
				}
				sub++
			}
			if r.last {
				complete, sub = r.changes[0].ModRevision, 0
			}
			if size += r.size; len(queue) > 0 && size < stepBytes/2 {
				continue
			}
			if err := w.write(ctx, pending, complete); err != nil {
				return err
			}
			space.Release(size)
			pending, size, complete = nil, 0, 0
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
		step := migrationstate.Step{After: w.last, Changes: changes[:n]}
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
