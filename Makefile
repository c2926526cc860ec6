# `make help` lists the targets, and CONTRIBUTING.md says when to run which. Each check is quick by
# default, and runs at full depth with TEST_DEEP=1 (see internal/testkit/depth).

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*\#\# .*/\1/p' Makefile)
export PATH := $(CURDIR)/bin/tools/bin:$(PATH)

# $(call depth,QUICK,FULL) selects a value by TEST_DEEP.
depth = $(if $(TEST_DEEP),$(2),$(1))
# $(call quick_flags,FLAGS) adds flags to GOFLAGS in a quick run, so that they also apply to what a test builds.
quick_flags = $(call depth,GOFLAGS="$$(go env GOFLAGS) $(1)",)
# Go's test cache doesn't see changes to the programs that tests run. The linter includes go vet.
TEST := test -count 1 -vet=off -timeout $(call depth,40m,4h)

# The workflows check and build muster with the release of Go that .go-version names.
PINNED_GO := go$(shell cat .go-version)

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-18s %s\n", $$1, $$2}' Makefile bench/Makefile
build: ## build bin/muster
	go build -o bin/muster ./cmd/muster
clean: ## remove what was built, and the record of the gate's steps
	rm -rf bin dist
check: ## the first tier: .ci/run, without installing anything
	.ci/run -no-install
check-changed: ## the checks for the files that differ from main (CHANGED=-n only lists them)
	go build -o bin/changed ./test/changed
	GOLANGCI_LINT_CACHE='$(LINT_CACHE)' exec bin/changed $(CHANGED)
gate: ## all checks that a release needs; repeat it to resume (GATE=-n lists the steps, GATE=STEP runs one)
	go build -o bin/changed ./test/changed
	GOFLAGS="$$(go env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -count=1" CGO_ENABLED=0 exec bin/changed -gate $(GATE)

# The first tier.

test: ## the quick tests
	go test $(call depth,,-timeout 2h) ./...
slow: ## the quick and the slow tests
	TEST_SLOW=1 go $(TEST) ./...

# The quick run leaves out debug information and the checks of unsafe pointers. Don't compile any package with
# -race=false: Go 1.27 doesn't report that package's allocations to the race detector, which then finds false races.
RACE_FLAGS := '-gcflags=all=-dwarf=false -d=checkptr=0'
# By default, each program with the race detector sleeps for a second before it exits.
RACE := $(call quick_flags,$(RACE_FLAGS)) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 go $(TEST) -race
race: ## the tests under the race detector
	$(RACE) ./...
	cd hashicorp && $(RACE) ./...

# The linter's cache holds the paths of the checkout that filled it. With those of a deleted
# checkout, the linter reports findings that a comment or a rule excludes.
LINT_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/golangci-lint/checkout$(subst /,-,$(CURDIR))
# The linter may not understand the standard library of a later release of Go.
LINT_GO = $(if $(filter $(PINNED_GO).%,$(shell go env GOVERSION)),,GOTOOLCHAIN=$(PINNED_GO).0)
# The memory limit bounds the linter's heap if GOGC is high, as in CI.
LINT = $(LINT_GO) GOMEMLIMIT=4GiB GOLANGCI_LINT_CACHE='$(LINT_CACHE)' $(CURDIR)/bin/golangci-lint run --config $(CURDIR)/.golangci.yml
# The linter analyzes all that a module imports. In one workspace, it analyzes the common imports only once. The
# modules' go.sum files cover all code that it reads. For the tests of Kubernetes, see lint-kubernetes.
LINTED := . ./bench ./hashicorp ./test/containers ./test/etcd ./tools/release
WORKSPACE := GOWORK=$(CURDIR)/bin/lint.work GONOSUMDB='*'
lint: bin/golangci-lint ## run the linters of .golangci.yml
	mkdir -p bin && rm -f bin/lint.work && $(WORKSPACE) $(LINT_GO) go work init $(LINTED)
	$(WORKSPACE) $(LINT) $(LINTED:%=%/...)
# The linter is pinned in a module of its own, so that its dependencies stay out of ours.
bin/golangci-lint: tools/go.mod tools/go.sum
	go -C tools build -o ../$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

SEEDS ?= $(call depth,400,8000)
sim: ## simulated clusters through faults (SEEDS=400; deep: 8000)
	go run ./cmd/mustersim -seeds $(SEEDS)
virtual-drill: ## 200 runs of whole servers through overlapping faults, in virtual time (DRILL='-for 48h' runs more)
	TEST_DEEP=1 go -C server/cli/drill $(TEST) -timeout 0 $(DRILL)
compat: ## compare muster with a real etcd: the tests of test/etcd, except `make comparison`
	go -C test/etcd $(TEST) -p 1 $$(go -C test/etcd list ./... | grep -v '/comparison$$')
drill: ## four processes through random faults: a part of `make compat` (DRILL='-for 10m -seed 2')
	go -C test/etcd $(TEST) -timeout 2h -v ./drill $(DRILL)
hashicorp-test: ## test the adapter for hashicorp/raft
	go -C hashicorp $(TEST) ./...
containers-test: ## test package typed with the trees, lists and maps of other libraries
	go -C test/containers $(TEST) ./...
	$(call depth,,cd test/containers && $(RACE) -run TestSnapshot/clone:shallow ./...)

# The second tier. test/changed/gate.go says which targets need root, or the programs of .ci/install.

module: ## use muster from a module of its own, as programs that import it do
	test/module/run
fuzz: ## fuzz every target (FUZZ=./internal/kv selects packages; FUZZTIME=2000x; deep: 20000x)
	test/fuzz $(FUZZ)
mutants: ## plant each bug of test/mutants, and run its tests until one has found it
	go run ./test/mutants
mutants-fast: ## the same for a few of the mutants
	go run ./test/mutants -fast
explore: ## visit all states that a few forming nodes can reach (deep: more nodes and faults)
	TEST_DEEP=1 go $(TEST) -v ./internal/core/formation -run $(call depth,'TestExplore$$','TestExplore|TestReductions' -explore)
crash: ## the tests of the crash disk at full depth, with counts of images, faults and bit flips
	TEST_DEEP=1 go $(TEST) -v -run 'Crash|EveryOperationFailsOnce|BitFlips' ./internal/storage/{raftlog,datadir,snapshot} | awk -f test/crash.awk
advice: ## follow each piece of advice of `muster why` (deep: in every variant)
	go $(TEST) ./server/cli/advice -run TestAdviceEndsTheWait -all-steps
bench-test: ## test the benchmarks' own code
	go -C bench $(TEST) ./...
comparison: ## compare what clients see during faults on etcd, the last release and this tree (COMPARISON='-run /NAME')
	go -C test/etcd/comparison $(TEST) -v $(COMPARISON)

compat-releases: bin/etcd-v3.5.37 bin/etcd-v3.6.18 ## snapshots, data directories and live moves with earlier releases of etcd
	for dir in $(abspath $^); do go -C test/etcd $(TEST) ./migration -etcd "$$dir" || exit; done
	for dir in $(abspath $^); do go -C test/etcd $(TEST) ./procedures -run 'Swap|Etcdutl' -etcd "$$dir" || exit; done
bin/etcd-v%:
	test/etcd/build-release $* $@

# The quick run compiles Kubernetes without optimization, because compiling takes much longer than the tests.
# All targets use the same flags, so that each package is compiled once.
KUBERNETES_FLAGS := -trimpath $(call depth,'-gcflags=k8s.io/...=-N -l -dwarf=false',)
KUBERNETES_GO := GOFLAGS="$$(go env GOFLAGS) $(KUBERNETES_FLAGS)" COMPAT_MUSTER=$(CURDIR)/bin/muster go
KUBERNETES ?= $(call depth,-short,)
compat-kubernetes: build ## the tests of Kubernetes' storage layer (deep: and of its watch cache), and envtest, on muster
	$(KUBERNETES_GO) -C test/etcd/kubernetes $(TEST) . $(KUBERNETES)
	$(KUBERNETES_GO) -C test/etcd/kubernetes $(TEST) ./envtest
compat-apiserver: build ## a whole kube-apiserver on three members, some of them killed (APISERVER='-objects 10000')
	$(KUBERNETES_GO) -C test/etcd/apiserver $(TEST) -timeout 1h -v . $(APISERVER)
# `make lint` leaves these modules out, because the linter would have to analyze Kubernetes.
lint-kubernetes: bin/golangci-lint ## run the linters on the tests of Kubernetes
	cd test/etcd/kubernetes && $(LINT) ./...
	cd test/etcd/apiserver && $(LINT) ./...

DEPLOY_TEST := go $(TEST) -tags deploy
kubeadm-test: bin/etcd-v3.5.21 ## follow docs/from-etcd/kubernetes.md with kubeadm, the kubelet and containerd
	$(DEPLOY_TEST) ./test/deploy/kubeadm
chart-test: bin/etcd-v3.5.21 ## test the Helm chart against a Kubernetes control plane
	$(DEPLOY_TEST) ./test/deploy/chart -etcd $(abspath $<)
controlplane-test: ## test a Kubernetes control plane while events flood its store, and while the store moves
	$(DEPLOY_TEST) ./test/deploy/controlplane
release-test: release bin/etcd-v3.5.21 ## install and run the release under systemd and Podman
	$(DEPLOY_TEST) ./test/deploy/release
monitoring-test: ## test the alerts and the dashboard with Prometheus
	$(DEPLOY_TEST) ./test/deploy/monitoring
console-test: ## check the console's types, and test it in Chromium
	cd test/console && npm ci --no-audit --no-fund && npm test

# SeaweedFS waits about 20 seconds after each start, so the two packages run at the same time.
BACKUP_TEST := TEST_SLOW=1 go $(TEST) -p 2 ./server/internal/backup/target ./test/process -run
backup-test: ## test backups with real S3 servers: rclone, and weed, the program of SeaweedFS
	hash rclone weed
	MUSTER_TEST_WEED= MUSTER_TEST_RCLONE=$$(command -v rclone) $(BACKUP_TEST) 'TestContract/rclone|TestBackupRestoresEveryMoment'
	MUSTER_TEST_WEED=$$(command -v weed) $(BACKUP_TEST) 'TestContract/SeaweedFS|TestBackupRestoresEveryMoment'

# Compiling takes most of the time, so the quick run turns optimization off. The standard library stays
# optimized, or emulated TLS handshakes would time out.
ARM_GO := $(call quick_flags,'-gcflags=all=-N -l -dwarf=false' -gcflags=std=-dwarf=false) GOOS=linux GOARCH=arm GOARM=5 CGO_ENABLED=0 go
arm-test: ## test a witness on an emulated 32-bit ARM processor
	$(ARM_GO) build -ldflags=-w -o bin/muster-arm ./cmd/muster
	$(ARM_GO) $(TEST) -ldflags=-w -exec qemu-arm ./internal/storage/raftlog -run '$(call depth,TestRemainsAreNeverWrong,.)'
	MUSTER_TEST_ARM=$(CURDIR)/bin/muster-arm go $(TEST) ./test/process -run 32BitARM

# Generated files, releases and benchmarks.

# One package at a time, because two may write the same page.
docs: ## generate the references, and the other tables of the documentation that come from the code
	TEST_WRITE_DOCS=1 go $(TEST) -p 1 -run 'IsGenerated$$' \
		$$(grep -rlF --include='*_test.go' 'generated.Block(' ./internal ./server ./test/repo | xargs -n 1 dirname | sort -u)
	go $(TEST) ./internal/diagnose -run TestDocs -rewrite
	go $(TEST) ./server/internal/clientport/route -run IsGenerated -update
manifests: ## generate the plain manifests, and the chart's version and monitoring files
	$(DEPLOY_TEST) ./test/deploy/chart -run Generated -update
figures: ## generate the pictures in docs and the tables of bench/README.md from bench/results
	go -C bench run ./figures
release: ## build all files of a release in dist/ (needs goreleaser, syft and helm; QUICK=1 builds only linux/amd64)
	tools/release/build
publish: ## publish dist/ for the tag of this version (needs crane, helm, gh and MAINTAINER)
	tools/release/publish
bench-%:
	$(MAKE) --no-print-directory -C bench $@
