# Quorate: `make demo` shows the main job, `make test` proves it, `make help` lists the rest.
SHELL := /bin/bash
CARGO ?= cargo
# It may have arguments, but tests that find it in their environment take it for a path.
unexport CARGO
TARGET = $(or $(CARGO_TARGET_DIR),target)
# Optimised programs: for users, figures and long runs.
BUILT = $(TARGET)/release
# Once `make pgo` has recorded a profile, all optimised builds use it. Another version, dependency or compiler renames
# the functions, and the profile would silently match none.
PGO = $(TARGET)/pgo/$(shell { cat Cargo.toml Cargo.lock; rustc -V; } | sha256sum | cut -c1-12)
PROFILED = $(foreach file,$(abspath $(wildcard $(PGO)/use.toml)),--config $(file)$(if $(RUSTFLAGS),$(error RUSTFLAGS would replace the flags of $(file); unset it, or remove that file)))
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
TEST_OPTIMISED = $(call tests_on,$(BUILT)) --workspace
# Tests that need root or a peer are marked as ignored.
IF_ROOT = $(if $(filter 0,$(shell id -u)),--include-ignored)
UNIT_TESTS = --lib --bins --test it --test simulated --test containerd --test architecture
CLUSTER_TESTS = --test demo --test clients --test api_clients --test cluster --test federation
# Compiles the tests of $(1), and runs them by tests/make/steps.py with the words of $(2).
define steps
$(call cargo,test) --workspace --no-run --message-format json-render-diagnostics $(1) >$(TARGET)/$@.json
QUORATE_BIN=$(abspath $(QUICK))/quorate python3 -B tests/make/steps.py $@ $(TARGET)/$@.json $(2)
endef
PEER_TIERS = vet peer-servers peer-clients peer-envtest peer-explore peer-node peer-metallb peer-federation
SLOW_TIERS = cluster-tests-long simulation-long simulation-control-plane-long seeded-bugs fuzz deny test-install test-upgrade \
  test-backup test-machine test-network test-tutorial test-arm64 test-browser scenarios scenarios-long scenarios-operators power-cuts zone-survival chaos-long robustness chaos-federation $(PEER_TIERS) diff-api
ZONE_LOSS = $(QUICK)/quorate-cluster --nodes 3 --zones-apart 20 --member-flags=--zone-failover -- python3 -B tests/zone_loss.py $(QUICK)/quorate

.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(firstword $(MAKEFILE_LIST)))

help:
	@sed -nE 's/^##@ (.*)/\n\1/p; s/^([a-z0-9-]+):.*## /  \1\t/p' $(MAKEFILE_LIST) | expand -t 33

##@ Build

setup: ## Install the Debian packages that building, demo and tests need (as root)
	@tests/setup

setup-build setup-dist setup-demo:
	@tests/setup $(@:setup-%=%)

build: setup-build ## Build what users run, optimised: quorate and quorate-chaos
	$(call cargo,build) --release $(PROFILED) $(FEATURES) -p quorate -p quorate-chaos --bins

pgo: root programs ## Record which code a cluster runs most; later optimised builds use that profile (x86-64; compiles everything again)
	CARGO="$(CARGO)" bench/pgo $(PGO) $(QUICK)

# Other builds export ARCH too, so only the command line's counts.
CROSS = $(if $(findstring command,$(origin ARCH)),$(filter-out $(shell dpkg --print-architecture),$(ARCH)))
DIST = $(TARGET)/dist
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# The demo links none of the product's servers: it runs `quorate`.
SHIPPED = $(FEATURES) -p quorate -p quorate-chaos -p quorate-tests --bin quorate --bin quorate-chaos --bin quorate-demo
dist: setup-dist ## Pack a tarball and a Debian package, with install.sh and checksums, into dist/ of the target directory; ARCH=arm64 cross-builds them
ifeq ($(CROSS),)
	$(call cargo,build) --release $(PROFILED) $(SHIPPED)
	src/package $(BUILT) $(DIST)
else ifeq ($(CROSS),arm64)
	src/cross $(call cargo,build) --release $(SHIPPED)
	src/package $(TARGET)/aarch64-unknown-linux-gnu/release $(DIST)
else
	$(error ARCH=$(ARCH): only arm64 can be cross-built)
endif

# The builds are sub-makes, because only a make that starts after `pgo` sees its profile.
release: START := $(shell git rev-parse HEAD 2>/dev/null)
release: ## The files to publish, checked, in publish/ of the target directory; ARCHES='amd64 arm64' for both (on x86-64, `make pgo` first)
	@[ -n "$(START)" ] && [ -z "$$(git status --porcelain)" ] || { echo 'make release: a release is built from a commit; commit your changes first' >&2; exit 1; }
	if [ "$$(uname -m)" = x86_64 ] && [ ! -e $(PGO)/use.toml ]; then $(MAKE) pgo; fi
	rm -rf $(TARGET)/publish $(TARGET)/publish.part
	for arch in $(or $(ARCHES),$$(dpkg --print-architecture)); do $(MAKE) dist ARCH=$$arch DIST=$(TARGET)/publish.part || exit; done
	@[ "$$(git rev-parse HEAD; git status --porcelain)" = $(START) ] || { echo 'make release: the clone changed during the build; run it again' >&2; exit 1; }
	src/release/check $(TARGET)/publish.part
	mv $(TARGET)/publish.part $(TARGET)/publish

image: setup-dist build ## Pack quorate as a container image, for the federation agent, into dist/ of the target directory
	src/image $(BUILT)/quorate $(TARGET)/dist/quorate-image.tar

tools: setup ## Build all programs optimised, those of benchmarks and long tests too
	$(call cargo,build) --release $(PROFILED) --workspace --bins --examples

programs: setup rocksdb ## Build all programs quickly, for the tests
	$(call cargo,build) --bins

# The build would do this too, but cargo hides its messages.
rocksdb:
	@.cargo/prebuilt-rocksdb >/dev/null

demo-programs: setup-demo rocksdb
	$(call cargo,build) --bin quorate --bin quorate-demo

# `make verify` runs every tier on the optimised programs.
ifdef OPTIMISED
QUICK = $(BUILT)
programs demo-programs: tools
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

##@ Test

check: PACKAGE = $(if $(filter src quorate,$(CRATE)),quorate,quorate-$(CRATE:quorate-%=%))
# The cluster harnesses of the crate `tests` need the programs, and each fails if the filter selects none of its tests.
check: CHECK_TESTS = $(if $(FILTER),make cluster-tests,$(call cargo,test) $(FEATURES) -p $(PACKAGE) --lib --bins --test architecture --quiet)
check: ## Lint and test one crate: CRATE=controllers, optionally FILTER=part_of_a_test_name
	@[ -n "$(CRATE)" ] || { echo 'make check: name a crate, as in CRATE=controllers' >&2; exit 1; }
	$(call cargo,clippy) $(FEATURES) -p $(PACKAGE) --all-targets --quiet -- -D warnings
	$(if $(filter quorate-tests,$(PACKAGE)),$(CHECK_TESTS),$(call tests_on,$(QUICK)) $(FEATURES) -p $(PACKAGE) --quiet -- $(IF_ROOT) $(FILTER))

lint: clippy lint-scripts ## Formatting and Clippy; shellcheck, go vet, ruff, mypy and actionlint

lint-scripts:
	tests/lint/run

script-tests: setup ## Unit tests of the Python and shell tools: linters, packaging, the install script and the test harness
	@status=0; for file in tests/*/test_*.py; do echo "$$file"; python3 -B "$$file" --quiet || status=1; done; exit $$status

format: setup ## Check the formatting
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path tests/fuzz/Cargo.toml --check

clippy: format
	$(call cargo,clippy) --workspace --all-targets --quiet -- -D warnings

# What needs root also needs the packages of the tests.
root:
	@[ "$$(id -u)" = 0 ] || { echo 'make $(MAKECMDGOALS): needs root, for containers and network namespaces; make test runs a part without' >&2; exit 1; }
	@tests/setup

# Not a part of `setup`, since Debian starts unbound as a service when it is installed.
dns-tools:
	@[ -x /usr/sbin/unbound ] && command -v dig >/dev/null || { echo 'make: the tests of global names need unbound and dig; apt-get install unbound bind9-dnsutils' >&2; exit 1; }

test: $(if $(CI),root) format programs ## What must pass before a change lands: lint and every target of the next group; without root, a part
	$(call steps,$(UNIT_TESTS) $(CLUSTER_TESTS))

test-all: root test $(SLOW_TIERS) ## Also the slow tiers and the peers (hours; needs Go)

# They would reach the tiers, and change a size that is recorded.
verify: OTHERS = $(filter-out TIERS AGAIN,$(foreach name,$(.VARIABLES),$(if $(findstring command,$(origin $(name))),$(name))))
verify: root ## A release's pass of tests and benchmarks, as sized in tests/make/tiers.toml; resumes; TIERS='A B' picks some, AGAIN=1 repeats
	$(if $(OTHERS),$(error make verify takes only TIERS and AGAIN, not $(OTHERS); the sizes are in tests/make/tiers.toml))
	@python3 -B tests/make/verify.py tests/make/tiers.toml

##@ Parts of `make test`

unit: setup ## Unit, property, contract and architecture tests, and the programs written against the releases
	$(TEST) $(UNIT_TESTS) -- $(IF_ROOT)

cluster-tests: export PATTERN = $(value FILTER)
cluster-tests: root programs ## Real clusters with unmodified clients; FILTER='part of a name' picks some, also of FLAGS=--long or --peers
	$(call steps,$(CLUSTER_TESTS),$${PATTERN:+$(FLAGS) "$$PATTERN"})

zone-loss: root programs ## Three zones in routed subnets, 20 ms apart: one is lost under load, and returns
	$(ZONE_LOSS)

simulation: programs ## Three simulated members under the faults of 500 seeds
	$(QUICK)/quorate-chaos simulate --seeds 500

simulation-control-plane: programs ## The whole control plane, simulated under the faults of 10 seeds
	$(QUICK)/quorate-chaos control-plane simulate --seeds 10

chaos-short: root programs ## Three real members of the store, each fault once under load
	$(QUICK)/quorate-chaos run --minutes 0.75

scenarios-short: root programs ## Two ready scenarios pass, one that is too strict fails, and bad input is refused
	python3 -B tests/chaos/short.py $(QUICK)
	python3 -B tests/chaos/operators.py $(QUICK) local_webhook

##@ Slow tiers

cluster-tests-long: root programs ## The same scenarios with their long forms, and on simulated nodes
	$(TEST) --test cluster
	$(TEST) --test cluster --test api_clients -- --include-ignored --long
	$(ZONE_LOSS) --long

simulation-long: build ## The same, optimised, with SEEDS=N (2,000)
	$(BUILT)/quorate-chaos simulate --seeds $(or $(SEEDS),2000)

simulation-control-plane-long: build ## The same, optimised, with SEEDS=N (2,000)
	$(BUILT)/quorate-chaos control-plane simulate --seeds $(or $(SEEDS),2000)

# The bugs are a cargo feature, so this compiles our crates once more, but none of their dependencies.
seeded-bugs: setup ## Bugs seeded on purpose, which the checks of the simulations must find
	$(call cargo,test) --release $(PROFILED) $(FEATURES) -p quorate-chaos --features quorate-chaos/seeded-bugs --test seeded_bugs

chaos_for = $(BUILT)/quorate-chaos run --minutes $(if $(HOURS),$$(( $(HOURS) * 60 )),$(or $(MINUTES),$(1))) --seed $(or $(SEED),$$RANDOM)
chaos: root build seeded-bugs scenarios ## The ready scenarios, then the same for MINUTES=N or HOURS=N, drawn from SEED=N
	$(call chaos_for,10)

chaos-long: root build ## Three real members of the store under random faults for an hour
	$(call chaos_for,60)

ROBUSTNESS = $(QUICK)/quorate-chaos robustness --seed $(or $(SEED),$$RANDOM) --jobs $(or $(JOBS),1)
# Members with the seeded bug $(1) must fail the check $(2).
rejects = QUORATE_BIN=$(abspath $(QUICK))/examples/seeded_member QUORATE_SEEDED_BUG=$(1) $(ROBUSTNESS) --faults Isolate,Delay --expect-failure $(2)
robustness: root programs ## etcd's robustness tests on etcd, on two seeded bugs, then RUNS=N (50) times on our store, JOBS=N at a time (needs Go)
	peers=$$(tests/peers/build etcd) && $(ROBUSTNESS) --runs 3 --etcd "$$peers/etcd"
	$(call cargo,build) $(FEATURES) -p quorate-raft-store-server --features quorate-raft-store/seeded-bugs --example seeded_member
	$(call rejects,StaleRead,linearization)
	$(call rejects,DroppedEvent,watch)
	$(ROBUSTNESS) --runs $(or $(RUNS),50)

scenarios: root build ## The scenarios of examples/chaos/, with reports in the target directory; the upgrade is from UPGRADE_FROM=FILE
	images/build "$${QUORATE_CACHE:-$${XDG_CACHE_HOME:-$$HOME/.cache}/quorate}/images" pause probe busybox nginx redis
	mkdir -p $(TARGET)/scenarios
	for name in leader-loss half-broken-leader split-brain node-loss zone-loss cluster-loss redis power-cut; do \
	  $(BUILT)/quorate-chaos scenario examples/chaos/$$name.yaml --report $(TARGET)/scenarios/$$name.html || exit; \
	done
	$(BUILT)/quorate-chaos scenario examples/chaos/rolling-upgrade.yaml --report $(TARGET)/scenarios/rolling-upgrade.html \
	  --binary $(or $(UPGRADE_FROM),$(BUILT)/quorate) --upgrade-to $(BUILT)/quorate

zone-survival: root build ## Traefik, a web tier and PostgreSQL under Patroni lose the primary's zone (needs micromamba)
	images/build $(IMAGES) patroni traefik
	mkdir -p $(TARGET)/scenarios
	$(BUILT)/quorate-chaos scenario examples/chaos/$@.yaml --report $(TARGET)/scenarios/$@.html

power-cuts: root programs ## Redis loses writes in every power cut without fsync, and in none with it; ROUNDS=10 of each
	python3 -B tests/chaos/power.py $(QUICK)

scenarios-long: root programs ## Every other fault of scenarios, interrupted runs, and --kubeconfig
	python3 -B tests/chaos/long.py $(QUICK)
	python3 -B tests/chaos/holding.py $(QUICK)
	python3 -B tests/chaos/up.py $(QUICK)
	unshare --net python3 -B tests/chaos/rehearsal.py $(QUICK)
	$(QUICK)/quorate-cluster -- python3 -B tests/chaos/existing.py $(QUICK)

scenarios-operators: root build ## API faults, `explore` on six seeded bugs, and docs/testing/test-your-operator.md (needs Go and Helm)
	python3 -B tests/chaos/operators.py $(BUILT)

chaos-federation: root build ## The long forms of the federation scenarios; FILTER='A B' picks some
	$(TEST_OPTIMISED) --test federation -- --include-ignored --long $(FILTER)

fuzz: setup ## Every fuzz target, or TARGETS="A B", for SECONDS_EACH=N (compiles cargo-fuzz once)
	tests/fuzz/run $(or $(SECONDS_EACH),60) $(TARGETS)

deny: ## Bans, licences and sources of the dependencies, and the test of `make advisories` (without micromamba, compiles its tools once)
	deny=$$(tests/lint/tool cargo-deny) && "$$deny" check bans licenses sources
	tests/release/advisories

advisories: ## Known vulnerabilities of the dependencies, by ADVISORY_DB=DIR, a clone of RustSec's database; fails without one
	@src/release/advisories $(ADVISORY_DB)

test-install: root dist ## The package and the tarball by the install script, and `cargo install` with INSTALL_FLAGS, each run an application (compiles everything again)
	src/release/check $(DIST)
	tests/install package $(DIST)
	tests/install tarball $(DIST)
	tests/install cargo $(INSTALL_FLAGS)

test-upgrade: root programs ## Data directories, a snapshot and three running members of each release go on with this version (compiles each once)
	tests/upgrade/run $(QUICK)/quorate
	tests/node/paths $(QUICK)/quorate
	tests/upgrade/command $(QUICK)/quorate $(QUICK)/quorate-cluster

test-backup: root programs ## Backups in a real S3 server: its faults, bad input, all members destroyed; CASES='A B' picks some (needs micromamba)
	tests/backup/run $(QUICK)/quorate $(CASES)

test-machine: root dist ## The install script and the package on Debian 13 under qemu, with Docker, ufw, firewalld, restarts and shutdowns; CASES='A B' picks some
	tests/machine/run $(DIST) $(CASES)

test-arm64: root ## Cross-build for arm64 (compiles everything again), and run the control plane with a simulated node under qemu-user
	$(MAKE) dist ARCH=arm64
	tests/arm64 $(DIST)/quorate-$(VERSION)-linux-arm64.tar.gz

test-network failover bench-dns peer-metallb zone-survival: IMAGES = "$${QUORATE_CACHE:-$${XDG_CACHE_HOME:-$$HOME/.cache}/quorate}/images"
test-network: root programs ## Nodes in a subnet that checks addresses, dual-stack and IPv6-only clusters, policies on another plugin, --virtual-ip, and witnesses of a dead node (needs kubectl)
	images/build $(IMAGES)
	[ -x /usr/lib/cni/bridge ] || apt-get install -y --no-install-recommends containernetworking-plugins
	for name in cloud_subnet dual_stack add_ipv6 ipv6_only ipv6_export other_plugin virtual_ip witnesses dns outage nat reboot long_outage partial_faults; do python3 -B tests/network/$$name.py $(QUICK)/quorate $(IMAGES) || exit; done

test-tutorial: IMAGES = "$${QUORATE_CACHE:-$${XDG_CACHE_HOME:-$$HOME/.cache}/quorate}/images"
test-tutorial: root programs ## Follow docs/tutorial.md command by command, and compare the output (needs kubectl)
	images/build $(IMAGES) nginx
	python3 -B tests/tutorial.py $(QUICK)/quorate $(IMAGES)

test-browser: root programs ## The console and a scenario's report in headless Chromium, which it installs; CASES='A B' picks cases of the console
	tests/browser/run $(QUICK) $(CASES)
	$(if $(CASES),,python3 -B tests/chaos/browser.py $(QUICK))

##@ Beside upstream's programs

test-peers: $(PEER_TIERS) ## Upstream's own programs against and beside ours (needs Go; compiles them once)

vet: ## Of these: go vet on all our Go code; `make lint` vets only what changed since the last release
	tests/lint/vet --all

peer-servers: root build ## Of these: kube-apiserver and etcdctl on our store, etcd beside it; encodings, discovery and OpenAPI
	tests/peers/build
	$(TEST_OPTIMISED) --test peers --test wire -- --include-ignored
	tests/peers/admission $(BUILT)/quorate
	tests/peers/migration $(BUILT)/quorate
	tests/peers/snapshots $(BUILT)/quorate
	tests/recovery $(BUILT)/quorate "$$(tests/peers/build --held kubectl)/kubectl"
	python3 -B tests/peers/feasible.py $(BUILT)/quorate "$$(tests/peers/build kube-scheduler)/kube-scheduler"
	python3 -B tests/peers/allocatable.py $(BUILT)/quorate "$$(tests/peers/build allocator-oracle)/allocator-oracle"
	python3 -B tests/identity/play.py | diff tests/identity/transcript.txt -

peer-clients: root build ## Of these: kubectl, client-go, kube-controller-manager and kube-scheduler on our API
	$(TEST_OPTIMISED) --test api_clients -- --include-ignored --peers

peer-envtest: root build ## Of these: controller-runtime's client and cache suites on `quorate envtest`, and its start beside upstream's
	tests/peers/operators/stand-in/run $(BUILT)/quorate "$$(tests/peers/build kube-apiserver etcd)"

peer-explore: root build ## Of these: `quorate-chaos explore` on JobSet and cert-manager, for BUDGET=10m each (needs Helm)
	tests/peers/operators/explore/run $(BUILT)/quorate-chaos "$$(tests/peers/operators/build)" "$$(tests/peers/cert-manager/build)" $(TARGET)/explore

peer-node: root build ## Of these: the same pods on the kubelet and on our node; a kubelet while its cluster moves from etcd; Prometheus; other CNI plugins, kube-proxy and containerd 2; devices
	tests/node/run settings $(BUILT)/quorate
	tests/node/run devices $(BUILT)/quorate
	tests/node/run outage $(BUILT)/quorate
	tests/node/run differential $(BUILT)/quorate
	tests/node/run differential_outage $(BUILT)/quorate
	tests/node/run migration $(BUILT)/quorate
	tests/node/run monitoring $(BUILT)/quorate

peer-metallb: root build ## Of these: MetalLB moves a Service's address between the nodes of a LAN (needs kubectl)
	images/build $(IMAGES)
	python3 -B tests/network/metallb.py $(BUILT)/quorate $(IMAGES) "$$(tests/peers/metallb/build)"

peer-federation: root dns-tools build ## Of these: an upstream member cluster, and the Multi-Cluster Services conformance suite (needs unbound and dig)
	$(TEST_OPTIMISED) --test federation -- --include-ignored --peers

diff-api: tools ## The same generated requests to kube-apiserver and to ours; writes docs/compatibility.md (needs Go)
	$(BUILT)/quorate-diff --fresh --document docs/compatibility.md

conformance e2e: export PATTERN = $(value FOCUS)
conformance: root tools ## Upstream's conformance tests, or those of FOCUS='PATTERN'; writes docs/conformance.md (needs Go; compiles them once)
	GOTOOLCHAIN=local CGO_ENABLED=0 go test -C tests/conformance -trimpath -vet=off .
	tests/conformance/run -built $(BUILT) -document docs/conformance.md -focus "$$PATTERN" $(if $(RESUME),-resume) $(FLAGS)

e2e: root tools ## The same for upstream's tests of tests/conformance/e2e.tsv; writes docs/e2e.md
	GOTOOLCHAIN=local CGO_ENABLED=0 go test -C tests/conformance -trimpath -vet=off .
	tests/conformance/run -list e2e -limit 5m -built $(BUILT) -document docs/e2e.md -focus "$$PATTERN" $(if $(RESUME),-resume) $(FLAGS)

##@ Benchmarks

cost: setup-build ## Instructions, allocations, store reads and bytes written for each kind of request; COMMIT=ID counts an earlier one (needs valgrind)
	@bench/cost/run $(COMMIT)

bench: root tools ## The figures of docs/benchmarks.md; PEER=1 puts kube-apiserver and etcd beside them
	CARGO="$(CARGO) $(PROFILED)" bench/run $(if $(PEER),--peer)

bench-api: root tools ## The API server beside kube-apiserver and etcd (needs Go; compiles them once)
	bench/api $(TARGET)/bench-api.md

bench-schedule: root tools ## Created to bound, beside kube-scheduler: NODES=N scales all rows, ROWS='A B' picks some (needs Go)
	bench/schedule

bench-scale: root tools ## What up to 100,000 simulated nodes and their pods cost a member: ROWS='ACCESS:NODES:PODS:IDLE_SECONDS …'
	$(BUILT)/quorate-cluster --members 1 --nodes 1 -- bench/writes
	bench/scale

bench-backup: root tools ## A restore of 50,000 pods from S3, an undo of 1,000 objects, what backups cost, and the recovery of a volume of 1 GB (needs micromamba)
	tests/backup/run $(BUILT)/quorate restore_figure undo_figure cost_figure undo:postgres_figure
	MEGABYTES=900 tests/backup/run $(BUILT)/quorate volume_recover volume_disaster
	tests/backup/run $(BUILT)/quorate local_figure

bench-jobs: root tools ## One-pod Jobs and a large Deployment on simulated nodes, beside upstream's control plane: JOBS=N, PODS=N, NODES=N (needs Go)
	bench/jobs

bench-flood: root tools ## A member of MEMORY=MIB (1024) under the costliest requests for DURATION=SECONDS (300)
	bench/flood

bench-overload: root tools ## Live nodes through a stall and an overload: NODES=N, STALL=SECONDS, OVERLOAD=SECONDS, FACTOR=N, MEMBERS=N
	bench/overload

bench-autoscale: root tools ## From a step in the load to an autoscaler's new pods, on real containers
	$(BUILT)/quorate-cluster --members 1 --nodes 1 -- bench/autoscale

bench-policy: root tools ## From a change of a NetworkPolicy to its enforcement, with 1,000 policies and 5,000 pods
	$(BUILT)/quorate-cluster --members 1 --nodes 1 -- python3 -B bench/policy.py

bench-dns: root build ## Cached DNS answers for each CPU second, beside CoreDNS (needs micromamba or COREDNS)
	images/build $(IMAGES)
	bench/dns $(BUILT)/quorate $(IMAGES)

bench-node: root build ## Pod start and exit beside the kubelet; memory and the Service proxy (needs Go)
	tests/node/run figures $(BUILT)/quorate

bench-store: root tools ## `quorate store` beside etcd (needs Go; compiles etcd once)
	CARGO="$(CARGO) $(PROFILED)" bench/store $(TARGET)/bench-store.md

bench-karmada: root build ## A hub beside Karmada on the same member clusters: SAMPLES=N, RATE=N, OBJECTS=N (needs Go)
	tests/peers/karmada/build
	peers=$$(tests/peers/build kubectl etcd kube-apiserver kube-controller-manager) && PATH="$$peers:$$PATH" \
	  unshare --net --pid --fork --mount-proc --kill-child python3 -B tests/federation/bench/karmada.py $(BUILT)/quorate

bench-federation: root dns-tools build bench-karmada ## That, and the figures of federation: placement, 1,000 simulated clusters, services, at-most-one; FILTER='A B' picks some (needs unbound and dig)
	$(TEST_OPTIMISED) --test federation -- --include-ignored --bench $(FILTER)

ALL_ROUND_TRIPS := 0,2,20,40,80
failover: root build ## Write outage after losing the leader, beside etcd: TIMES=N of each fault, KILLS=N, ETCD_EVERY=N, ROUND_TRIPS=MS,MS (needs Go)
	$(BUILT)/quorate-chaos failover --etcd --round-trips $(or $(ROUND_TRIPS),$(ALL_ROUND_TRIPS)) --times $(or $(TIMES),20) $(if $(KILLS),--kills $(KILLS)) $(if $(ETCD_EVERY),--etcd-every $(ETCD_EVERY))
	python3 -B tests/network/virtual_ip.py $(BUILT)/quorate $(IMAGES) --figures

calm: root build ## Needless elections in MINUTES=N under twofold CPU overload, beside etcd
	$(BUILT)/quorate-chaos calm --etcd --minutes $(or $(MINUTES),1)
