package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// The source is another muster here. test/etcd/migration uses real etcd.
func TestMigrate(t *testing.T) {
	source, _ := alone(t, "source", t.TempDir())
	target, _ := alone(t, "target", t.TempDir())
	other, _ := alone(t, "other", t.TempDir())
	runMigration(t, []migrationCommand{
		{source, "put a 1", cmdline.ExitOK, ""},
		{target, "migrate status", cmdline.ExitOK, "none"},
		{target, "migrate finish", cmdline.ExitFailed, "no migration is running"},
		{target, "migrate", cmdline.ExitUsage, "set --from"},
		{target, "migrate --from " + target, cmdline.ExitFailed, "this cluster itself"},
		{target, "migrate --from " + nobody(t), cmdline.ExitFailed, "can't read from"},
		{source, "migrate --from " + target, cmdline.ExitFailed, "needs a new cluster"},
		{target, "migrate --from http://" + source + "/", cmdline.ExitOK, "following"},
		{target, "get a -o json", cmdline.ExitOK, `"value": "1"`},
		{target, "put a 2", cmdline.ExitFailed, "read-only while it follows etcd"},
		{target, "why", cmdline.ExitOK, "the cluster follows etcd"},
		{target, "migrate status", cmdline.ExitOK, "retention    etcd doesn't disclose its own, and muster has none"},
		{target, "snapshot save " + t.TempDir() + "/file", cmdline.ExitFailed, "the migration from etcd was not finished"},
		{target, "migrate finish --stop-writes=false --wait 1ms --quiet-period 1h", cmdline.ExitFailed, "timed out"},
		{target, "migrate abort", cmdline.ExitOK, "aborted"},
		{target, "put a 2", cmdline.ExitFailed, "was aborted"},
		{source, "put a 2", cmdline.ExitOK, ""},
		{target, "migrate --from " + other, cmdline.ExitFailed, "the migration began with cluster"},
		{target, "migrate --from " + source, cmdline.ExitOK, "following"},
		{target, "migrate finish", cmdline.ExitOK, "yes, compared at revision 3"},
		{source, "put a 3", cmdline.ExitFailed, "corrupt"},
		{source, "why", cmdline.ExitOK, "a migration to another cluster"},
		{source, "snapshot save " + t.TempDir() + "/file", cmdline.ExitFailed, "moved the data to another cluster"},
		{target, "put a 3 -o json", cmdline.ExitOK, `"revision": 4`},
		{target, "migrate finish", cmdline.ExitOK, "finished"},
		{target, "migrate abort", cmdline.ExitFailed, "the migration is finished"},
		{target, "migrate back --stop-writes --to " + source, cmdline.ExitFailed, "it has an alarm"},
		{other, "put unrelated 1", cmdline.ExitOK, ""},
		{target, "migrate back --stop-writes --to " + other, cmdline.ExitFailed, "etcd and muster differ"},
		{target, "put a 4", cmdline.ExitOK, ""},
	})
}

// The backups from before a migration are those of an empty cluster without users.
func TestBackupsAreDoubtfulDuringAMigration(t *testing.T) {
	depth.Slow(t)
	backups := t.TempDir()
	source, _ := alone(t, "source", t.TempDir())
	target, _ := alone(t, "target", t.TempDir(), func(c *server.Config) { c.Backup.To = backups })
	awaitRestore := func(want cmdline.ExitCode, says string) {
		eventually.NoError(t, "a restore says "+says, func() error {
			code, out, errs := runCommand(t, nil, "restore", "--from", backups, "--data-dir", t.TempDir())
			if code != want || !strings.Contains(out+errs, says) {
				return fmt.Errorf("exit %d: %s%s", code, out, errs)
			}
			return nil
		})
	}
	awaitRestore(cmdline.ExitOK, "revision     1,")
	runMigration(t, []migrationCommand{
		{source, "put a 1", cmdline.ExitOK, ""},
		{target, "migrate --from " + source, cmdline.ExitOK, "following"},
	})
	awaitRestore(cmdline.ExitIncomplete, "migration")
	runMigration(t, []migrationCommand{{target, "migrate finish", cmdline.ExitOK, ""}})
	awaitRestore(cmdline.ExitOK, "revision     2,")
}

// migrationCommand is a command line, with the exit code and a part of the output that it must have.
type migrationCommand struct {
	endpoint, line string
	code           cmdline.ExitCode
	want           string
}

// runMigration runs the commands in order. It repeats `migrate status` until the output is right.
func runMigration(t *testing.T, commands []migrationCommand) {
	t.Helper()
	for _, c := range commands {
		var patience time.Duration
		if strings.HasPrefix(c.line, "migrate status") {
			patience = eventually.Timeout
		}
		err := eventually.Within(patience, func() error {
			code, out, errs := runMuster(nil, append(strings.Fields(c.line), "--endpoint", c.endpoint, "--timeout", "30s")...)
			if code != c.code || !strings.Contains(out+errs, c.want) {
				return fmt.Errorf("muster %s: code %d, want %d and %q\n%s%s", c.line, code, c.code, c.want, out, errs)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// etcd's API doesn't show the prefix quotas of a muster, so a comparison through it would miss their loss.
func TestMigrateLosesNoQuota(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	source, _ := alone(t, "source", t.TempDir())
	target, _ := alone(t, "target", t.TempDir())
	const lacks = "has prefix quotas that the new cluster lacks"
	runMigration(t, []migrationCommand{
		{source, "put a/1 1", cmdline.ExitOK, ""},
		{source, "quota set a/ --keys 1", cmdline.ExitOK, ""},
		{target, "migrate --from " + source, cmdline.ExitFailed, "muster quota set a/ --keys 1 --bytes 0"},
		{target, "migrate status", cmdline.ExitOK, "none"},
		{target, "quota set a/ --keys 2", cmdline.ExitOK, ""},
		{target, "migrate --from " + source, cmdline.ExitFailed, lacks},
		{target, "quota set a/ --keys 1 --bytes 0", cmdline.ExitOK, ""},
		{target, "quota set own/ --keys 1", cmdline.ExitOK, ""},
		{target, "migrate --from " + source, cmdline.ExitOK, "following"},
		{target, "migrate status -o json", cmdline.ExitOK, `"agrees": true`},

		{source, "quota set b/ --bytes 1MiB", cmdline.ExitOK, ""},
		{target, "migrate status", cmdline.ExitOK, lacks},
		{target, "migrate status -o json", cmdline.ExitOK, `"agrees": false`},
		{target, "migrate finish --stop-writes", cmdline.ExitFailed, "remove the new ones there"},
		{source, "put c 1", cmdline.ExitOK, ""},
		{source, "quota delete b/", cmdline.ExitOK, ""},
		{target, "migrate finish --stop-writes", cmdline.ExitOK, "yes, compared at revision 3"},
		{target, "quota set a/ --keys 1", cmdline.ExitOK, "100% is used"},
		{target, "put a/2 1", cmdline.ExitFailed, "exceed its quota"},

		{source, "alarm disarm", cmdline.ExitOK, ""},
		{source, "quota set late/ --keys 1", cmdline.ExitOK, ""},
		{target, "migrate status", cmdline.ExitOK, lacks},
		{target, "migrate back --stop-writes --to " + source, cmdline.ExitFailed, "set them there"},
		{source, "quota set own/ --keys 1", cmdline.ExitOK, ""},
		{target, "migrate back --to " + source, cmdline.ExitOK, "hold the same data"},
		{target, "put c 2", cmdline.ExitFailed, "corrupt"},
	})
}
