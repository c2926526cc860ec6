package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/cli/internal/exit"
)

// The source is another muster here. test/etcd/migration uses real etcd.
func TestMigrate(t *testing.T) {
	source, _ := alone(t, "source", t.TempDir())
	target, _ := alone(t, "target", t.TempDir())
	other, _ := alone(t, "other", t.TempDir())
	runMigration(t, []migrationCommand{
		{source, "put a 1", exit.OK, ""},
		{target, "migrate status", exit.OK, "none"},
		{target, "migrate finish", exit.Failed, "no migration is running"},
		{target, "migrate", exit.Usage, "set --from"},
		{target, "migrate --from " + target, exit.Failed, "this cluster itself"},
		{target, "migrate --from " + nobody(t), exit.Failed, "can't read from"},
		{source, "migrate --from " + target, exit.Failed, "needs a new cluster"},
		{target, "migrate --from http://" + source + "/", exit.OK, "following"},
		{target, "get a -o json", exit.OK, `"value": "1"`},
		{target, "put a 2", exit.Failed, "read-only while it follows etcd"},
		{target, "why", exit.OK, "the cluster follows etcd"},
		{target, "migrate finish --wait 1ms --quiet-period 1h", exit.Failed, "timed out"},
		{target, "migrate abort", exit.OK, "aborted"},
		{target, "put a 2", exit.Failed, "was aborted"},
		{source, "put a 2", exit.OK, ""},
		{target, "migrate --from " + other, exit.Failed, "the migration began with cluster"},
		{target, "migrate --from " + source, exit.OK, "following"},
		{target, "migrate finish --stop-writes", exit.OK, "yes, compared at revision 3"},
		{source, "put a 3", exit.Failed, "corrupt"},
		{source, "why", exit.OK, "a migration to another cluster"},
		{target, "put a 3 -o json", exit.OK, `"revision": 4`},
		{target, "migrate finish", exit.OK, "finished"},
		{target, "migrate abort", exit.Failed, "the migration is finished"},
		{target, "migrate back --stop-writes --to " + source, exit.Failed, "it has an alarm"},
		{other, "put unrelated 1", exit.OK, ""},
		{target, "migrate back --stop-writes --to " + other, exit.Failed, "etcd and muster differ"},
		{target, "put a 4", exit.OK, ""},
	})
}

// migrationCommand is a command line, with the exit code and a part of the output that it must have.
type migrationCommand struct {
	endpoint, line string
	code           exit.Code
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
		{source, "put a/1 1", exit.OK, ""},
		{source, "quota set a/ --keys 1", exit.OK, ""},
		{target, "migrate --from " + source, exit.Failed, "muster quota set a/ --keys 1 --bytes 0"},
		{target, "migrate status", exit.OK, "none"},
		{target, "quota set a/ --keys 2", exit.OK, ""},
		{target, "migrate --from " + source, exit.Failed, lacks},
		{target, "quota set a/ --keys 1 --bytes 0", exit.OK, ""},
		{target, "quota set own/ --keys 1", exit.OK, ""},
		{target, "migrate --from " + source, exit.OK, "following"},
		{target, "migrate status -o json", exit.OK, `"agrees": true`},

		{source, "quota set b/ --bytes 1MiB", exit.OK, ""},
		{target, "migrate status", exit.OK, lacks},
		{target, "migrate status -o json", exit.OK, `"agrees": false`},
		{target, "migrate finish --stop-writes", exit.Failed, "remove the new ones there"},
		{source, "put c 1", exit.OK, ""},
		{source, "quota delete b/", exit.OK, ""},
		{target, "migrate finish --stop-writes", exit.OK, "yes, compared at revision 3"},
		{target, "quota set a/ --keys 1", exit.OK, "100% is used"},
		{target, "put a/2 1", exit.Failed, "exceed its quota"},

		{source, "alarm disarm", exit.OK, ""},
		{source, "quota set late/ --keys 1", exit.OK, ""},
		{target, "migrate status", exit.OK, lacks},
		{target, "migrate back --stop-writes --to " + source, exit.Failed, "set them there"},
		{source, "quota set own/ --keys 1", exit.OK, ""},
		{target, "migrate back --stop-writes --to " + source, exit.OK, "hold the same data"},
	})
}
