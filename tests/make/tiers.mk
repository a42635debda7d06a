# The recipes of the tiers. tiers.toml lists them, with what each shows and the variables that it takes.

TEST_OPTIMISED = $(call tests_on,$(BUILT)) --workspace
IMAGES = "$${QUORATE_CACHE:-$${XDG_CACHE_HOME:-$$HOME/.cache}/quorate}/images"
# For the tiers that need a build of their own.
PROFILE_FLAG = $(if $(UNOPTIMISED),,--release)

tools: setup
	$(call cargo,build) --release --workspace --bins --examples

# Long tests

# Unless FIRST repeats a run, its seeds are new. Make prints the command, and so the number.
FIRST_SEED := $(or $(FIRST),$(shell shuf -i 100000-999999999 -n 1))

cluster-tests-long: root programs
	$(TEST) --test cluster
	$(TEST) --test cluster --test api_clients -- --include-ignored --long
	$(ZONE_LOSS) --long

simulation-long: rigs
	$(BUILT)/quorate-rigs simulate --first $(FIRST_SEED) --seeds $(or $(SEEDS),2000)

simulation-control-plane-long: rigs
	$(BUILT)/quorate-rigs control-plane simulate --first $(FIRST_SEED) --seeds $(or $(SEEDS),2000)

# The bugs are a cargo feature, so this compiles our crates once more, but none of their dependencies.
seeded-bugs: setup
	$(call cargo,test) $(PROFILE_FLAG) $(FEATURES) -p quorate-rigs --features quorate-rigs/seeded-bugs --test seeded_bugs

store-faults-long: root build rigs
	$(BUILT)/quorate-rigs run --minutes $(if $(HOURS),$$(( $(HOURS) * 60 )),$(or $(MINUTES),60)) --seed $(or $(SEED),$$RANDOM)

ROBUSTNESS = $(QUICK)/quorate-rigs robustness --seed $(or $(SEED),$$RANDOM) --jobs $(or $(JOBS),1)
# Members with the seeded bug $(1) must fail the check $(2).
rejects = QUORATE_BIN=$(abspath $(TARGET))/debug/examples/seeded_member QUORATE_SEEDED_BUG=$(1) $(ROBUSTNESS) --faults Isolate,Delay --expect-failure $(2)
robustness: root programs
	peers=$$(tests/peers/build etcd) && $(ROBUSTNESS) --runs 3 --etcd "$$peers/etcd"
	$(call cargo,build) $(FEATURES) -p quorate-raft-store-server --features quorate-raft-store/seeded-bugs --example seeded_member
	$(call rejects,StaleRead,linearization)
	$(call rejects,DroppedEvent,watch)
	$(ROBUSTNESS) --runs $(or $(RUNS),50)

scenarios-examples: root build
	images/build $(IMAGES) pause probe busybox nginx redis
	mkdir -p $(TARGET)/scenarios
	for name in leader-loss half-broken-leader split-brain node-loss zone-loss cluster-loss redis outside-database power-cut; do \
	  $(BUILT)/quorate-chaos scenario examples/chaos/$$name.yaml --report $(TARGET)/scenarios/$$name.html || exit; \
	done
	$(BUILT)/quorate-chaos scenario examples/chaos/rolling-upgrade.yaml --report $(TARGET)/scenarios/rolling-upgrade.html \
	  --binary $(or $(UPGRADE_FROM),$(BUILT)/quorate) --upgrade-to $(BUILT)/quorate

zone-survival: root build
	images/build $(IMAGES) patroni traefik
	mkdir -p $(TARGET)/scenarios
	$(BUILT)/quorate-chaos scenario examples/chaos/$@.yaml --report $(TARGET)/scenarios/$@.html

power-cuts: root programs
	python3 -B tests/chaos/power.py $(QUICK)

scenarios-long: root programs
	python3 -B tests/chaos/long.py $(QUICK)
	python3 -B tests/chaos/holding.py $(QUICK)
	python3 -B tests/chaos/up.py $(QUICK)
	unshare --net python3 -B tests/chaos/rehearsal.py $(QUICK)
	$(QUICK)/quorate-cluster -- python3 -B tests/chaos/existing.py $(QUICK)

scenarios-operators: root build
	python3 -B tests/chaos/operators.py $(BUILT)

federation-long: root build
	$(TEST_OPTIMISED) --test federation -- --include-ignored --long $(FILTER)

ADMINISTRATOR = python3 -B tests/administrator/administrator.py
random-administrator-hub: root programs
	$(TEST) --test federation --no-run
	$(ADMINISTRATOR) hub $(TARGET)/administrator/hub env $(TEST) --test federation -- --include-ignored --alone

random-administrator-cluster: root programs
	images/build $(IMAGES) busybox
	weed=$$(tests/tool weed) && restic=$$(tests/tool restic) && kubectl=$$(tests/tool kubectl) && \
	  $(ADMINISTRATOR) cluster $(TARGET)/administrator/cluster env "PATH=$${restic%/*}:$${kubectl%/*}:$$PATH" \
	  python3 -B tests/administrator/cluster.py $(QUICK)/quorate $(IMAGES) "$$weed"

fuzz: setup
	tests/fuzz/run $(or $(SECONDS_EACH),60) $(TARGETS)

deny:
	deny=$$(tests/lint/tool cargo-deny) && "$$deny" check bans licenses sources
	tests/release/advisories

test-install: root dist
	packaging/check $(DIST)
	tests/install package $(DIST)
	tests/install tarball $(DIST)
	tests/install cargo $(INSTALL_FLAGS)

test-upgrade: root programs
	tests/upgrade/run $(QUICK)/quorate
	tests/node/paths $(QUICK)/quorate
	tests/upgrade/command $(QUICK)/quorate $(QUICK)/quorate-cluster

test-backup: root programs
	tests/backup/run $(QUICK)/quorate $(CASES)

test-machine: root dist
	tests/machine/run $(DIST) $(CASES)

test-arm64: root setup-dist
	packaging/cross $(call cargo,build) $(PROFILE_FLAG) $(SHIPPED)
	packaging/package $(TARGET)/aarch64-unknown-linux-gnu/$(if $(UNOPTIMISED),debug,release) $(TARGET)/arm64
	tests/arm64 $(TARGET)/arm64/quorate-$(VERSION)-linux-arm64.tar.gz

test-network: root programs
	images/build $(IMAGES)
	[ -x /usr/lib/cni/bridge ] || apt-get install -y --no-install-recommends containernetworking-plugins
	for name in cloud_subnet dual_stack add_ipv6 ipv6_only ipv6_export other_plugin virtual_ip witnesses dns outage nat reboot long_outage partial_faults firewall; do python3 -B tests/network/$$name.py $(QUICK)/quorate $(IMAGES) || exit; done

test-deleted-nodes: root programs
	images/build $(IMAGES) busybox
	clients=$$(tests/clients/prepare) && ROUNDS=$(or $(ROUNDS),10) DRIVER_PYTHON="$$clients/python/bin/python" python3 -B tests/network/deleted_nodes.py $(QUICK)/quorate $(IMAGES)

test-tutorial: root programs
	images/build $(IMAGES) nginx
	python3 -B tests/tutorial.py $(QUICK)/quorate $(IMAGES)

test-browser: root programs
	tests/browser/run $(QUICK) $(CASES)
	$(if $(CASES),,python3 -B tests/chaos/browser.py $(QUICK))

# Beside upstream's programs

vet:
	tests/lint/vet --all

peer-servers: root build
	tests/peers/build
	$(TEST_OPTIMISED) --test peers --test wire -- --include-ignored
	clients=$$(tests/clients/prepare) && "$$clients/python/bin/python" -B tests/peers/admission $(BUILT)/quorate
	tests/peers/migration $(BUILT)/quorate
	tests/peers/snapshots $(BUILT)/quorate
	tests/recovery $(BUILT)/quorate "$$(tests/peers/build --held kubectl)/kubectl"
	python3 -B tests/peers/feasible.py $(BUILT)/quorate "$$(tests/peers/build kube-scheduler)/kube-scheduler"
	python3 -B tests/peers/allocatable.py $(BUILT)/quorate "$$(tests/peers/build allocator-oracle)/allocator-oracle"
	python3 -B tests/identity/play.py | diff tests/identity/transcript.txt -

peer-clients: root build
	$(TEST_OPTIMISED) --test api_clients -- --include-ignored --peers

peer-envtest: root build
	tests/peers/operators/stand-in/run $(BUILT)/quorate "$$(tests/peers/build kube-apiserver etcd)"

peer-explore: root build
	tests/peers/operators/explore/run $(BUILT)/quorate-chaos "$$(tests/peers/operators/build)" "$$(tests/peers/cert-manager/build)" $(TARGET)/explore

peer-node: root build
	tests/node/run settings $(BUILT)/quorate
	tests/node/run devices $(BUILT)/quorate
	tests/node/run outage $(BUILT)/quorate
	tests/node/run differential $(BUILT)/quorate
	tests/node/run differential_outage $(BUILT)/quorate
	tests/node/run migration $(BUILT)/quorate
	tests/node/run monitoring $(BUILT)/quorate
	tests/node/run meshes $(BUILT)/quorate
	programs=$$(tests/peers/networks/build) && python3 -B tests/network/flannel.py $(BUILT)/quorate $(IMAGES) "$$programs"

peer-metallb: root build
	images/build $(IMAGES)
	python3 -B tests/network/metallb.py $(BUILT)/quorate $(IMAGES) "$$(tests/peers/metallb/build)"

peer-cloud: root programs
	images/build $(IMAGES) busybox postgres
	built=$$(tests/peers/cloud/build) && ROUNDS=$(or $(ROUNDS),10) python3 -B tests/network/cloud.py $(QUICK)/quorate $(IMAGES) "$$built"
	built=$$(tests/peers/cloud/build) && python3 -B tests/network/cloud_database.py $(QUICK)/quorate $(IMAGES) "$$built"

peer-federation: root dns-tools build
	$(TEST_OPTIMISED) --test federation -- --include-ignored --peers
	images/build $(IMAGES) pause probe busybox
	packaging/image $(BUILT)/quorate $(TARGET)/fleet-image.tar
	built=$$(tests/peers/kubeadm/build) && dns=$$(tests/peers/upstream-node/build coredns) && \
	  python3 -B tests/network/fleet.py $(BUILT)/quorate $(IMAGES) "$$built" "$$dns/coredns" $(TARGET)/fleet-image.tar

peer-kubeadm: root programs
	images/build $(IMAGES) pause busybox postgres
	built=$$(tests/peers/kubeadm/build) && cloud=$$(tests/peers/cloud/build) && \
	  python3 -B tests/network/kubeadm.py $(QUICK)/quorate $(IMAGES) "$$built" "$$cloud"

diff-api: tools
	$(BUILT)/quorate-diff --fresh --document docs/compatibility.md

diff-controllers: root programs
	built=$$(tests/peers/build kube-controller-manager kube-scheduler) && \
	  python3 -B tests/controllers/differential.py $(QUICK)/quorate "$$built" $(ONLY)

conformance e2e: export PATTERN = $(value FOCUS)
conformance: root tools
	GOTOOLCHAIN=local CGO_ENABLED=0 go test -C tests/conformance -trimpath -vet=off .
	tests/conformance/run -built $(BUILT) -label 'of version $(VERSION)' -document docs/conformance.md -focus "$$PATTERN" $(if $(RESUME),-resume) $(FLAGS)

e2e: root tools
	GOTOOLCHAIN=local CGO_ENABLED=0 go test -C tests/conformance -trimpath -vet=off .
	tests/conformance/run -list e2e -limit 5m -built $(BUILT) -label 'of version $(VERSION)' -document docs/e2e.md -focus "$$PATTERN" $(if $(RESUME),-resume) $(FLAGS)

# Benchmarks

cost: setup-build
	@bench/cost/run $(COMMIT)

bench: root tools
	CARGO="$(CARGO)" bench/run $(if $(PEER),--peer)

bench-api: root tools
	bench/api $(TARGET)/bench-api.md

bench-schedule: root tools
	bench/schedule

bench-scale: root tools
	$(BUILT)/quorate-cluster --members 1 --nodes 1 -- bench/writes
	bench/scale

bench-scale-pods:
	$(MAKE) bench-scale ROWS=impersonated:20000:200000:60

bench-scale-reconnect:
	$(MAKE) bench-scale ROWS=connected:10000:0:60

bench-scale-idle:
	$(MAKE) bench-scale ROWS=impersonated:100000:0:300

bench-backup: root tools
	tests/backup/run $(BUILT)/quorate restore_figure undo_figure cost_figure undo:postgres_figure undo:large_namespace_figure
	MEGABYTES=900 tests/backup/run $(BUILT)/quorate volume_recover volume_disaster
	FILES=100000 tests/backup/run $(BUILT)/quorate volume_trial
	tests/backup/run $(BUILT)/quorate local_figure

bench-day: root build
	built=$$(tests/peers/build kube-apiserver etcd kube-controller-manager kube-scheduler client-go) && \
	  python3 -B bench/day.py $(BUILT)/quorate --peers "$$built" --namespaces $(or $(NAMESPACES),150) --rounds $(or $(ROUNDS),3)

bench-growth: root tools
	built=$$(tests/peers/build kube-apiserver etcd kube-controller-manager kube-scheduler client-go) && \
	  python3 -B bench/growth.py --peers "$$built" $(BUILT)/quorate $(ROWS)

bench-churn: root build
	python3 -B bench/day.py $(BUILT)/quorate --namespaces 20 --nodes 10 --churn $(or $(MINUTES),60)

bench-jobs: root tools
	bench/jobs

bench-flood: root tools
	bench/flood

bench-overload: root tools
	bench/overload

bench-autoscale: root tools
	$(BUILT)/quorate-cluster --members 1 --nodes 1 -- bench/autoscale

bench-policy: root tools
	$(BUILT)/quorate-cluster --members 1 --nodes 1 -- python3 -B bench/policy.py

bench-dns: root build
	images/build $(IMAGES)
	bench/dns $(BUILT)/quorate $(IMAGES)

bench-node: root build
	tests/node/run figures $(BUILT)/quorate

bench-store: root tools
	CARGO="$(CARGO)" bench/store $(TARGET)/bench-store.md

bench-karmada: root build
	tests/peers/karmada/build
	peers=$$(tests/peers/build kubectl etcd kube-apiserver kube-controller-manager) && PATH="$$peers:$$PATH" \
	  unshare --net --pid --fork --mount-proc --kill-child python3 -B tests/federation/bench/karmada.py $(BUILT)/quorate

bench-federation: root dns-tools build bench-karmada
	$(TEST_OPTIMISED) --test federation -- --include-ignored --bench $(FILTER)

ALL_ROUND_TRIPS := 0,2,20,40,80
failover: root build rigs
	$(BUILT)/quorate-rigs failover --etcd --round-trips $(or $(ROUND_TRIPS),$(ALL_ROUND_TRIPS)) --times $(or $(TIMES),20) $(if $(KILLS),--kills $(KILLS)) $(if $(ETCD_EVERY),--etcd-every $(ETCD_EVERY))
	python3 -B tests/network/virtual_ip.py $(BUILT)/quorate $(IMAGES) --figures

calm: root build rigs
	$(BUILT)/quorate-rigs calm --etcd --minutes $(or $(MINUTES),1)
