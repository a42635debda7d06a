# Quorate: `make demo` shows the main job, `make test` proves it. Everything is built in one profile (release).
SHELL := /bin/bash
CARGO ?= cargo
# Programs are started from here: `cargo run` selects one package, and would build the dependencies again.
TARGET = $(or $(CARGO_TARGET_DIR),target)
BUILT = $(TARGET)/release
# Tests are compiled without optimisation, in a fifth of the time, on the same dependencies. Their clusters are of the programs in BUILT.
TEST = CARGO_BUILD_BUILD_DIR=$(TARGET) $(CARGO) test --release --workspace --no-fail-fast --config .cargo/quick.toml --target-dir $(TARGET)/quick

.PHONY: help root build setup demo test format lint unit cluster-tests simulation seeded-bugs chaos-short chaos failover calm test-peers peer-servers peer-clients diff-api conformance bench bench-api bench-store fuzz deny clean

help: ## What can be made
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 16

setup: ## Install the Debian packages that building, demo and tests need (as root)
	@tests/setup

# Always the whole workspace: another selection would unify features differently and build the dependencies again.
build: setup ## Build the programs
	$(CARGO) build --release --workspace --bins --examples

demo: build ## Bring up a cluster, run the main job end to end, clean up
	$(BUILT)/quorate-demo

test: root build lint unit cluster-tests simulation chaos-short seeded-bugs ## All tests of the first tier

root:
	@[ "$$(id -u)" = 0 ] || { echo 'make test: needs root, for containers and network namespaces; make lint does not' >&2; exit 1; }

format: setup ## Whether the code is formatted
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path fuzz/Cargo.toml --check

lint: format ## Clippy, over everything
	$(CARGO) clippy --release --workspace --all-targets --quiet -- -D warnings

unit: build ## Unit, property, contract and architecture tests
	$(TEST) --lib --bins --test it --test simulated --test containerd --test architecture

cluster-tests: build ## Scenarios on real clusters with unmodified clients
	$(TEST) --test demo --test clients --test api_clients --test cluster

simulation: build ## Three simulated members under the faults of 500 seeds
	$(BUILT)/quorate-chaos simulate --seeds 500

# The bugs are a feature of the store, so this compiles it once more, but none of what it stands on.
seeded-bugs: build ## Bugs on purpose, which the checks of the simulation must find
	$(CARGO) test --release --workspace --features quorate-chaos/seeded-bugs --test seeded_bugs

chaos-short: root build ## Three real members of the store, each fault once under load
	$(BUILT)/quorate-chaos run --minutes 0.75

chaos: root seeded-bugs ## The same for MINUTES=N or HOURS=N, drawn from SEED=N; ends with `violations: N`
	$(BUILT)/quorate-chaos run \
	  --minutes $(if $(HOURS),$$(( $(HOURS) * 60 )),$(or $(MINUTES),10)) --seed $(or $(SEED),$$RANDOM)

failover: root build ## How long nobody can write without the leader, TIMES=N of each kind, KILLS=N; etcd beside it, by one of ETCD_EVERY=N (needs Go)
	$(BUILT)/quorate-chaos failover --etcd --times $(or $(TIMES),20) $(if $(KILLS),--kills $(KILLS)) $(if $(ETCD_EVERY),--etcd-every $(ETCD_EVERY))

calm: root build ## Elections that nobody needs in MINUTES=N at twice the load that the processors can bear; etcd beside it
	$(BUILT)/quorate-chaos calm --etcd --minutes $(or $(MINUTES),1)

test-peers: peer-servers peer-clients ## Upstream's own programs against and beside ours (needs Go; compiles them once)

peer-clients: root build ## Of these: kubectl, client-go, kube-controller-manager and kube-scheduler on our API
	$(TEST) --test api_clients -- --peers

peer-servers: build ## Of these: kube-apiserver and etcdctl on our store, etcd beside it; encodings, discovery and OpenAPI
	tests/peers/build
	$(TEST) --test peers --test wire
	tests/peers/admission $(BUILT)/quorate
	python3 -B tests/identity/play.py | diff tests/identity/transcript.txt -

diff-api: build ## The same generated requests to kube-apiserver and to ours; writes docs/compatibility.md (needs Go)
	$(BUILT)/quorate-diff --fresh --document docs/compatibility.md

conformance: export PATTERN = $(value FOCUS)
conformance: root build ## Upstream's conformance tests, or those of FOCUS='PATTERN'; writes docs/conformance.md (needs Go; compiles them once)
	GOTOOLCHAIN=local CGO_ENABLED=0 go test -C tests/conformance -trimpath -vet=off .
	tests/conformance/run -built $(BUILT) -document docs/conformance.md -focus "$$PATTERN" $(FLAGS)

bench: root build ## The figures of docs/benchmarks.md; PEER=1 puts kube-apiserver and etcd beside them
	bench/run $(if $(PEER),--peer)

bench-api: root build ## The API server beside kube-apiserver and etcd, as docs/benchmarks-api.md has it (needs Go; compiles them once)
	bench/api docs/benchmarks-api.md

bench-store: root build ## `quorate store` beside etcd, as docs/benchmarks-store.md has it (needs Go; compiles etcd once)
	bench/store docs/benchmarks-store.md

fuzz: setup ## Every fuzz target, or TARGETS="A B", for SECONDS_EACH=N (compiles cargo-fuzz once)
	fuzz/run $(or $(SECONDS_EACH),60) $(TARGETS)

deny: ## Bans, licences and sources of the dependencies (compiles cargo-deny once)
	@command -v cargo-deny >/dev/null || $(CARGO) install --locked cargo-deny
	$(CARGO) deny check bans licenses sources

clean: ## Remove what was built
	$(CARGO) clean
