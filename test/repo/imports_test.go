package repo_test

import (
	"slices"
	"strings"
	"testing"
)

// Groups of folders that many others may import.
const (
	// small are packages that know nothing of muster.
	small = "internal/address internal/clock internal/descriptors internal/textfile internal/timeline internal/wait "
	// public is the library's API.
	public = ". admin cluster event statemachine discovery pki typed metrics sharedport "
	// formats are the files and requests that kv and the server both read.
	formats = "internal/etcd/etcdsnap internal/etcd/backup internal/etcd/journal internal/etcd/migrationstate internal/etcd/keyrange " +
		"internal/etcd/storefs "
	// files is access to the disk, which knows nothing of Raft.
	files = "internal/storage/fsys internal/storage/diskio "
)

// allowed lists the folders that the packages in each folder may import, besides each other.
// A package belongs to the deepest folder that is listed. "." is only the root package.
var allowed = map[string]string{
	"cluster":              "",
	"pki":                  "",
	"statemachine":         "",
	"event":                "cluster",
	"discovery":            small,
	"internal/address":     "",
	"internal/clock":       "",
	"internal/descriptors": "internal/wait",
	"internal/textfile":    "",
	"internal/timeline":    "",
	"internal/wait":        "",
	"internal/network":     small + "cluster pki",
	"internal/diagnose":    "cluster event internal/network/wire",
	"internal/core":        "cluster event internal/diagnose internal/network/wire",
	"internal/storage":     "cluster event internal/descriptors internal/diagnose internal/network/wire internal/wait",
	"internal/node":        small + "cluster event statemachine discovery internal/core internal/diagnose internal/network internal/storage",
	"internal/repair":      small + "cluster event statemachine discovery internal/diagnose internal/network internal/node/member internal/storage",
	".":                    small + public + "internal/core internal/diagnose internal/network internal/node internal/repair internal/storage",
	"admin":                small + public + "internal/diagnose",
	"typed":                small + public,
	"metrics":              small + public,
	"sharedport":           small + public,
	"mustertest":           small + public + "internal/network/transport internal/storage/fsys internal/storage/snapshot",
	"examples":             public,
	"internal/testkit":     public + "kv server internal",
	"cmd/mustersim":        "internal/testkit/sim",
	"test":                 public + "internal/testkit",

	"internal/storage/recovery": "cluster internal/core internal/network/wire internal/node/member internal/storage",
	"internal/storage/salvage":  "cluster internal/core internal/network/wire internal/node/member internal/storage",

	// The store and the server use the library as other programs do.
	"kv":            formats + files + "statemachine internal/descriptors internal/wait",
	"internal/etcd": small + public + files + "kv internal/diagnose",
	"server":        small + public + files + "kv internal/etcd internal/diagnose internal/network/certs",
	"cmd/muster":    small + public + files + "kv server internal/etcd internal/network/certs internal/testkit/loopback",
}

// within reports whether the package with this path is in the folder, at any depth.
func within(pkg, folder string) bool {
	return pkg == folder || strings.HasPrefix(pkg, folder+"/")
}

// TestImports: the library imports nothing of the server, and the core does no I/O.
func TestImports(t *testing.T) {
	t.Chdir(root)
	for _, p := range parseTree(t) {
		var own string
		for folder := range allowed {
			if within(p.path, folder) && len(folder) > len(own) {
				own = folder
			}
		}
		if own == "" {
			t.Errorf("package %s is in no listed folder: add its folder here and in ARCHITECTURE.md", p.path)
			continue
		}
		folders := append(strings.Fields(allowed[own]), own)
		for _, i := range p.imports {
			to, ours := inModule(i.path)
			if ours && !slices.ContainsFunc(folders, func(folder string) bool { return within(to, folder) }) {
				t.Errorf("%s: %s may not import %s", i.at, p.path, to)
			}
		}
	}
}

// TestAdapterUsesThePublicAPI: programs combine the module hashicorp with later versions of muster, and with their own
// versions of the stores, which the adapter therefore doesn't link.
func TestAdapterUsesThePublicAPI(t *testing.T) {
	t.Chdir(root)
	for _, dir := range []string{"hashicorp", "hashicorp/internal/store"} {
		p, err := parsePackage(dir)
		if p == nil {
			t.Fatalf("no package in %s: %v", dir, err)
		}
		for _, i := range p.imports {
			to, ours := inModule(i.path)
			private := ours && !within(to, "hashicorp") && !slices.Contains(strings.Fields(public), to)
			if private || strings.HasPrefix(i.path, "github.com/hashicorp/raft-") {
				t.Errorf("%s: %s may not import %s", i.at, dir, i.path)
			}
		}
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
