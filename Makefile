# The commands a person types. Each calls cargo or a script and has no logic of its own.
# Flags of the local cluster: make run ARGS="--brokers 1 --controllers 1"

TARGET := $(or $(CARGO_TARGET_DIR),target)
TOOLS := $(or $(CHRONIK_TEST_CACHE),$(HOME)/.cache/chronik-tests)

.PHONY: help run test test-all figures check-consistency compare-kafka test-librdkafka test-franz-go
.PHONY: test-kubernetes check audit bench packages dashboards console fix
.PHONY: test-buckets test-release soak test-container bench-scale bench-counts
.PHONY: test-portable test-crate cross site test-raft test-full-disks test-seeds test-planted-faults
.PHONY: iceberg test-iceberg test-iceberg-long bench-iceberg test-e2e test-long

## Every day

help: ## show this list
	@awk -F ':[^#]*## ' '/^##/ { printf "%s%s\n", gap, substr($$0, 4); gap = "\n" } \
		/^[a-z0-9-]+:.*## / { printf "  %-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: ## build, then run a whole cluster on this machine (Ctrl-C stops it)
	@scripts/system-packages.sh run
	@test -x $(TARGET)/debug/chronik || echo "The first build takes about 10 minutes on two cores, and less on more."
	scripts/build-dev.sh
	@exec $(TARGET)/debug/chronik dev $(ARGS)

test-crate: ## the tests of one crate: CRATE=chronik-storage ARGS=compaction
	scripts/test-crate.sh '$(CRATE)' $(ARGS)

test-e2e: ## the end-to-end tests whose names contain TEST: TEST=guides::
	scripts/test-e2e.sh it $(TEST)

fix: ## format the code, and write the generated pages of the manual
	cargo fmt --all
	UPDATE_DOCS=1 scripts/test-crate.sh chronik-tests --test manual are_listed

check: ## check the format, the lints and the licences, and change nothing
	scripts/check.sh

test: ## everything that a change must pass
	scripts/test.sh

console: ## format the web console and rebuild console/dist, which the program embeds; needs Node.js
	scripts/install-test-tools.sh console
	npm --prefix console run --silent format
	npm --prefix console run --silent build

iceberg: ## build chronik-iceberg, which writes topics into Iceberg tables, so that `chronik iceberg` finds it
	@scripts/system-packages.sh run
	scripts/build-dev.sh chronik-iceberg

test-iceberg: ## the end-to-end tests of chronik-iceberg, with a real catalog; ARGS go to pytest
	scripts/test-iceberg.sh $(ARGS)

## Longer tests

test-all: ## test, and what takes longer: Jaeger, images, Kafka, broken brokers, Streams and Connect, rolling restart, 10,000 partitions; ARGS="long|checker" runs the parts that match
	scripts/test-all.sh '$(ARGS)'

test-long: ## the long end-to-end tests whose names contain TEST, with their tools: TEST=mirror::; OPTIMISED=1 tests a release build
	scripts/test-e2e.sh $(if $(OPTIMISED),--optimised) long $(TEST)

test-iceberg-long: ## the end-to-end tests of chronik-iceberg that take longer, with Spark; ARGS go to pytest
	scripts/test-iceberg.sh --long $(ARGS)

test-raft: ## the partitions' Raft: planted faults, then the model check with larger bounds
	python3 scripts/plant-raft-faults.py
	CHRONIK_RAFT_LONG=1 scripts/test-crate.sh chronik-broker-raft -- --test-threads 2

test-seeds: ## the simulation of a cluster with fresh seeds, for ten minutes or for ARGS=60
	CHRONIK_SIMULATION_MINUTES=$(or $(ARGS),10) cargo test --release --locked -p chronik-broker --test simulation seeds_keep -- --nocapture

test-planted-faults: ## faults that Chronik once had, and the seeds that the simulation needs for each; ARGS=survey plants fewer
	python3 scripts/plant-cluster-faults.py $(ARGS)

test-librdkafka: ## librdkafka's own test suite against a local cluster; ARGS="--quick 0005 0090" runs less
	scripts/client-suite.sh librdkafka $(ARGS)

test-franz-go: ## franz-go's own test suite against a local cluster; ARGS="--quick TestGroupETL" runs less
	scripts/client-suite.sh franz-go $(ARGS)

test-kubernetes: ## the Helm chart in a real Kubernetes of three nodes, with clients; needs root; ARGS="--help" lists the scenarios
	$(if $(CHRONIK_BIN_DIR),,cargo build --release --locked -p chronik)
	scripts/install-test-tools.sh kubernetes
	"$(TOOLS)/chart-python/bin/python" tests/kubernetes/run.py $(ARGS)

test-container: ## the image in a real Docker engine: health check, mapped ports, Testcontainers, the compose file; needs root
	$(if $(CHRONIK_BIN_DIR),,cargo build --release --locked -p chronik)
	scripts/install-test-tools.sh containers
	tests/container/run.sh $(ARGS)

test-buckets: ## the tier's tests, with restores, against MinIO and emulators of Google and Azure; ARGS=minio, gs or az runs one
	scripts/test-buckets.sh $(ARGS)

test-full-disks: ## a rolling restart, an upgrade and the way back under load, on disks that are 80% full and capped; needs root
	$(if $(CHRONIK_BIN_DIR),,cargo build --release --locked -p chronik)
	CHRONIK_BIN_DIR=$(or $(CHRONIK_BIN_DIR),$(abspath $(TARGET))/release) python3 bench/run.py full-disks $(ARGS)

test-portable: ## the storage's tests and the main job on Linux, with the portable form of the system's calls that macOS uses
	scripts/test-portable.sh

check-consistency: ## clients against faults, judged, for as long as ARGS="--minutes 30 --seed 1" says
	cargo build --release --locked -p chronik
	scripts/install-test-tools.sh
	cargo build --release --locked --workspace --bin chronik-checker
	CHRONIK_BIN_DIR=$(abspath $(TARGET))/release $(TARGET)/release/chronik-checker $(ARGS)

compare-kafka: ## every API in every version against Chronik and a live Apache Kafka, responses compared field by field
	cargo build --release --locked -p chronik
	scripts/install-test-tools.sh
	cargo build --release --locked --workspace --bin chronik-compare
	CHRONIK_BIN_DIR=$(abspath $(TARGET))/release $(TARGET)/release/chronik-compare $(ARGS)

soak: ## an hour of churn with the least memory budgets; memory, open files and disk must level off; ARGS="--minutes 120"
	scripts/install-test-tools.sh
	cargo build --release --locked --workspace --bin chronik --bin chronik-soak
	CHRONIK_BIN_DIR=$(abspath $(TARGET))/release $(TARGET)/release/chronik-soak $(ARGS)

## Benchmarks

bench: ## Chronik beside Apache Kafka, as a table and a plot; planned for an hour after the build, or half of it with ARGS=--brief; ARGS=security, mirror or counts measures those instead
	scripts/install-test-tools.sh
	$(if $(filter mirror,$(firstword $(ARGS))),scripts/install-test-tools.sh apps)
	folder=$$(scripts/build.sh) && CHRONIK_BIN_DIR=$$folder python3 bench/run.py $(ARGS)

bench-counts: ## instructions, allocations, system calls and thread switches of a produce, a fetch and a commit; ARGS="--against FOLDER" compares two builds; needs root
	scripts/install-test-tools.sh counters
	folder=$(or $(CHRONIK_BIN_DIR),$$(scripts/build.sh)) && CHRONIK_BIN_DIR=$$folder python3 bench/run.py requests $(ARGS)

bench-iceberg: ## chronik-iceberg with Avro records of 1 KiB: MB/s for each core, and peak memory
	$(if $(CHRONIK_BIN_DIR),,cargo build --release --locked -p chronik)
	folder=$$(scripts/build.sh iceberg) && CHRONIK_ICEBERG_BIN=$$folder/chronik-iceberg \
		CHRONIK_BIN_DIR=$(or $(CHRONIK_BIN_DIR),$(abspath $(TARGET))/release) iceberg/bench/run.sh $(ARGS)

bench-scale: ## three controllers with 100 simulated brokers and 200,000 partitions: stalls, memory, cost of a change
	cargo build --release --locked --workspace --bin chronik --bin chronik-scale
	CHRONIK_BIN_DIR=$(abspath $(TARGET))/release $(TARGET)/release/chronik-scale $(ARGS)

figures: ## the times that test and test-all only report, held to their goals: 10,000 partitions, catch-up, compaction, replication lag, the S3 tier; wants a quiet machine
	scripts/figures.sh

## Releases

packages: ## tarball, Debian package, container images, and the packages for pip and npm, into target/packages
	scripts/packages.sh

test-release: ## docs/install.md with only a release's files: FILES=FOLDER, or those of make packages; needs root
	scripts/install-test-tools.sh release
	tests/release/run.sh '$(or $(FILES),$(TARGET)/packages)' $(ARGS)

audit: ## dependencies: licences, sources and known vulnerabilities; fetches RustSec's database
	scripts/audit.sh

cross: ## compile and link for macOS and for Linux on arm64; ARGS=macos does less
	scripts/cross.sh $(ARGS)

site: ## the manual as a site with search and checked links, into target/site
	$(if $(CHRONIK_BIN_DIR),,scripts/build-dev.sh)
	scripts/install-test-tools.sh mdbook
	PATH="$(TOOLS)/mdbook/bin:$$PATH" python3 -B scripts/site/build.py \
		$(or $(CHRONIK_BIN_DIR),$(TARGET)/debug)/chronik $(TARGET)/site

dashboards: ## write the JSON of the Grafana dashboards from their source
	scripts/install-test-tools.sh linters
	"$(TOOLS)/python-tools/bin/python" deploy/monitoring/source/build.py deploy/monitoring/dashboards
