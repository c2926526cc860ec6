package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/restorecmd"
)

func TestRestoreSaysWhatIsMissingAndHowToRestoreAgain(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.try(exit.OK, "put /a 1")
		before := time.Now()
		o.try(exit.OK, "backup now")
		stop()
		restore := func() string { return "restore --from " + to + " --data-dir " + filepath.Join(t.TempDir(), "n") }

		var first, second restorecmd.BackupResult
		if o.decode(exit.OK, restore(), &first); first.BackupsEnd.Before(before) || first.BackupsEnd.After(time.Now()) {
			t.Errorf("the backups end at %v, but one was taken just after %v", first.BackupsEnd, before)
		}
		again := o.find(`restore again, add (--bump-revision \d+)`, o.try(exit.OK, restore(), "any later writes are missing"))
		o.decode(exit.OK, restore()+" --at-revision 2 "+again, &second)
		if second.BumpRevision < first.BumpRevision+1e9 || !second.BackupsEnd.IsZero() {
			t.Errorf("first restore %+v, second %+v", first, second)
		}
		o.try(exit.Failed, restore()+" --at "+instant(), "use --at-revision 2.")
	})
}

func TestUndoSaysThatNoKeyHasThePrefix(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		o.try(exit.OK, "put /app/a 1")
		o.try(exit.OK, "backup undo --prefix /ap/ --at-revision 2", `no key begins with "/ap/"`)
		o.try(exit.OK, "backup undo --prefix /app/ --at-revision 2", "There is nothing to change.")
	})
}

func TestExportChecksItsDirectoryBeforeItReadsTheBackups(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		missing := filepath.Join(t.TempDir(), "missing")
		backupUser{t, nobody(t)}.try(exit.Failed, "backup export "+filepath.Join(missing, "x.db"), missing)
	})
}

// Watchers of the first restored cluster would miss changes if a second restore reused its revisions.
func TestASecondRestoreIsRefusedButALateMachineAgrees(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.try(exit.OK, "put /a 1")
		o.try(exit.OK, "put /a 2")
		o.try(exit.OK, "backup export - --at-revision 3") // waits until the revision is shipped
		stop()
		series, _ := filepath.Glob(filepath.Join(to, "*"))
		restore := func(revision int, dir string) string {
			return fmt.Sprintf("restore --from %s --name a --at-revision %d --data-dir %s", series[0], revision, dir)
		}

		var first, late, second restorecmd.BackupResult
		o.decode(exit.OK, restore(2, t.TempDir()), &first)
		o.endpoint, stop = alone(t, "a", first.Dir)
		o.try(exit.OK, "put /a 3")
		stop()
		o.try(exit.CodeOf(muster.ErrData), restore(3, first.Dir), "--at-position", "--bump-revision 2000000000")

		o.endpoint, stop = alone(t, "a", first.Dir)
		o.try(exit.OK, "backup set --to "+to)
		o.try(exit.OK, "backup now")
		stop()
		if o.decode(exit.OK, restore(2, t.TempDir()), &late); late.Backup != first.Backup {
			t.Errorf("the first machine has restored %+v, and a later one %+v", first, late)
		}
		o.try(exit.OK, restore(2, t.TempDir()), "restored to the same state", "--bump-revision 2000000000")
		o.try(exit.OK, restore(3, t.TempDir())+" --bump-revision 1000000000", "would miss changes", "--bump-revision 2000000000")

		code, _, stderr := runCommand(t, nil, strings.Fields(restore(3, t.TempDir()))...)
		if code != exit.Usage {
			t.Fatalf("a second restore: exit %d\n%s", code, stderr)
		}
		o.decode(exit.OK, o.find(`(?m)^  muster (restore .*)$`, stderr), &second)
		if second.Revision != 3 || second.BumpRevision != 2e9 || second.Name != "a" {
			t.Errorf("the printed command restores %+v", second)
		}
	})
}
