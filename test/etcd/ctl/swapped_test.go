package ctl

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// TestSwappedProgram compares etcdctl on an etcd with muster's own commands on a muster. The same lines must
// succeed, and with -w they must print the same results.
func TestSwappedProgram(t *testing.T) {
	ctl, err := system.Build("etcdctl", "test/etcd/tools", "go.etcd.io/etcd/etcdctl/v3")
	if err != nil {
		t.Fatal(err)
	}
	etcd, muster := newSubject(t, ctl, system.Etcd), newSubject(t, "", system.Muster)
	muster.ctl, muster.env = muster.member.Program, []string{"ETCDCTL_WRITE_OUT=simple"}
	etcd.resultsOnly, muster.resultsOnly = true, true
	own := []string{"put", "get", "del", "txn", "compaction", "watch", "lease", "lock", "alarm", "user", "role", "auth"}
	lines := slices.DeleteFunc(slices.Clone(script), func(line string) bool {
		return !slices.Contains(own, strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" |~!", r) })[0])
	})
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(line, "get mirror/") })
	play(t, []*subject{etcd, muster}, append(lines, moreLines...))
}

// moreLines continues script with the formats, and with input that only the commands parse.
var moreLines = []string{
	"put s/1|two;lines;",
	"put s/2|",
	"put s/2 -- -1",
	"put s/3 ''",
	"--insecure-skip-tls-verify=false --debug --dial-timeout 3s get s/ --prefix",
	"--hex get s/1",
	"-w json get s/ --prefix",
	"get s/ --prefix --limit 2 -w json",
	"get s/ --prefix --limit 2 -w fields",
	"get s/ --prefix --count-only -w fields",
	"get s/ --prefix --keys-only",
	"get s/ --prefix --print-value-only",
	"get s/ --prefix --sort-by=modify --order=descend --consistency=s",
	"get s/ --prefix --min-mod-rev 1000 -w json",
	"get nothing/ --prefix -w json",
	"get s/1 s/3",
	"get s/1 s/3 --prefix",
	"get s/ --prefix --from-key",
	"get s/1 --print-value-only -w json",
	"put s/2 x --prev-kv -w json",
	"put s/2 y --prev-kv -w fields",
	"txn -w json|val(\"s/2\") != \"x\";;put 'a b' \"c\\td\";get s/ --prefix;del s/3 --prev-kv;;;",
	"txn -w fields|ver(\"s/2\") < \"1\";;;get \"a b\";put t 1 --prev-kv;del t;;",
	"txn|create(\"new\") = \"0\";;put new 1;",
	"txn|;put new;;;",
	"get new",
	"del s/1 s/2 --range --prev-kv -w json",
	"del s/ --prefix -w fields",
	"watch s/ --prefix --rev 7 --prev-kv -- false",
	"watch s/1 --rev 7 -w json -- false",
	"watch s/1 --rev 7 -w fields -- false",
	"watch s/1 --rev 1",
	"lease grant 1000",
	"lease keep-alive --once {lease} -w json",
	"lease revoke {lease} -w json",
	"lease timetolive {lease} -w json",
	"lease timetolive {lease} -w fields",
	"lease grant 500 -w json",
	"user add v --interactive=false|secret;",
	"user add w --new-user-password a:b",
	"role add all",
	"role grant-permission all READWRITE '' --prefix",
	"role get all -w json",
	"user grant-role v all",
	"user get v -w json",
	"user get root --detail",
	"user list -w json",
	"auth enable",
	"get u1 --user v --password secret",
	"role revoke-permission all '' --prefix --user root:root",
	"watch u1 --user v:secret",
}
