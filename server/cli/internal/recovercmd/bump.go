package recovercmd

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// A recovery that may lose writes lets the revision jump, like a restore. It has only one member, whose log gets the
// command before any write of a client. So it computes the jump at once, and doesn't leave that to the leader.

// defaultBump returns the number to add to the revision of the survivor in dir if writes may be lost. missed is the
// number of recoveries that the survivor has missed, each of which may have raised the revision too.
func defaultBump(dir string, program filekind.Program, revision int64, missed uint64) (int64, error) {
	if program.IsForeign() {
		return 0, nil
	}
	next, now := revision, time.Now()
	for range missed + 1 {
		next = kv.JumpRevision(next+kv.MinJump, now)
	}
	bump := next - revision
	if program == filekind.UnknownProgram {
		return 0, cmdline.WithHint(cmdline.Usagef("nothing was changed: %s doesn't record whether it is a server's", dir),
			fmt.Sprintf("For a server, add --bump-revision %d. For a program that embeds the library, add --bump-revision 0.", bump))
	}
	return bump, nil
}

// bumpCommand returns the command that adds bump to the revision, or nil for 0. It refuses a program whose state machine
// doesn't know that command.
func bumpCommand(bump int64, program filekind.Program) ([]byte, error) {
	command, err := kv.EncodeBump(bump)
	if err != nil {
		return nil, cmdline.Usagef("--bump-revision: %w", err)
	}
	if bump != 0 && program.IsForeign() {
		return nil, cmdline.Usagef("nothing was changed: the directory is that of a program that embeds the library; drop --bump-revision")
	}
	return command, nil
}

// describeBump returns text that explains how lost writes affect clients if the revision is raised by bump.
func describeBump(bump int64, program filekind.Program) string {
	if program.IsForeign() {
		return ""
	}
	if bump == 0 {
		return "The revisions of lost writes are used again: restart clients that watch or cache keys.\n"
	}
	return fmt.Sprintf("The revision is raised by %d and marked as compacted: clients that watch read everything again.\n", bump)
}
