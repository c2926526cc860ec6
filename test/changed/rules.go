package main

import "strings"

// A rule names checks to run when certain files change, in addition to the tests that the import graph selects.
// Patterns and packages are listed with spaces between them; see [match] for the patterns. All rules that match a file
// apply.
type rule struct {
	code  string // patterns that match only source files, and no tests
	files string // patterns that match any file; such a file needs no package to be covered

	// suite is a directory of tests that are slow or need other programs, and so are run by this rule alone. They run
	// when a file in the directory changes, or a file that they mention. If just an imported package changes, they are
	// vetted but not run.
	suite string

	tests  string // packages to test, including their slow tests
	run    []check
	remind string
}

const (
	ownPackage = "test/changed"
	// These packages check the whole tree.
	alwaysTested = "test/repo " + ownPackage
	// `make lint` leaves these modules out. `make lint-kubernetes` checks them.
	kubernetesModules = "test/etcd/apiserver test/etcd/kubernetes"
)

var (
	fullCheck = command("make check")

	// moduleTargets maps each module to the check that tests all its packages.
	moduleTargets = map[string]check{
		"hashicorp":       partOfFull("make hashicorp-test"),
		"test/containers": partOfFull("make containers-test"),
		"test/etcd":       partOfFull("make compat"),
		"bench":           secondTier("bench-test"),
	}
)

var rules = []rule{
	{ // Mutants patch the source text, and the list of reasons is generated from it.
		code:  "**/*.go",
		tests: "test/mutants internal/diagnose",
	},
	{ // founding
		code:   "internal/core/formation internal/node/member/*form*.go",
		run:    []check{secondTier("explore")},
		remind: "if you changed how a cluster is founded, run `make explore TEST_DEEP=1`",
	},
	{ // the core and the runtime
		code:   "internal/core internal/node **/sim cmd/mustersim",
		tests:  "test/scenario",
		run:    []check{partOfFull("make sim")},
		remind: "if you changed the protocol, run `make sim TEST_DEEP=1`",
	},
	{
		code: "internal/storage internal/testkit/crashfs", files: "test/crash.awk",
		run: []check{secondTier("crash")},
	},
	{ // the store and etcd's API
		code: "internal/kv server/*.go server/internal/clientport/*api server/internal/clientport/gateway " +
			"server/internal/service/lessor",
		files: "test/etcd/go.* test/etcd/tools bench/etcdserver",
		run:   []check{moduleTargets["test/etcd"]},
	},
	{ // admission, streams, leases, stopping, elections and etcd's metrics
		code: "server/httpaccess.go server/redirect.go server/server.go server/serving.go server/internal/clientport/access " +
			"server/internal/clientport/telemetry/metrics*.go server/internal/clientport/etcdapi " +
			"server/internal/service/lessor internal/node/close.go internal/node/handover.go " +
			"internal/core/replica/election.go internal/core/replica/failover.go internal/core/replica/transfer.go",
		files: "go.*",
		suite: "test/etcd/comparison",
		run:   []check{secondTier("comparison")},
	},
	{ // features of the server
		code: "server/*.go server/internal/service", files: "server/cli/drill",
		run:    []check{partOfFull("make virtual-drill DRILL=-runs=64")},
		remind: "if you added a feature to the server, extend the drill (server/cli/drill/doc.go)",
	},
	{ // commands and the transport
		code: "cmd/muster server/cli internal/network internal/socket", files: "contrib/etcd",
		tests: "test/process",
	},
	{ // the data of all releases, and the last release's program and examples
		code: "*.go admin cluster discovery event hashicorp kv metrics mustertest pki server sharedport statemachine " +
			"typed internal/core internal/kv internal/network internal/node internal/private internal/recovery internal/startup internal/storage",
		files: "go.* test/process/testdata internal/testkit/testproc",
		tests: "test/process test/released",
	},
	{ // routes
		code: "admin server/admin.go server/*http.go server/internal/clientport/route",
		run:  []check{testsOf("server/internal/clientport/route", "IsGenerated"), testsOf("server", "EveryRequest")},
	},
	{ // repair and replacement
		code:   "internal/startup/repair.go internal/recovery internal/node/scrub internal/core/membership",
		tests:  "test/etcd/drill",
		remind: "if you changed repair or replacement, run `make drill DRILL='-for 10m'`",
	},
	{ // migration and snapshot files
		code: "internal/kv/*snap* internal/kv/migrationstate server/internal/etcd/takeover " +
			"server/internal/etcd/etcddir server/internal/backup/snapshot server/internal/service/migration " +
			"server/cli/internal/clustercmd/migrate*.go server/cli/internal/backupcmd/snapshot*.go " +
			"server/cli/internal/backupcmd/etcdutl.go",
		files: "test/etcd/build-release test/etcd/migration test/etcd/procedures",
		tests: "test/etcd/migration",
		run:   []check{secondTier("compat-releases")},
	},
	{
		code:  "**/backup* **/*_backups.go internal/testkit/s3test",
		files: "go.* server/internal/backup/target/contract_test.go",
		run:   []check{secondTier("backup-test")},
	},
	{ // the witness, system calls, and lengths that are read from files or the network
		code: "**/witness* **/*_linux.go internal/storage internal/network/wire", files: "go.* test/process/arm_test.go",
		run: []check{secondTier("arm-test")},
	},
	{ // etcd's flags, and who votes
		code:  "server/internal/etcd/etcdflags server/cli/internal/serve* internal/core/membership cluster/node_role.go",
		tests: "test/etcd/procedures test/etcd/flags",
	},
	{ // the commands of etcdctl
		code: "server/cli/*.go server/cli/internal/*cmd server/cli/internal/client server/cli/internal/cmdline",
		run:  []check{testsOf("test/etcd/ctl", "Swapped")},
	},
	{ // certificates
		code: "authority.go peertls.go token.go internal/private internal/startup pki internal/network/certs internal/network/trust " +
			"internal/node/keyring server/*tls.go",
		run: []check{command("TEST_DEEP=1 go test -count=1 -timeout=15m -run=OneTokenUnderLoad ./test/process")},
	},
	{ // Flags, settings, metrics and reasons. The test of each generated page imports the page's source.
		code:   metrics + " **/*flags internal/setting internal/diagnose server/internal/clientport/route",
		remind: "if a test finds a generated page out of date, run `make docs`",
	},
	{ // the advice of a reason
		code: "internal/diagnose **/why.go",
		run:  []check{command("TEST_DEEP=1 go test -count=1 -timeout=1h -run=Advi|Screens ./server/cli ./server/cli/advice")},
	},
	{ // the steps that the advice names
		code: "internal/core/formation internal/core/membership internal/node/member", files: "server/cli/advice",
		run: []check{secondTier("advice")},
	},
	{
		code:   "admin server/internal/clientport/console server/internal/clientport/route server/cli/internal/clustercmd/console*.go",
		files:  "server/internal/clientport/console/page test/console",
		run:    []check{secondTier("console-test")},
		remind: "`npm run format` in test/console formats the console's files",
	},
	{
		code: metrics, files: "contrib/monitoring", suite: "test/deploy/monitoring",
		run: []check{secondTier("monitoring-test")},
	},
	{ // the sources of `make manifests`; start.go has the version
		code: "start.go", files: "contrib/monitoring",
		run:    []check{asRoot("go test -count=1 -tags=deploy -run=Generated ./test/deploy/chart", "helm kube-apiserver")},
		remind: "if you changed the version or the monitoring files, run `make manifests`",
	},
	{ // fair queuing, prefix quotas, and moves between regions
		code: "internal/fair internal/kv/mvcc/quota.go server/heavyclients.go server/internal/clientport/access " +
			"server/internal/service/space/prefix*.go " + regions,
		suite: "test/deploy/controlplane",
		run:   []check{secondTier("controlplane-test")},
	},
	{code: regions, run: []check{command("TEST_DEEP=1 go test -count=1 -timeout=30m -run=Move ./server/test/virtual")}},
	{
		code:   "server/cli/internal/statefulset server/cli/internal/serve* discovery/dns",
		files:  "contrib/helm contrib/kubernetes",
		suite:  "test/deploy/chart",
		run:    []check{secondTier("chart-test")},
		remind: "if you changed the chart, run `make manifests`",
	},
	{
		code:  "server/internal/etcd/etcdflags server/internal/etcd/takeover server/internal/etcd/etcddir server/cli/internal/serve*",
		files: "contrib/etcd tools/release/image", suite: "test/deploy/kubeadm",
		run: []check{secondTier("kubeadm-test")},
	},
	{files: "contrib/systemd", tests: "test/process"},
	{ // packages and the image
		code:  "cmd/muster server/cli/internal/servecmd",
		files: "go.* .goreleaser.yaml tools/release contrib/compose contrib/package contrib/systemd docs/operate/upgrading.md",
		suite: "test/deploy/release",
		run:   []check{secondTier("release-test", "QUICK=1")},
	},
	{ // the requests that Kubernetes sends
		code: "internal/kv server/internal/clientport/etcdapi server/internal/service/maintenance/compaction*.go " +
			"server/internal/service/lessor server/servertest",
		files: "go.*",
		suite: "test/etcd/kubernetes",
		run:   []check{secondTier("compat-kubernetes")},
	},
	{suite: "test/etcd/apiserver", run: []check{secondTier("compat-apiserver")}},
	{files: kubernetesModules, run: []check{secondTier("lint-kubernetes")}},
	{code: "statemachine", files: "hashicorp", run: []check{moduleTargets["hashicorp"]}},
	{code: "typed", files: "test/containers", run: []check{moduleTargets["test/containers"]}},
	{files: "go.* bench/go.* bench/Makefile bench/etcdserver", run: []check{moduleTargets["bench"]}},
	{files: "bench/results bench/README.md docs/*.svg", tests: "bench/figures"},
	{
		files: "go.* hashicorp/go.* test/containers/go.*",
		run:   []check{command("go -C hashicorp mod tidy -diff"), command("go -C test/containers mod tidy -diff")},
	},
	{ // test/module/run uses these packages, and compiles the code of these pages.
		code:  "*.go admin hashicorp mustertest server/servertest",
		files: "go.* hashicorp/go.* test/module docs/library/README.md docs/library/hashicorp-raft.md docs/try/testing.md",
		run:   []check{secondTier("module")},
	},
	{files: "test/fuzz", run: []check{secondTier("fuzz")}},
	{ // the code that the fast mutants patch
		code:   "internal/core internal/storage/datadir internal/storage/raftlog internal/kv/leasecommand.go",
		files:  "test/mutants",
		run:    []check{command("make mutants-fast")},
		remind: "try a new or changed mutant with `go run ./test/mutants -all -only NAME`",
	},
	{
		code: "internal/kv internal/core/replica internal/node/*.go internal/network/transport internal/socket " +
			"internal/storage/raftlog server/internal/clientport/etcdapi",
		remind: "if you changed a fast path, run `make bench-etcd` or `make bench-lib` before and after",
	},
	{files: ".go-version .golangci.yml tools/go.*", run: []check{partOfFull("make lint")}},
	{files: "go.* Makefile .ci", run: []check{fullCheck}},
	{files: "Makefile", remind: "if you changed a target of the second tier, run it"},
	{ // the checks that use its programs
		files: ".ci/install",
		run: []check{
			secondTier("comparison"), secondTier("compat-kubernetes"), secondTier("kubeadm-test"),
			secondTier("chart-test"), secondTier("controlplane-test"), secondTier("release-test", "QUICK=1"),
			secondTier("monitoring-test"), secondTier("console-test"), secondTier("backup-test"), secondTier("arm-test"),
		},
	},
	// These files need only test/repo, and the tests that name them.
	{files: "*.md docs LICENSE .gitignore .github"},
}

const (
	regions = "**/*regions.go internal/core/membership/*zone*.go"
	metrics = "metrics server/internal/clientport/telemetry/metrics*.go"
)

// command returns a check that runs line, split at spaces with no quoting. The line may begin with NAME=value.
func command(line string) check { return check{args: strings.Fields(line)} }

// partOfFull returns a check that `make check` includes.
func partOfFull(line string) check { return check{args: strings.Fields(line), inFull: true} }

// installed returns a check that needs the given programs from .ci/install.
func installed(line, programs string) check {
	return check{args: strings.Fields(line), programs: programs}
}

// asRoot returns a check that must run as root and needs the given programs from .ci/install.
func asRoot(line, programs string) check {
	return check{args: strings.Fields(line), programs: programs, root: true}
}

// testsOf returns a check that runs those tests of the package in dir that match pattern, including slow ones.
func testsOf(dir, pattern string) check {
	c := command("TEST_SLOW=1 " + goTest + " -run=" + pattern + " .")
	c.dir, c.inFull = dir, !match("bench", dir)
	return c
}
