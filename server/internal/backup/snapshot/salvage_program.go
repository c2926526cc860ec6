package snapshot

import (
	"context"
	"fmt"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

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
