package salvage

import (
	"cmp"
	"context"
	"errors"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
)

// Read calls read with a temporary copy of the newest intact state of a stopped member. The copy is in the directory
// work, which Read replaces and finally removes. On the member's own disk, the copy consists mostly of hard links.
func Read(ctx context.Context, remains *muster.Remains, work string, read func(*kv.Store)) (err error) {
	s := &saver{fs: fsys.FromContext(ctx), remains: remains, work: work}
	if err := cmp.Or(s.fs.RemoveAll(work), fsys.Mkdir(s.fs, work, 0o700)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.fs.RemoveAll(work)) }()
	sources, err := s.findSources(ctx)
	if err != nil {
		return err
	}
	best, err := s.choose(ctx, sources)
	if err != nil {
		return err
	}
	defer best.store.Close()
	read(best.store)
	return nil
}
