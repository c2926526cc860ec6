package cli

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestRestoreSaysWhatIsMissing(t *testing.T) {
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
		o.try(cmdline.ExitOK, restore(), "any later writes are missing", "With systemd")
		if o.decode(cmdline.ExitOK, restore()+" --at-revision 2", &second); !second.BackupsEnd.IsZero() {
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

// After the loss of a machine, the operator's profile may name a token file that no longer exists.
func TestCommandsWithoutAClusterReadNoCredentials(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		_, in := newRestoreInputs(t)
		dir := t.TempDir()
		env := []string{"MUSTER_TOKEN_FILE=" + filepath.Join(dir, "missing")}
		for _, args := range [][]string{
			{"backup", "list", "--from", in.target},
			{"backup", "verify", "--from", in.target},
			{"backup", "log", "--all", "--from", in.target},
			{"backup", "diff", "newest", "now", "--from", in.target},
			{"backup", "export", filepath.Join(dir, "a.db"), "--from", in.target},
			{"snapshot", "save", filepath.Join(dir, "b.db"), "--data-dir", in.member},
		} {
			if code, _, stderr := runMuster(env, args...); code != cmdline.ExitOK {
				t.Errorf("%v: exit %d: %s", args, code, stderr)
			}
		}
		if code, _, stderr := runMuster(env, "backup", "list", "--endpoint", nobody(t)); code != cmdline.ExitUsage {
			t.Errorf("without --from: exit %d: %s", code, stderr)
		}
	})
}
