# Quorate: `make demo` shows the main job, `make test` proves it, `make help` lists the rest.
SHELL := /bin/bash
CARGO ?= cargo
# It may have arguments, but tests that find it in their environment take it for a path.
unexport CARGO
TARGET = $(or $(CARGO_TARGET_DIR),target)
# Optimised programs: for users, figures and long runs.
BUILT = $(TARGET)/release
# The demo, tests and edits: what plain `cargo build` makes.
QUICK = $(TARGET)/debug
cargo = $(CARGO) $(1) --locked
ifeq ($(QUORATE_ROCKSDB)$(ROCKSDB_LIB_DIR),source)
export ROCKSDB_COMPILE = 1
endif
# Property tests draw the same cases in every run; `make unit PROPTEST_RNG_SEED=N` draws others.
export PROPTEST_RNG_SEED ?= 16
# Otherwise a test looks for its snapshots in the clone that compiled it, which may be another one with the same target directory.
export INSTA_WORKSPACE_ROOT := $(CURDIR)
# Selected beside other packages, this one keeps cargo from compiling the dependencies again with fewer features.
FEATURES = -p quorate-features
# Tests whose clusters run the programs of the folder named.
tests_on = QUORATE_BIN=$(abspath $(1))/quorate $(call cargo,test) --no-fail-fast
TEST = $(call tests_on,$(QUICK)) --workspace
# Tests that need root or a peer are marked as ignored.
IF_ROOT = $(if $(filter 0,$(shell id -u)),--include-ignored)
UNIT_TESTS = --lib --bins --test it --test simulated --test containerd --test architecture
CLUSTER_TESTS = --test demo --test clients --test api_clients --test cluster --test federation
# Compiles the tests of $(2), for run_steps with the same goal $(1).
compile_tests = $(call cargo,test) --workspace --no-run --message-format json-render-diagnostics $(2) >$(TARGET)/$(1).json
run_steps = QUORATE_BIN=$(abspath $(QUICK))/quorate python3 -B tests/make/steps.py $(1) $(TARGET)/$(1).json
ZONE_LOSS = $(QUICK)/quorate-cluster --nodes 3 --zones-apart 20 --member-flags=--zone-failover -- python3 -B tests/zone_loss.py $(QUICK)/quorate

.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' Makefile tests/make/tiers.mk)

help:
	@sed -nE 's/^##@ (.*)/\n\1/p; s/^([a-z0-9-]+):.*## /  \1\t/p' Makefile | expand -t 28

##@ Build

setup: ## Install the Debian packages that building, demo and tests need (as root)
	@tests/setup

setup-build setup-dist setup-demo:
	@tests/setup $(@:setup-%=%)

build: setup-build ## Build what users run, optimised: quorate and quorate-chaos
	$(call cargo,build) --release $(FEATURES) -p quorate -p quorate-chaos --bins

# Other builds export ARCH too, so only the command line's counts.
CROSS = $(if $(findstring command,$(origin ARCH)),$(filter-out $(shell dpkg --print-architecture),$(ARCH)))
DIST = $(TARGET)/dist
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# The demo links none of the product's servers: it runs `quorate`.
SHIPPED = $(FEATURES) -p quorate -p quorate-chaos -p quorate-demo --bins
dist: setup-dist ## Pack a tarball and a Debian package, with install.sh and checksums, into dist/ of the target directory; ARCH=arm64 cross-builds them
ifeq ($(CROSS),)
	$(call cargo,build) --release $(SHIPPED)
	packaging/package $(BUILT) $(DIST)
else ifeq ($(CROSS),arm64)
	packaging/cross $(call cargo,build) --release $(SHIPPED)
	packaging/package $(TARGET)/aarch64-unknown-linux-gnu/release $(DIST)
else
	$(error ARCH=$(ARCH): only arm64 can be cross-built)
endif

release: START := $(shell git rev-parse HEAD 2>/dev/null)
release: ## The files to publish, checked, in publish/ of the target directory; ARCHES='amd64 arm64' for both
	@[ -n "$(START)" ] && [ -z "$$(git status --porcelain)" ] || { echo 'make release: a release is built from a commit; commit your changes first' >&2; exit 1; }
	rm -rf $(TARGET)/publish $(TARGET)/publish.part
	for arch in $(or $(ARCHES),$$(dpkg --print-architecture)); do $(MAKE) dist ARCH=$$arch DIST=$(TARGET)/publish.part || exit; done
	@[ "$$(git rev-parse HEAD; git status --porcelain)" = $(START) ] || { echo 'make release: the clone changed during the build; run it again' >&2; exit 1; }
	packaging/check $(TARGET)/publish.part
	mv $(TARGET)/publish.part $(TARGET)/publish

image: setup-dist build ## Pack quorate as a container image, for the federation agent, into dist/ of the target directory
	packaging/image $(BUILT)/quorate $(TARGET)/dist/quorate-image.tar

# The simulators and the store's test rigs, optimised.
rigs: setup-build
	$(call cargo,build) --release $(FEATURES) -p quorate-rigs --bins

# The build would do this too, but cargo hides its messages.
rocksdb:
	@.cargo/prebuilt-rocksdb >/dev/null

# `make verify` runs every tier on the optimised programs.
ifdef OPTIMISED
QUICK = $(BUILT)
programs demo-programs: tools
else
# All programs, built quickly for the tests.
programs: setup rocksdb
	$(call cargo,build) --bins

demo-programs: setup-demo rocksdb
	$(call cargo,build) --bin quorate --bin quorate-demo
endif

flags: ## Generate docs/flags.md from the code
	QUORATE_WRITE_FLAGS=1 $(call cargo,test) $(FEATURES) -p quorate --bins --quiet -- the_flag_reference

clean: ## Remove what was built
	$(CARGO) clean

##@ Try

demo: demo-programs ## Bring up a cluster, run the main job end to end, clean up
	$(QUICK)/quorate-demo
	$(QUICK)/quorate-demo federation

demo-federation: demo-programs ## The demo's second act alone: a hub, three clusters, and one of them killed under load
	$(QUICK)/quorate-demo federation

##@ Before a change lands (.ci/run runs the first two)

test: $(if $(CI),root) test-programs ## Run the tests: every target of the next group; without root, a part
	$(call run_steps,test)

# All that `make test` needs cargo for, so that .ci/run can lint while the tests run.
test-programs: programs
	$(call compile_tests,test,$(UNIT_TESTS) $(CLUSTER_TESTS))

lint: format lint-scripts clippy ## Run the linters: rustfmt, Clippy, and those of docs, scripts, changed Go code and changed workflows

format: setup
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path tests/fuzz/Cargo.toml --check

lint-scripts: setup
	tests/lint/run

clippy: setup rocksdb
	$(call cargo,clippy) --workspace --all-targets --quiet -- -D warnings

check: PACKAGE = $(if $(filter cli quorate,$(CRATE)),quorate,quorate-$(CRATE:quorate-%=%))
# The cluster harnesses of the crate `tests` need the programs, and each fails if the filter selects none of its tests.
check: CHECK_TESTS = $(if $(FILTER),make cluster-tests,$(call cargo,test) $(FEATURES) -p $(PACKAGE) --lib --bins --test architecture --quiet)
check: ## Lint and test one crate: CRATE=controllers, optionally FILTER=part_of_a_test_name
	@[ -n "$(CRATE)" ] || { echo 'make check: name a crate, as in CRATE=controllers' >&2; exit 1; }
	$(call cargo,clippy) $(FEATURES) -p $(PACKAGE) --all-targets --quiet -- -D warnings
	$(if $(filter quorate-tests,$(PACKAGE)),$(CHECK_TESTS),$(call tests_on,$(QUICK)) $(FEATURES) -p $(PACKAGE) --quiet -- $(IF_ROOT) $(FILTER))

# What needs root also needs the packages of the tests.
root:
	@[ "$$(id -u)" = 0 ] || { echo 'make $(MAKECMDGOALS): needs root, for containers and network namespaces; make test runs a part without' >&2; exit 1; }
	@tests/setup

# Not a part of `setup`, since Debian starts unbound as a service when it is installed.
dns-tools:
	@[ -x /usr/sbin/unbound ] && command -v dig >/dev/null || { echo 'make: the tests of global names need unbound and dig; apt-get install unbound bind9-dnsutils' >&2; exit 1; }

##@ Parts of `make test`

unit: setup ## Rust's unit, property, contract and architecture tests
	$(TEST) $(UNIT_TESTS) -- $(IF_ROOT)

script-tests: setup ## Unit tests of our Python and shell tools: linters, packaging, the install script and the test harness
	@status=0; for file in tests/*/test_*.py; do echo "$$file"; python3 -B "$$file" --quiet || status=1; done; exit $$status

cluster-tests: export PATTERN = $(value FILTER)
cluster-tests: root programs ## Real clusters with unmodified clients; FILTER='part of a name' picks some, also of FLAGS=--long or --peers
	$(call compile_tests,$@,$(CLUSTER_TESTS))
	$(call run_steps,$@) $${PATTERN:+$(FLAGS) "$$PATTERN"}

zone-loss: root programs ## A real cluster in three zones, 20 ms apart: one is lost under load, and returns
	$(ZONE_LOSS)

simulation: programs ## The store, simulated under the faults of 500 seeds, of which `make test` runs 200
	$(QUICK)/quorate-rigs simulate --seeds 500

simulation-control-plane: programs ## The whole control plane, simulated under the faults of 10 seeds
	$(QUICK)/quorate-rigs control-plane simulate --seeds 10

store-faults-short: root programs ## The store as three real processes, under load and each fault once
	$(QUICK)/quorate-rigs run --minutes 0.75

scenarios-short: root programs ## `quorate-chaos scenario` passes two examples, fails one that is too strict, and refuses bad input
	python3 -B tests/chaos/short.py $(QUICK)
	python3 -B tests/chaos/operators.py $(QUICK) local_webhook

backup-short: root programs ## All members are lost, and restored from a real S3 server (needs micromamba)
	tests/backup/short $(QUICK)

network-short: root programs ## The virtual IP moves when its holder loses power
	tests/network/short $(QUICK)

request-budget: programs ## A rolling update replaces a pod with at most 30 requests
	python3 -B bench/day.py $(QUICK)/quorate --budget=30 --namespaces=1 --nodes=1

##@ Before a release

tiers: ## List the tiers: long tests, tests beside upstream's programs, and benchmarks; `make NAME` runs one
	@python3 -B tests/make/list_tiers.py tests/make/tiers.toml

# They would reach the tiers, and change a size that is recorded.
verify: OTHERS = $(filter-out TIERS AGAIN,$(foreach name,$(.VARIABLES),$(if $(findstring command,$(origin $(name))),$(name))))
verify: root ## Run and record a release's pass of the tiers (hours); resumes; TIERS='A B' or TIERS=all picks others, AGAIN=1 repeats
	$(if $(OTHERS),$(error make verify takes only TIERS and AGAIN, not $(OTHERS); the sizes are in tests/make/tiers.toml))
	@python3 -B tests/make/verify.py tests/make/tiers.toml

test-peers: vet $(shell sed -n 's/^\[\(peer-.*\)\]$$/\1/p' tests/make/tiers.toml) ## Run the tiers `vet` and `peer-*`: upstream's programs against and beside ours (needs Go)

advisories: ## Check the dependencies for known vulnerabilities, by ADVISORY_DB=DIR, a clone of RustSec's database
	@packaging/advisories $(ADVISORY_DB)

include tests/make/tiers.mk

# Other names, which the manual of 0.3.0 uses.
chaos-short: store-faults-short
chaos-long: store-faults-long
chaos: MINUTES ?= 10
chaos: root seeded-bugs scenarios-examples store-faults-long
