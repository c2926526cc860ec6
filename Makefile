# `make help` lists the targets. `make check` needs only Go. `make check-deploy` also
# needs root and the programs of .ci/install. .ci/run runs the parts of both.
#
# Each check is quick by default, and runs at full depth with TEST_DEEP=1. The tests read
# that variable too (see internal/testkit/depth).

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

export PATH := $(CURDIR)/bin/tools/bin:$(PATH)

GO ?= go
# $(call depth,QUICK,FULL) selects a value by TEST_DEEP.
depth = $(if $(TEST_DEEP),$(2),$(1))
# $(call quick_flags,FLAGS) adds flags to GOFLAGS in a quick run, so that they also apply to what a test builds.
quick_flags = $(call depth,GOFLAGS="$$($(GO) env GOFLAGS) $(1)",)
# Inputs for each target. A count and no time: when its time is up, Go 1.26 may
# call that a failure (go.dev/issue/75804).
FUZZTIME ?= $(call depth,2000x,20000x)
SEEDS ?= $(call depth,400,8000)
# The path of the linter. The default is built from source.
LINTER ?= bin/golangci-lint
# Flags for the benchmarks, such as BENCH='-rounds 5 -data-dir /mnt/nvme'.
BENCH ?=
# Flags for the tests of Kubernetes; -short leaves out its watch cache.
KUBERNETES ?= $(call depth,-short,)
# Flags for the test of kube-apiserver, such as APISERVER='-objects 10000 -etcd /usr/bin/etcd'.
APISERVER ?=
# Flags for the drill, such as DRILL='-for 10m -seed 2'.
DRILL ?=
# Flags for the comparison, such as COMPARISON='-run /leader-crash -release a3e23442'.
COMPARISON ?=

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "  make %-12s %s\n", $$1, $$2}'

.PHONY: build
build: ## build bin/muster
	$(GO) build -o bin/muster ./cmd/muster

.PHONY: demo
demo: ## run a cluster of three in this terminal
	$(GO) run ./cmd/muster demo

.PHONY: test
test: ## run all tests
	$(GO) test $(call depth,,-timeout 30m) ./...

# Packages in which the race detector finds nothing: their code has no goroutines,
# or they only start other programs. TestExplore has goroutines of its own.
NO_RACES := internal/core/|server/internal/testkit/sim$$|/simcmd$$|muster/test/
# The quick run skips the slow tests, an example with much data, and the tests that repeat one case with many faults or reasons.
RACE_REPEATING := TenThousandSubmissions|Advice|Screens|Crash|PowerLoss|Every|BitFlips|Model|Metamorphic|RemainsAreNeverWrong
# It also skips these tests, which process much data in a single goroutine.
RACE_LARGE := PreviousValuesOfManyKeys|PagingIsLinear|ManyRevokes|TheKeysAgain|NotReadAgain|OnlyReturnedValues
RACE_LARGE := $(RACE_LARGE)|OfALargeStore|BatchesWithinALimit|ChunkCacheIsBounded|^TestShrunk
RACE_SKIP := $(call depth,$(RACE_REPEATING)|$(RACE_LARGE),)
# The quick run includes only the scenarios and the tests of processes that do many things at once.
RACE_SCENARIOS := $(call depth,Outcomes|Close|Growth|Lead|Transfer|Restarts|Compacted|NotSent|PeerTLS|Overloaded|Ask,.)
RACE_PROCESSES := $(call depth,Load|Linearizable|Outlive,Load|Linearizable|Outlive|Restarts|Snapshot|Disk)
# The quick run leaves out debug information and the checks of unsafe pointers, and doesn't instrument the
# arithmetic of TLS and bcrypt. checkptr must be the same in all packages, or inlined code fails its checks.
RACE_ARITHMETIC := golang.org/x/crypto/blowfish $(patsubst %,crypto/internal/fips140/%/...,nistec edwards25519 bigmod mlkem)
RACE_FLAGS := '-gcflags=all=-dwarf=false -d=checkptr=0' $(foreach p,$(RACE_ARITHMETIC),'-gcflags=$(p)=-dwarf=false -race=false')
# By default, each program with the race detector sleeps for a second before it exits.
RACE_TEST := $(call quick_flags,$(RACE_FLAGS)) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GO) test -race -vet=off -timeout 30m

.PHONY: race
race: ## run the tests under the race detector, where it can find something
	$(RACE_TEST) -skip '$(RACE_SKIP)' $$($(GO) list ./... | grep -vE '$(NO_RACES)')
	$(RACE_TEST) ./test/scenario -run '$(RACE_SCENARIOS)'
	TEST_SLOW=1 $(RACE_TEST) ./test/process -run '$(RACE_PROCESSES)'
	$(RACE_TEST) ./internal/core/formation -run 'TestExplore$$'
	cd hashicorp && $(RACE_TEST) -skip '$(call depth,TestImport,)' ./...

# Kubernetes' libraries are built with -trimpath wherever they are needed, so that
# they are built once (see test/etcd/kubernetes).
.PHONY: vet
vet: ## go vet, here and in the other modules
	$(GO) vet -tags deploy ./...
	cd tools/release && $(GO) vet ./...
	cd hashicorp && $(GO) vet ./...
	cd bench && $(GO) vet ./...
	cd test/containers && $(GO) vet ./...
	cd test/etcd && $(GO) vet ./...
	cd test/etcd/kubernetes && GOFLAGS=-trimpath $(GO) vet ./...

# The linter's cache holds the paths of the checkout that filled it. With those of a deleted
# checkout, the linter reports findings that a comment or a rule excludes.
LINT_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/golangci-lint/checkout$(subst /,-,$(CURDIR))
# The memory limit bounds the linter's heap if GOGC is high, as in CI.
LINT := GOMEMLIMIT=4GiB GOLANGCI_LINT_CACHE='$(LINT_CACHE)' $(abspath $(LINTER)) run

# The module of Kubernetes' tests is linted only at full depth: it has few files, but the
# linter analyzes all that they import.
.PHONY: lint
lint: $(LINTER) ## run the linters of .golangci.yml, here and in the other modules
	$(LINT) ./...
	cd tools/release && $(LINT) --config ../../.golangci.yml ./...
	cd hashicorp && $(LINT) --config ../.golangci.yml ./...
	cd bench && $(LINT) --config ../.golangci.yml ./...
	cd test/containers && $(LINT) --config ../../.golangci.yml ./...
	cd test/etcd && $(LINT) --config ../../.golangci.yml ./...
ifdef TEST_DEEP
	cd test/etcd/kubernetes && GOFLAGS=-trimpath $(LINT) --config ../../../.golangci.yml ./...
endif

# The linter is pinned in a module of its own, so that its dependencies stay
# out of ours. Building it takes some three minutes on two cores, once.
# .ci/install installs the same version.
bin/golangci-lint: tools/go.mod tools/go.sum
	cd tools && $(GO) build -o ../bin/golangci-lint github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: crash
crash: ## log, identity and snapshots on the crash disk, counted: images, faults, bit flips (at full depth)
	@TEST_DEEP=1 $(GO) test -count=1 -v -run 'Crash|EveryOperationFailsOnce|BitFlips' ./internal/storage/raftlog ./internal/storage/datadir ./internal/storage/snapshot | awk -f test/crash.awk

.PHONY: mutants
mutants: ## plant each bug of test/mutants and see every test that is to find it find it
	$(GO) run ./test/mutants -all

.PHONY: mutants-fast
mutants-fast: ## a dozen of the mutants, each until the first test has found it
	$(GO) run ./test/mutants -fast

.PHONY: sim
sim: ## SEEDS (400; deep: 8000) simulated clusters through faults, and some in two regions, on all cores
	nice $(GO) run ./cmd/mustersim -seeds $(SEEDS)

.PHONY: soak
soak: ## simulated clusters for an hour, from a seed that nobody ran before
	$(GO) run ./cmd/mustersim -for 1h -first $$(date +%s)

# Each package is built once for all its targets, so this calls the test program
# and not `go test -fuzz`. By default, making one interesting input shorter may
# take a minute.
#
# With -fuzz, go test compiles all dependencies once more, to measure their coverage.
# The quick run measures only that of muster's own packages.
FUZZ_BUILD := $(call depth,'-gcflags=github.com/musterhq/muster/...=-d=libfuzzer -dwarf=false',-fuzz .)
# The quick run tries the same inputs each time, as far as Go allows: it has a fixed seed (see
# internal/fuzz/pcg.go in Go's source), one worker and an empty cache, and doesn't shorten inputs.
# A target that is slow or iterates over maps still varies. The deep run looks for new inputs.
FUZZ_ENV := $(call depth,GODEBUG=fuzzseed=1 GOMAXPROCS=1,)
FUZZ_CACHE := $(call depth,$$work,$$($(GO) env GOCACHE)/fuzz)

.PHONY: fuzz
fuzz: ## fuzz every target with FUZZTIME inputs (2000x; deep: 20000x)
	@work=$$(mktemp -d); program=$$work/fuzz.test; trap 'rm -rf "$$work"' EXIT; \
	for dir in $$(grep -rlE --include='*_test.go' --exclude-dir={bin,dist,node_modules} '^func Fuzz' . | xargs -n 1 dirname | sort -u); do \
		$(GO) test -c -vet=off $(FUZZ_BUILD) -ldflags=-s -o "$$program" "$$dir"; \
		found=$(FUZZ_CACHE)/$$($(GO) list "$$dir"); \
		for target in $$(grep -ohE '^func Fuzz[A-Za-z0-9_]*' "$$dir"/*_test.go | cut -c6-); do \
			echo "fuzz $$dir $$target"; \
			(cd "$$dir" && $(FUZZ_ENV) "$$program" -test.run '^$$' -test.fuzz "^$$target\$$" -test.fuzztime $(FUZZTIME) \
				-test.fuzzminimizetime $(call depth,0,100x) -test.fuzzcachedir "$$found" </dev/null); \
		done; \
	done

.PHONY: explore
explore: ## visit all states that a few forming nodes can reach (deep: more nodes and faults)
	TEST_DEEP=1 nice $(GO) test -vet=off -v -count 1 -timeout 60m ./internal/core/formation \
		$(call depth,-run 'TestExplore$$',-run 'TestExplore|TestReductions' -explore)

# The tests that do more with TEST_SLOW=1, and their packages (see internal/testkit/depth).
SLOW_CALL := depth[.](Slow|Quick|Seeds)[(]
SLOW_FILES = $$(grep -rlE --include='*_test.go' --exclude-dir={bin,dist,node_modules} '$(SLOW_CALL)' .)
slow_tests = $$(awk -F '[ (]' '/^func / {name = $$2} /$(SLOW_CALL)/ {print name}' $(1) | sort -u | paste -sd '|' -)
SLOW_TESTS = $(call slow_tests,$(SLOW_FILES))
# Many slow tests of real processes have the name of a quick test in another package.
SLOW_OTHER_TESTS = $(call slow_tests,$$(echo "$(SLOW_FILES)" | grep -vF $(PROCESS_PACKAGES:%=-e %/)))
SLOW_PACKAGES = $$(for file in $(SLOW_FILES); do dirname "$$file"; done | sort -u)
PROCESS_PACKAGES := ./test/process ./test/forks ./test/released

.PHONY: slow
slow: ## the tests and cases that are too slow for `go test ./...`
	TEST_SLOW=1 $(GO) test -vet=off -timeout 30m $(PROCESS_PACKAGES) -run "^($(SLOW_TESTS))$$"
	TEST_SLOW=1 $(GO) test -vet=off -timeout 30m -run "^($(SLOW_OTHER_TESTS))$$" \
		$$(echo "$(SLOW_PACKAGES)" | grep -vxF $(addprefix -e ,$(PROCESS_PACKAGES)))

.PHONY: virtual-drill
virtual-drill: ## 200 runs of whole servers through overlapping faults, in virtual time (DRILL='-for 48h' runs more)
	cd server/cli/drill && TEST_DEEP=1 $(GO) test -vet=off -count 1 -timeout 0 $(DRILL)

.PHONY: advice
advice: ## follow each piece of advice of `muster why` (deep: also each in every variant)
	$(GO) test -vet=off -timeout 60m ./server/cli/advice -run TestAdviceEndsTheWait -all-steps

.PHONY: module
module: ## use muster from a module of its own, as programs that import it do
	test/module/run

.PHONY: hashicorp-test
hashicorp-test: ## test the adapter for hashicorp/raft, and the move of a cluster to muster and back
	cd hashicorp && $(GO) test -vet=off ./...

.PHONY: containers-test
containers-test: ## test package typed with the trees, lists and maps of other libraries
	cd test/containers && $(GO) test -vet=off ./...
ifdef TEST_DEEP
	cd test/containers && $(RACE_TEST) -run 'TestSnapshot/clone:shallow' ./...
endif

.PHONY: bench-test
bench-test: ## build and test the benchmarks' own code
	cd bench && $(GO) test -vet=off -count 1 ./...

.PHONY: compat
compat: ## hold muster to a real etcd: the tests of test/etcd, except `make comparison`
	cd test/etcd && $(GO) test -vet=off -count 1 -p 1 -timeout 30m $$($(GO) list ./... | grep -v '/comparison$$')

.PHONY: comparison
comparison: ## compare what clients see during faults on etcd, the last release and this tree (COMPARISON='-run /NAME')
	cd test/etcd/comparison && $(GO) test -vet=off -count 1 -timeout $(call depth,40m,4h) -v $(COMPARISON)

.PHONY: drill
drill: ## four members through random faults, one at a time (a part of `make compat`)
	cd test/etcd && $(GO) test -vet=off -count 1 -timeout 2h -v ./drill $(DRILL)

.PHONY: compat-releases
compat-releases: bin/etcd-v3.5.36 bin/etcd-v3.6.17 ## snapshots, data directories and live moves with earlier releases of etcd
	for dir in $(abspath $^); do $(GO) -C test/etcd test -count 1 ./migration -etcd "$$dir"; done
	for dir in $(abspath $^); do $(GO) -C test/etcd test -count 1 ./procedures -run 'Swap|Etcdutl' -etcd "$$dir"; done

# Each release is built in a module of its own, with its own dependencies.
bin/etcd-v%:
	module=$$(mktemp -d); trap 'rm -rf "$$module"' EXIT; cd "$$module"; $(GO) mod init etcd; \
	$(GO) get go.etcd.io/etcd/server/v3@v$* go.etcd.io/etcd/etcdutl/v3@v$*; \
	$(GO) build -o out/ go.etcd.io/etcd/server/v3 go.etcd.io/etcd/etcdutl/v3; \
	mv out/server out/etcd; mkdir -p "$(CURDIR)/bin"; mv out "$(abspath $@)"

# The quick run compiles Kubernetes without optimization, because compiling takes much longer than the tests.
KUBERNETES_TEST := $(call quick_flags,'-gcflags=k8s.io/...=-N -l -dwarf=false') $(GO) test -count 1

.PHONY: compat-kubernetes
compat-kubernetes: ## the tests of Kubernetes' storage layer, and envtest, on muster (some five minutes of CPU time to compile, once)
	cd test/etcd/kubernetes && $(KUBERNETES_TEST) -timeout 40m . $(KUBERNETES)
	cd test/etcd/kubernetes && $(KUBERNETES_TEST) -vet=off ./envtest

# Vetted here and not by `make vet`, for it takes Kubernetes' clients to do so.
.PHONY: compat-apiserver
compat-apiserver: ## a whole kube-apiserver on three members, some of them killed (some seven minutes of CPU time to compile, once)
	cd test/etcd/apiserver && $(GO) vet -trimpath . && $(GO) test -trimpath -count 1 -timeout 60m -v . $(APISERVER)

# Make before 4.0, such as that of macOS, doesn't know it.
IN_ONE_PIECE := $(if $(filter output-sync,$(.FEATURES)),--output-sync=target)

# The tests of `make crash` are a part of `make test`. `make lint` runs go vet, so the other
# targets leave it out.
.PHONY: check
check: ## every kind of check: tests, race detector, mutants, etcd, lint, fuzz, simulator, explorer, drill
	$(MAKE) --no-print-directory build
	$(MAKE) --no-print-directory $(IN_ONE_PIECE) -j 2 check-tests check-search

.PHONY: check-changed
check-changed: ## the checks for the files that differ from main (CHANGED=-n only lists them)
	GOLANGCI_LINT_CACHE='$(LINT_CACHE)' $(GO) run ./test/changed $(CHANGED)

.PHONY: check-deep
check-deep: ## `make check` and `make compat-kubernetes` at full depth
	$(MAKE) --no-print-directory check TEST_DEEP=1
	$(MAKE) --no-print-directory compat-kubernetes TEST_DEEP=1

.PHONY: check-tests
check-tests: ## the part of `make check` that often waits, for processes and timeouts
	$(MAKE) --no-print-directory test
	$(MAKE) --no-print-directory slow
	$(MAKE) --no-print-directory race
	$(MAKE) --no-print-directory mutants-fast
	$(MAKE) --no-print-directory hashicorp-test
	$(MAKE) --no-print-directory containers-test
	$(MAKE) --no-print-directory bench-test
	$(MAKE) --no-print-directory compat
	$(MAKE) --no-print-directory comparison
	$(MAKE) --no-print-directory fuzz

# It gets the CPU time that the tests leave.
.PHONY: check-search
check-search: ## the part of `make check` that computes all the time, at low priority
	nice $(MAKE) --no-print-directory lint
	nice $(MAKE) --no-print-directory module
	nice $(MAKE) --no-print-directory advice
	nice $(MAKE) --no-print-directory sim
	nice $(MAKE) --no-print-directory explore
	nice $(MAKE) --no-print-directory virtual-drill

.PHONY: release
release: ## build all files of a release in dist/ (needs goreleaser, syft and helm; QUICK=1 builds only linux/amd64)
	tools/release/build

.PHONY: publish
publish: ## publish dist/ for the tag of this version (needs crane, helm, gh and MAINTAINER)
	tools/release/publish

# These tests run other programs, whose inputs Go's test cache does not see.
DEPLOY_TEST := $(GO) test -tags deploy -vet=off -count 1 -timeout 30m

# One package at a time, because two may write the same page.
.PHONY: docs
docs: ## generate the references, and the other tables of the documentation that come from the code
	TEST_WRITE_DOCS=1 $(GO) test -p 1 -count 1 -run 'IsGenerated$$' \
		$$(grep -rlF --include='*_test.go' 'generated.Block(' ./internal ./server ./test/repo | xargs -n 1 dirname | sort -u)
	$(GO) test -count 1 ./internal/diagnose -run TestDocs -rewrite
	$(GO) test -count 1 ./server/internal/route -run IsGenerated -update

.PHONY: manifests
manifests: ## generate the plain manifests, and the chart's version and monitoring files
	$(DEPLOY_TEST) ./test/deploy/chart -run Generated -update

.PHONY: release-test
release-test: release ## install and run the release under systemd and Podman (needs root)
	$(DEPLOY_TEST) ./test/deploy/release

.PHONY: chart-test
chart-test: bin/etcd-v3.5.21 ## test the Helm chart against a Kubernetes control plane (needs root)
	$(DEPLOY_TEST) ./test/deploy/chart -etcd $(abspath $<)

.PHONY: kubeadm-test
kubeadm-test: bin/etcd-v3.5.21 ## follow docs/from-etcd/kubernetes.md with kubeadm, the kubelet and containerd (needs root)
	$(DEPLOY_TEST) $(call depth,,-timeout 1h) ./test/deploy/kubeadm

.PHONY: controlplane-test
controlplane-test: ## test a Kubernetes control plane while events flood its store, and while the store moves (needs root)
	$(DEPLOY_TEST) ./test/deploy/controlplane

.PHONY: monitoring-test
monitoring-test: ## test the alerts and the dashboard with Prometheus
	$(DEPLOY_TEST) ./test/deploy/monitoring

.PHONY: console-test
console-test: ## check the console's types, and test it in Chromium
	cd test/console && npm ci --no-audit --no-fund && npm test

# SeaweedFS waits about 20 seconds after each start, so the two packages run at the same time.
.PHONY: backup-test
backup-test: ## test backups with real S3 servers (needs rclone, and weed, the program of SeaweedFS)
	rclone=$${MUSTER_TEST_RCLONE:-$$(command -v rclone)} || { echo 'rclone is missing: .ci/install installs it' >&2; exit 1; }; \
	TEST_SLOW=1 MUSTER_TEST_WEED= MUSTER_TEST_RCLONE=$$rclone $(GO) test -vet=off -count 1 -p 2 -timeout 30m ./server/internal/target ./test/process -run 'TestContract/rclone|TestBackupRestoresEveryMoment'
	weed=$${MUSTER_TEST_WEED:-$$(command -v weed)} || { echo 'weed is missing: .ci/install installs it' >&2; exit 1; }; \
	TEST_SLOW=1 MUSTER_TEST_WEED=$$weed $(GO) test -vet=off -count 1 -p 2 -timeout 30m ./server/internal/target ./test/process -run 'TestContract/SeaweedFS|TestBackupRestoresEveryMoment'

# Compiling takes most of the time, so the quick run turns optimization off. The standard library stays
# optimized, or emulated TLS handshakes would time out.
ARM_FLAGS := '-gcflags=all=-N -l -dwarf=false' -gcflags=std=-dwarf=false
ARM_GO := $(call quick_flags,$(ARM_FLAGS)) GOOS=linux GOARCH=arm GOARM=5 CGO_ENABLED=0 nice $(GO)

.PHONY: arm-test
arm-test: ## test a witness on an emulated 32-bit ARM processor (needs qemu-arm)
	$(ARM_GO) build -ldflags=-w -o bin/muster-arm ./cmd/muster
	$(ARM_GO) test -ldflags=-w -vet=off -exec qemu-arm ./internal/storage/raftlog -run '$(call depth,TestRemainsAreNeverWrong,.)' -timeout 60m
	MUSTER_TEST_ARM=$(CURDIR)/bin/muster-arm $(GO) test -vet=off -count 1 ./test/process -run 32BitARM

.PHONY: check-deploy
check-deploy: console-test monitoring-test chart-test kubeadm-test controlplane-test release-test backup-test arm-test ## the eight targets above

.PHONY: bench-etcd
bench-etcd: ## compare the server with etcd (BENCH='-only reads,watch …'; -h tells more)
	cd bench && $(GO) run ./etcd $(BENCH)

.PHONY: bench-lib
bench-lib: ## compare the library with hashicorp/raft and dragonboat
	cd bench && $(GO) run ./lib $(BENCH)

# The command for each file of bench/results.
measure-large = ./etcd -only large -duration 1m -timeout 4h $(BENCH)
measure-snapshots = ./etcd -only snapshots -timeout 4h $(BENCH)
measure-controlplane = ./etcd -only controlplane -rounds 1 $(BENCH)
measure-rates = ./etcd -only rates -rates 200 -duration 10m $(BENCH)
measure-highrate = ./etcd -only rates -rates 500 -duration 1m $(BENCH)
measure-delays = ./etcd -only delays -rates 200 -duration 15s $(BENCH)
measure-idle = ./etcd -only idle -warmup 5s -duration 30s $(BENCH)
measure-fill = ./etcd -only fill $(BENCH)
measure-expiry = ./etcd -only expiry $(BENCH)
measure-floods = ./etcd -only floods -rounds 1 $(BENCH)
measure-puts = ./etcd -only puts -to all -clients 1,100 -duration 45s $(BENCH)
measure-requests = ./etcd -only reads,txn,watch,lease -to all -clients 1,100 -warmup 300ms -duration 1s $(BENCH)
measure-costs = ./etcd -only costs -sizes 200000 $(BENCH)
measure-limits = ./etcd -only memory,lists,failover -warmup 500ms $(BENCH)
measure-library = ./lib -duration 1500ms
measure-soak = ./etcd -soak 1h -nodes 20 -data-dir $(CURDIR)/bin $(BENCH)
# The first three are the likeliest to fail: they need a large disk, and the programs of .ci/install.
RESULTS = large snapshots controlplane rates highrate delays idle fill expiry floods puts requests costs limits library soak
# New results wait here until all are complete, so that all runs see an unchanged tree.
MEASURED = bin/bench-results/$(shell git rev-parse --short=8 HEAD)

# $(call measure,NAME) measures one file, unless this commit has it already.
define measure
	file=$(MEASURED)/$(1).json; test ! -e $$file || exit 0; \
	git diff --quiet HEAD || { echo 'commit your changes first: results name their commit' >&2; exit 1; }; \
	mkdir -p $(MEASURED); $(GO) -C bench run $(measure-$(1)) -json >$$file.part; \
	mv $$file.part $$file; echo "measured $$file in $$SECONDS s"
endef

# For example, `make bench-result-rates`.
bench-result-%:
	$(if $(measure-$*),,$(error $* is none of $(RESULTS)))
	@$(call measure,$*)

# This target changes the tree, so it is the last of RESULTS.
.PHONY: bench-result-soak
bench-result-soak: ## the soak test: an hour of faults under Kubernetes, beside etcd (needs the programs of .ci/install)
	@$(call measure,soak)
	cp $(MEASURED)/soak.json bench/results

.PHONY: bench-results
bench-results: ## measure the published figures again (about five hours on an idle machine; repeat it to resume)
	$(MAKE) -j1 $(RESULTS:%=bench-result-%)
	cp $(MEASURED)/*.json bench/results
	$(MAKE) figures

.PHONY: bench-others
bench-others: ## print the figures of bench/README.md that are not generated
	$(GO) -C bench run ./groups -groups 50,100
	$(GO) -C bench run ./scale -fast
	$(GO) test ./test/process -run '^$$' -bench Against -benchtime 12x
	$(GO) test ./test/process -run '^$$' -bench BackupBySize -benchtime 1x
	$(GO) test ./server/internal/audit -run '^$$' -bench Put

.PHONY: figures
figures: ## generate the pictures in docs and the tables of bench/README.md from bench/results
	cd bench && $(GO) run ./figures

.PHONY: bench-scale
bench-scale: ## one member with much data: restart, memory, streams, deletes (BENCH='-keys 20000000 …')
	cd bench && $(GO) run ./scale $(BENCH)

.PHONY: bench-groups
bench-groups: ## three processes with many groups on one port each (BENCH='-groups 100,2000@1s …')
	cd bench && $(GO) run ./groups $(BENCH)

.PHONY: clean
clean: ## remove what was built
	rm -rf bin dist
