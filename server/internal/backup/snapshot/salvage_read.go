package snapshot

import (
	"context"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// ReadSalvaged passes the callback a temporary copy of a stopped member's newest intact state. The copy is created under temp;
// see [UseScratch]. If temp is on the member's disk, the copy consists mostly of hard links.
func ReadSalvaged(ctx context.Context, remains *muster.Remains, temp string, read func(*kv.Store)) error {
	s := &saver{fs: fsys.FromContext(ctx), remains: remains}
	return s.withBest(ctx, temp, func(best state) error {
		read(best.store)
		return nil
	})
}

// withBest rebuilds the newest recoverable state of the member's store under temp, and passes it to the callback.
func (s *saver) withBest(ctx context.Context, temp string, use func(state) error) error {
	return UseScratch(s.fs, temp, func(work string) error {
		s.work = work
		sources, err := s.findSources(ctx)
		if err != nil {
			return err
		}
		best, err := s.choose(ctx, sources)
		if err != nil {
			return err
		}
		defer best.store.Close()
		best.report.Damage = s.describeDamage(sources)
		return use(best)
	})
}
