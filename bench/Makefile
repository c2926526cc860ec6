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
	go -C .. test ./test/process -run '^$$' -bench Against -benchtime 12x
	go -C ../test/etcd test ./startup -run '^$$' -bench . -benchtime 20x -count 3
	TEST_DEEP=1 go -C .. test -v ./server/internal/service/backups -run MonthlyCost

# The command for each file of bench/results.
measure-large = ./etcd -only large -duration 1m -timeout 4h -logs $(BIN)/large-logs $(BENCH)
measure-snapshots = ./etcd -only snapshots -timeout 4h $(BENCH)
measure-controlplane = ./etcd -only controlplane -rounds 1 $(BENCH)
measure-rates = ./etcd -only rates -rates 200 -duration 10m -rounds 1 $(BENCH)
measure-delays = ./etcd -only delays -load 'syncs of 10|round trips' -rates 200 -duration 15s $(BENCH)
measure-idle = ./etcd -only idle -warmup 5s -duration 30s $(BENCH)
measure-fill = ./etcd -only fill $(BENCH)
measure-expiry = ./etcd -only expiry $(BENCH)
measure-floods = ./etcd -only floods -load '256 bytes|64 puts|32 lists|old events' $(BENCH)
measure-puts = ./etcd -only puts -to all -clients 1,100 -duration 45s $(BENCH)
measure-requests = ./etcd -only reads,watch,lease -load 'linearizable reads of one|to the event|alive' \
	-to all -clients 100 -duration 10s $(BENCH)
measure-costs = ./etcd -only costs -sizes 200000 \
	-load '100 puts|in pages|store: count|store: keys|random gets|Kubernetes|1 MB|unlock' $(BENCH)
measure-limits = ./etcd -only memory,lists,failover -load 'all keys|concurrent lists|kill -9' $(BENCH)
measure-library = ./lib -only throughput,snapshots
measure-batches = ./lib -only batches,large-batches
measure-soak = ./etcd -soak 1h -nodes 20 -data-dir $(BIN) $(BENCH)
# The first three are the likeliest to fail: they need a large disk, and the programs of .ci/install.
RESULTS = large snapshots controlplane rates delays idle fill expiry floods puts requests costs limits library batches soak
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

bench-results: ## measure and publish the figures (about three hours on an idle machine; repeat it to resume)
	$(MAKE) -j1 $(RESULTS:%=bench-result-%)
	cp $(MEASURED)/*.json results
	go run ./figures
