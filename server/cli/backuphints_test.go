package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestRestoreSaysWhatIsMissingAndHowToRestoreAgain(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.try(cmdline.ExitOK, "put /a 1")
		before := time.Now()
		o.try(cmdline.ExitOK, "backup now")
		stop()
		restore := func() string { return "restore --from " + to + " --data-dir " + filepath.Join(t.TempDir(), "n") }

		var first, second backupcmd.BackupResult
		if o.decode(cmdline.ExitOK, restore(), &first); first.BackupsEnd.Before(before) || first.BackupsEnd.After(time.Now()) {
			t.Errorf("the backups end at %v, but one was taken just after %v", first.BackupsEnd, before)
		}
		again := o.find(`restore again, add (--bump-revision \d+)`, o.try(cmdline.ExitOK, restore(), "any later writes are missing"))
		o.decode(cmdline.ExitOK, restore()+" --at-revision 2 "+again, &second)
		if second.BumpRevision < first.BumpRevision+1e9 || !second.BackupsEnd.IsZero() {
			t.Errorf("first restore %+v, second %+v", first, second)
		}
		o.try(cmdline.ExitFailed, restore()+" --at "+instant(), "use --at-revision 2.")
	})
}

func TestUndoSaysThatNoKeyHasThePrefix(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		o.try(cmdline.ExitOK, "put /app/a 1")
		o.try(cmdline.ExitOK, "backup undo --prefix /ap/ --at-revision 2", `no key begins with "/ap/"`)
		o.try(cmdline.ExitOK, "backup undo --prefix /app/ --at-revision 2", "There is nothing to change.")
	})
}

func TestExportChecksItsDirectoryBeforeItReadsTheBackups(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		missing := filepath.Join(t.TempDir(), "missing")
		backupUser{t, nobody(t)}.try(cmdline.ExitFailed, "backup export "+filepath.Join(missing, "x.db"), missing)
	})
}

// Watchers of the first restored cluster would miss changes if a second restore reused its revisions.
func TestASecondRestoreIsRefusedButALateMachineAgrees(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.try(cmdline.ExitOK, "put /a 1")
		o.try(cmdline.ExitOK, "put /a 2")
		o.try(cmdline.ExitOK, "backup export - --at-revision 3") // waits until the revision is shipped
		stop()
		series, _ := filepath.Glob(filepath.Join(to, "*"))
		restore := func(revision int, dir string) string {
			return fmt.Sprintf("restore --from %s --name a --at-revision %d --data-dir %s", series[0], revision, dir)
		}

		var first, late, second backupcmd.BackupResult
		o.decode(cmdline.ExitOK, restore(2, t.TempDir()), &first)
		o.endpoint, stop = alone(t, "a", first.Dir)
		o.try(cmdline.ExitOK, "put /a 3")
		stop()
		o.try(cmdline.ExitCodeOf(muster.ErrData), restore(3, first.Dir), "--at-position", "--bump-revision 2000000000")

		o.endpoint, stop = alone(t, "a", first.Dir)
		o.try(cmdline.ExitOK, "backup set --to "+to)
		o.try(cmdline.ExitOK, "backup now")
		stop()
		if o.decode(cmdline.ExitOK, restore(2, t.TempDir()), &late); late.Backup != first.Backup {
			t.Errorf("the first machine has restored %+v, and a later one %+v", first, late)
		}
		o.try(cmdline.ExitOK, restore(2, t.TempDir()), "restored to the same state", "--bump-revision 2000000000")
		o.try(cmdline.ExitOK, restore(3, t.TempDir())+" --bump-revision 1000000000", "would miss changes", "--bump-revision 2000000000")

		code, _, stderr := runCommand(t, nil, strings.Fields(restore(3, t.TempDir()))...)
		if code != cmdline.ExitUsage {
			t.Fatalf("a second restore: exit %d\n%s", code, stderr)
		}
		o.decode(cmdline.ExitOK, o.find(`(?m)^  muster (restore .*)$`, stderr), &second)
		if second.Revision != 3 || second.BumpRevision != 2e9 || second.Name != "a" {
			t.Errorf("the printed command restores %+v", second)
		}
	})
}
