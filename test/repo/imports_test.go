package repo_test

import (
	"slices"
	"strings"
	"testing"
)

// Groups of folders that many others may import.
const (
	// small are packages that import only each other.
	small = "internal/address internal/clock internal/descriptors internal/elements internal/fair internal/reasoncode " +
		"internal/socket internal/textfile internal/timeline internal/units internal/wait internal/warnings internal/wording "
	// public is the library's API.
	public = ". admin cluster event statemachine discovery pki typed metrics sharedport "
	// files is access to the disk, which knows nothing of Raft.
	files = "internal/storage/ballast internal/storage/fsys internal/storage/filekind internal/storage/unpack "
)

// allowed lists the folders that the packages in each folder may import, besides each other.
// A package belongs to the deepest folder that is listed. "." is only the root package.
var allowed = map[string]string{
	"cluster":                  "internal/units internal/wording",
	"pki":                      "",
	"statemachine":             "",
	"event":                    "cluster internal/reasoncode internal/units internal/wording",
	"discovery":                small,
	"internal/address":         "internal/textfile",
	"internal/adminapi":        ". cluster event internal/elements internal/private",
	"internal/clock":           "",
	"internal/private":         ". cluster event pki internal/network/trust internal/node internal/reasoncode internal/startup internal/clock internal/fair internal/storage/ballast",
	"internal/startup":         small + "cluster event pki statemachine internal/compare internal/core/formation internal/diagnose internal/network internal/node internal/recovery internal/replicated internal/setting internal/storage",
	"internal/descriptors":     "internal/wait",
	"internal/elements":        "",
	"internal/fair":            "",
	"internal/wording":         "",
	"internal/reasoncode":      "",
	"internal/socket":          "",
	"internal/textfile":        "",
	"internal/timeline":        "",
	"internal/units":           "",
	"internal/wait":            "",
	"internal/warnings":        "",
	"internal/clusterversion":  "cluster",
	"internal/reach":           "cluster",
	"internal/storehooks":      "statemachine",
	"internal/replicated":      "cluster",
	"internal/setting":         "cluster internal/units internal/wording",
	"internal/network":         small + "cluster pki internal/clusterversion internal/replicated internal/reach",
	"internal/compare":         "cluster internal/wait internal/wording",
	"internal/diagnose":        "cluster event internal/units internal/reasoncode internal/network/wire internal/wording internal/replicated internal/reach",
	"internal/core":            "cluster event internal/units internal/reasoncode internal/diagnose internal/network/wire internal/setting internal/replicated internal/reach internal/wording",
	"internal/storage":         "cluster event internal/units internal/reasoncode internal/descriptors internal/diagnose internal/network/wire internal/wording internal/wait internal/replicated",
	"internal/node":            small + "internal/clusterversion pki cluster event statemachine discovery internal/replicated internal/core internal/compare internal/diagnose internal/network internal/storage internal/setting internal/reach internal/storehooks",
	"internal/recovery/repair": small + "cluster event statemachine discovery internal/diagnose internal/network internal/node/member internal/recovery internal/storage internal/replicated",
	".":                        small + public + "internal/clusterversion internal/core internal/compare internal/startup internal/diagnose internal/network internal/node internal/recovery internal/storage internal/setting internal/replicated",
	"admin":                    small + public + "internal/adminapi internal/private internal/diagnose internal/setting internal/replicated",
	"typed":                    small + public,
	"metrics":                  small + public + "internal/replicated",
	"sharedport":               small + public,
	"mustertest":               small + public + "internal/compare internal/network internal/node/member internal/node/statehash internal/storage internal/replicated internal/storehooks",
	"examples":                 public,
	"internal/testkit":         public + "internal",
	"test":                     public + "internal/testkit",

	"internal/recovery": "statemachine internal/clock internal/network/trust internal/node/statehash internal/setting cluster internal/core internal/network/wire internal/node/member internal/storage internal/wording internal/replicated",

	// The store and the server import neither the core nor the runtime.
	"kv":                "statemachine internal/kv internal/storehooks",
	"internal/kv":       files + "statemachine internal/descriptors internal/fair internal/wait internal/warnings internal/storehooks",
	"server":            small + public + files + "internal/recovery internal/adminapi internal/kv internal/compare internal/node/member internal/private internal/startup internal/diagnose internal/network/certs internal/setting internal/replicated internal/network/trust",
	"server/cli":        small + public + files + "internal/clusterversion internal/startup internal/recovery server internal/adminapi internal/private internal/kv internal/network/certs internal/testkit/loopback internal/replicated",
	"server/servertest": "cluster server internal/testkit/eventually internal/testkit/loopback internal/address",
	"cmd/muster":        "server/cli",

	// Services import nothing of the client port.
	"server/internal/service": small + public + files + "internal/clusterversion internal/recovery internal/adminapi internal/kv internal/compare internal/diagnose " +
		"internal/replicated internal/setting server/internal/backup/archive server/internal/backup/snapshot server/internal/backup/target",

	// The commands for snapshots read the library's own files.
	"server/internal/backup":          small + public + files + "internal/clusterversion internal/recovery server internal/kv internal/storage/snapshot internal/replicated",
	"server/internal/backup/founding": small + public + files + "server internal/adminapi internal/diagnose internal/node/member internal/storage/datadir",
	"server/cli/internal/health":      small + public + "server internal/diagnose",
	"server/cli/internal/backupcmd":   small + public + files + "internal/recovery server internal/kv internal/storage/snapshot",

	"server/internal/testkit": public + "server internal",
	"server/test":             "server/internal/testkit",
	"cmd/mustersim":           "server/test/simcmd",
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
// client. Only the Lock and Election services use it, and the package that gives a client to tests.
func TestNoEtcdClientOutsideTests(t *testing.T) {
	t.Chdir(root)
	for _, p := range parseTree(t) {
		if p.path == "server/internal/clientport/lockapi" || p.path == "server/servertest" {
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
			if p.path != "server/internal/clientport/telemetry" && strings.HasPrefix(i.path, "go.opentelemetry.io/") {
				t.Errorf("%s: %s imports %s", i.at, p.path, i.path)
			}
		}
	}
}
