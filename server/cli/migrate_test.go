package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/exit"
)

// The source is another muster here. test/etcd/migration uses real etcd.
func TestMigrate(t *testing.T) {
	source, _ := alone(t, "source", t.TempDir())
	target, _ := alone(t, "target", t.TempDir())
	other, _ := alone(t, "other", t.TempDir())
	for _, c := range []struct {
		endpoint, line string
		code           exit.Code
		want           string
	}{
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
	} {
		code, out, errs := runMuster(nil, append(strings.Fields(c.line), "--endpoint", c.endpoint, "--timeout", "30s")...)
		if code != c.code || !strings.Contains(out+errs, c.want) {
			t.Fatalf("muster %s: code %d, want %d and %q\n%s%s", c.line, code, c.code, c.want, out, errs)
		}
	}
}
