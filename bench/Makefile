# The benchmarks. The repository's Makefile passes its targets bench-* to this file.
# BENCH holds further flags, such as BENCH='-rounds 5 -data-dir /mnt/nvme'.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*\#\# .*/\1/p' Makefile)
BIN := $(abspath ../bin)

bench-etcd: ## compare the server with etcd (BENCH='-only reads,watch'; BENCH=-h lists the flags)
	go run ./etcd $(BENCH)
bench-lib: ## compare the library with hashicorp/raft and dragonboat
	go run ./lib $(BENCH)
bench-scale: ## one member with much data: restart, memory, streams, deletes (BENCH='-keys 20000000')
	go run ./scale $(BENCH)
bench-groups: ## three processes with many groups on one port each (BENCH='-groups 100,2000@1s')
	go run ./groups $(BENCH)
bench-large: ## a store of 30 GB in 1 GiB of memory, beside 3 GB in muster and etcd; writes bin/large.json
	mkdir -p $(BIN)
	status=0; go run $(measure-large) -json >$(BIN)/large.json || status=$$?; \
	test ! -s $(BIN)/large.json || go run ./figures -large $(BIN)/large.json; exit $$status
bench-soak: ## the soak test: an hour of faults under Kubernetes, beside etcd
	mkdir -p $(BIN)
	go run $(measure-soak)
bench-others: ## print the figures of bench/README.md that are not generated
	go run ./groups -groups 50,100
	go run ./scale -fast
	go -C .. test ./test/process -run '^$$' -bench Against -benchtime 12x
	go -C .. test ./test/process -run '^$$' -bench BackupBySize -benchtime 1x
	go -C .. test ./server/internal/clientport/audit -run '^$$' -bench Put

# The command for each file of bench/results.
measure-large = ./etcd -only large -duration 1m -timeout 4h -logs $(BIN)/large-logs $(BENCH)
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
measure-soak = ./etcd -soak 1h -nodes 20 -data-dir $(BIN) $(BENCH)
# The first three are the likeliest to fail: they need a large disk, and the programs of .ci/install.
RESULTS = large snapshots controlplane rates highrate delays idle fill expiry floods puts requests costs limits library soak
# New results wait here until all are complete, so that all runs see an unchanged tree.
MEASURED = $(BIN)/bench-results/$(shell git rev-parse --short=8 HEAD)

# $(call measure,NAME) measures one file, unless this commit has it already.
define measure
	file=$(MEASURED)/$(1).json; test ! -e $$file || exit 0; \
	git diff --quiet HEAD || { echo 'commit your changes first: results name their commit' >&2; exit 1; }; \
	mkdir -p $(MEASURED); go run $(measure-$(1)) -json >$$file.part; \
	mv $$file.part $$file; echo "measured $$file in $$SECONDS s"
endef

# For example, `make bench-result-rates`.
bench-result-%:
	$(if $(measure-$*),,$(error $* is none of $(RESULTS)))
	@$(call measure,$*)

# This target changes the tree, so it is the last of RESULTS.
bench-result-soak: ## run the soak test, and write results/soak.json
	@$(call measure,soak)
	cp $(MEASURED)/soak.json results

bench-results: ## measure the published figures again (about five hours on an idle machine; repeat it to resume)
	$(MAKE) -j1 $(RESULTS:%=bench-result-%)
	cp $(MEASURED)/*.json results
	go run ./figures
