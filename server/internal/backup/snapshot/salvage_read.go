package snapshot

import (
	"context"
	"fmt"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/filekind"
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

// ProgramOf returns the program whose commands are in the data directory dir.
func ProgramOf(ctx context.Context, dir string) filekind.Program {
	return filekind.ProgramOf(fsys.FromContext(ctx), dir)
}

// CheckStore returns [muster.ErrData] if the state machine of the data directory dir is not a kv.Store.
func CheckStore(ctx context.Context, dir string) error {
	if ProgramOf(ctx, dir).IsForeign() {
		return refuseProgram(dir)
	}
	return nil
}

// CheckServer is like [CheckStore], but also refuses the directory of a program that uses a kv.Store without the server.
func CheckServer(ctx context.Context, dir string) error {
	if ProgramOf(ctx, dir).IsLibrary() {
		return refuseProgram(dir)
	}
	return nil
}

func refuseProgram(dir string) error {
	return fmt.Errorf("%w: %s is %s", muster.ErrData, dir, filekind.LibraryDir.Describe(dir))
}
