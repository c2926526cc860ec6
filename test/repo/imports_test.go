package repo_test

import (
	"slices"
	"strings"
	"testing"
)

// allowed lists what each package of this module may import. ARCHITECTURE.md
// has the same table with the purpose of each package.
var allowed = []struct {
	layer   int    // above the layers of all packages that it imports
	pkg     string // relative to the module; "." is the root package
	imports string // packages of this module, separated by spaces
}{
	{0, "cluster", ""},
	{0, "statemachine", ""},
	{0, "discovery", ""},
	{0, "internal/etcd/backup", ""},
	{0, "internal/address", ""},
	{0, "internal/textfile", ""},
	{0, "internal/timeline", ""},
	{0, "internal/testkit/history", ""}, // for tests and the simulator
	{0, "internal/testkit/loopback", ""},
	{0, "internal/testkit/race", ""}, // for tests
	{0, "internal/storage/fsys", ""},
	{0, "internal/storage/diskio", ""},
	{0, "internal/testkit/testcert", ""}, // certificates for tests
	{0, "kv/internal/mvcc", ""},

	{1, "discovery/internal/look", "internal/address"},
	{1, "discovery/discoverytest", "discovery"}, // for tests, ours and others'
	{1, "event", "cluster"},
	{1, "internal/testkit/crashfs", "internal/testkit/race internal/storage/fsys"}, // for tests and the simulator
	{1, "internal/testkit/testproc", "internal/testkit/race"},                      // for tests and benchmarks
	{1, "internal/network/certs", "internal/textfile"},
	{1, "internal/network/wire", "cluster"},
	{1, "internal/storage/datadir", "cluster internal/storage/diskio internal/storage/fsys"},
	{1, "internal/storage/raftlog", "internal/storage/diskio internal/storage/fsys"},
	{1, "internal/etcd/etcdsnap", "internal/storage/fsys"},
	{1, "kv/internal/auth", "kv/internal/mvcc"},
	{1, "kv/internal/watch", "kv/internal/mvcc"},

	{2, "discovery/static", "discovery discovery/internal/look"},
	{2, "discovery/file", "discovery discovery/internal/look internal/textfile"},
	{2, "discovery/dns", "discovery discovery/internal/look"},
	{2, "discovery/multicast", "discovery discovery/internal/look"},
	{2, "internal/diagnose", "cluster event internal/network/wire"},
	{3, "internal/core/formation", "cluster event internal/network/wire internal/diagnose"},
	{3, "internal/core/membership", "cluster event internal/diagnose"},
	{2, "internal/storage/snapshot", "cluster internal/storage/diskio internal/network/wire internal/storage/fsys"},
	{2, "internal/network/transport", "cluster internal/network/certs internal/network/wire"},
	{2, "internal/etcd/migrationstate", "internal/etcd/etcdsnap"},
	{3, "kv", "statemachine internal/etcd/migrationstate internal/etcd/etcdsnap internal/storage/fsys internal/etcd/backup internal/storage/diskio kv/internal/auth kv/internal/mvcc kv/internal/watch"},
	{1, "server/internal/lockapi", ""},
	{1, "server/internal/tracing", "cluster statemachine internal/timeline"},
	{4, "internal/etcd/service/lessor", "cluster statemachine kv"},
	{0, "server/internal/budget", ""},
	{1, "server/internal/gateway", "server/internal/budget"},
	{0, "server/internal/listener", ""},
	{0, "internal/etcd/service/quota", ""},
	{2, "server/internal/middleware", "server/internal/gateway"},
	{4, "internal/etcd/service/compaction", "cluster statemachine kv"},
	{4, "server/internal/console", "cluster kv server/internal/budget"},
	{4, "internal/etcd/service/hashcheck", "cluster event kv internal/diagnose"},
	{4, "server/internal/metrics", "cluster event internal/diagnose kv server/internal/budget server/internal/listener internal/network/certs internal/storage/fsys"},

	{3, "discovery/spec", "discovery discovery/internal/look discovery/dns discovery/file discovery/multicast"},
	{4, "internal/core/replica", "cluster event internal/network/wire internal/core/formation internal/core/membership internal/diagnose"},

	{5, "internal/node/member", "cluster event statemachine internal/storage/diskio internal/network/wire internal/storage/raftlog internal/storage/snapshot internal/core/formation internal/core/membership internal/core/replica internal/diagnose"},

	{3, "internal/storage/damage", "event internal/diagnose internal/storage/datadir"},
	{6, "internal/repair", "cluster discovery event statemachine internal/diagnose internal/network/transport internal/network/wire internal/node/member internal/storage/damage internal/storage/datadir internal/storage/fsys internal/storage/raftlog internal/storage/snapshot"},
	{6, "internal/node", "internal/storage/damage internal/storage/datadir internal/storage/fsys cluster discovery event statemachine internal/timeline internal/storage/diskio internal/network/wire internal/storage/raftlog internal/storage/snapshot internal/network/transport internal/core/replica internal/node/member internal/diagnose"},

	{6, "internal/storage/recovery", "internal/storage/damage cluster internal/network/wire internal/storage/datadir internal/storage/raftlog internal/storage/snapshot internal/core/formation internal/core/replica internal/node/member internal/storage/fsys"},

	{7, "internal/testkit/sim", "cluster event statemachine kv internal/etcd/service/lessor internal/testkit/crashfs internal/testkit/history internal/network/wire internal/storage/fsys internal/storage/datadir internal/storage/raftlog internal/storage/snapshot internal/core/formation internal/core/membership internal/core/replica internal/node/member internal/storage/recovery"},

	{7, ".", "internal/repair internal/storage/damage cluster discovery internal/address internal/timeline event statemachine internal/storage/diskio internal/network/wire internal/storage/datadir internal/storage/raftlog internal/storage/snapshot internal/network/transport internal/core/formation internal/core/membership internal/node/member internal/node internal/storage/recovery internal/storage/fsys internal/diagnose"},

	{8, "server/internal/etcdapi", ". cluster event statemachine internal/network/certs internal/storage/diskio internal/etcd/etcdsnap internal/etcd/migrationstate kv server/internal/budget"},
	{8, "internal/etcd/service/migration", ". cluster statemachine internal/etcd/migrationstate internal/etcd/etcdsnap kv"},
	{9, "server", ". cluster internal/address event statemachine internal/etcd/backup internal/etcd/etcdsnap internal/etcd/service/migration internal/etcd/migrationstate internal/network/certs kv server/internal/etcdapi internal/etcd/service/lessor server/internal/lockapi internal/diagnose internal/storage/fsys server/internal/budget internal/etcd/service/compaction server/internal/console server/internal/gateway internal/etcd/service/hashcheck server/internal/listener server/internal/metrics server/internal/middleware internal/etcd/service/quota server/internal/tracing internal/timeline"},
	{8, "mustertest", ". cluster event statemachine internal/network/transport"},

	{0, "cmd/muster/internal/systemd", ""},
	{0, "cmd/muster/internal/memory", ""},
	{1, "cmd/muster/internal/config", "internal/textfile"},
	{0, "cmd/muster/internal/logging", ""},
	{2, "cmd/muster/internal/etcdflags", "cmd/muster/internal/config internal/address"},
	{3, "cmd/muster/internal/container", "cmd/muster/internal/config cmd/muster/internal/etcdflags internal/textfile"},
	{10, "cmd/muster/internal/exit", ". server"},
	{10, "cmd/muster/internal/serveflags", "discovery/spec internal/textfile server cmd/muster/internal/memory"},
	{11, "cmd/muster/internal/client", "cluster cmd/muster/internal/config cmd/muster/internal/exit internal/address internal/etcd/migrationstate internal/network/certs server"},
	{8, "cmd/muster/internal/statefulset", ". cluster internal/network/certs internal/storage/fsys"},
	{10, "cmd/muster/internal/demo", ". cluster server internal/testkit/loopback"},
	{12, "cmd/muster", ". cluster event internal/etcd/service/migration internal/etcd/migrationstate internal/etcd/etcdsnap internal/storage/fsys server cmd/muster/internal/client cmd/muster/internal/config cmd/muster/internal/container internal/address internal/network/certs cmd/muster/internal/demo cmd/muster/internal/etcdflags cmd/muster/internal/exit cmd/muster/internal/logging cmd/muster/internal/serveflags cmd/muster/internal/systemd cmd/muster/internal/statefulset cmd/muster/internal/memory"},
	{8, "cmd/mustersim", "internal/testkit/sim"},
	{8, "examples/counter", ". statemachine"},
	{8, "test/process", ""},  // tests alone, over the built command
	{8, "test/released", ""}, // tests alone
	{8, "test/forks", "event internal/testkit/loopback internal/testkit/testproc"},
	{8, "test/mutants", ""}, // over the go command
}

// TestImports holds the table: imports go to lower layers only.
func TestImports(t *testing.T) {
	t.Chdir(root)
	layers := map[string]int{}
	imports := map[string][]string{}
	for _, a := range allowed {
		layers[a.pkg], imports[a.pkg] = a.layer, strings.Fields(a.imports)
	}
	for _, a := range allowed {
		for _, to := range imports[a.pkg] {
			if below, ok := layers[to]; !ok || below >= a.layer {
				t.Errorf("the table lets %s import %s, which is not in a lower layer", a.pkg, to)
			}
		}
	}
	for _, p := range parseTree(t) {
		if _, ok := layers[p.path]; !ok {
			t.Errorf("package %s is not in the table: add it here and in ARCHITECTURE.md", p.path)
			continue
		}
		delete(layers, p.path)
		for _, i := range p.imports {
			if to, ours := inModule(i.path); ours && !slices.Contains(imports[p.path], to) {
				t.Errorf("%s: %s may not import %s", i.at, p.path, to)
			}
		}
	}
	for name := range layers {
		t.Errorf("package %s is in the table, but does not exist", name)
	}
}

// TestNoEtcdClientOutsideTests: programs that embed muster don't link etcd's
// client. Only the Lock and Election services use it.
func TestNoEtcdClientOutsideTests(t *testing.T) {
	t.Chdir(root)
	for _, p := range parseTree(t) {
		if p.path == "server/internal/lockapi" {
			continue
		}
		for _, i := range p.imports {
			if strings.HasPrefix(i.path, "go.etcd.io/etcd/client/") {
				t.Errorf("%s: %s imports %s outside a test", i.at, p.path, i.path)
			}
		}
	}
}

// TestOnlyTheServerLinksOpenTelemetry: programs that embed the library don't pay for traces.
func TestOnlyTheServerLinksOpenTelemetry(t *testing.T) {
	t.Chdir(root)
	for _, p := range parseTree(t) {
		for _, i := range p.imports {
			if p.path != "server/internal/tracing" && strings.HasPrefix(i.path, "go.opentelemetry.io/") {
				t.Errorf("%s: %s imports %s", i.at, p.path, i.path)
			}
		}
	}
}

// TestPackageComments: every package has a comment.
func TestPackageComments(t *testing.T) {
	t.Chdir(root)
	for _, p := range parseTree(t) {
		if p.doc == "" {
			t.Errorf("package %s has no package comment", p.path)
		}
	}
}
