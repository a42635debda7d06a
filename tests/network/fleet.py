"""Routes services between two kubeadm clusters and one of ours: fleet.py QUORATE IMAGES PROGRAMS COREDNS IMAGE (as root)

PROGRAMS is the folder that tests/peers/kubeadm/build prints, COREDNS the program of tests/peers/upstream-node/build,
and IMAGE the archive of packaging/image.
Each upstream cluster has two kubelets, kube-proxy, the bridge plugin and CoreDNS, and is prepared as
docs/federation/services.md says.
"""

import contextlib
import http.client
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import commands
from harness.namespaces import in_network
from kubeadm_clients import Client, exchange
from kubeadm_cluster import ROOT, Server, init, install_network, join
from lan import API, Host, Machine, condition, eventually, kubectl, lan, run

MANIFESTS = ROOT / "docs/manifests"
FIREWALL = MANIFESTS / "federation-firewall.yaml"
DNS = "v1.14.0"
#: kubeadm's, without the plugins that this build lacks.
COREFILE = ".:53 {\nerrors\nhealth\nready\nkubernetes cluster.local in-addr.arpa ip6.arpa {\npods insecure\n}\n}\n"
NAME = "web.shop.svc.clusterset.local"
#: Seconds after which a request has failed. It bounds how late a recovery is seen.
TIMEOUT = 0.5
#: Successes in a row that show a client to be served.
STREAK = 20
#: It ends later than the other clusters learn that it is ending, as any server behind a Service must.
WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 8
      containers:
      - name: web
        image: quorate/probe:1
        args: [serve, "80", $(CLUSTER)]
        lifecycle: {preStop: {sleep: {seconds: 5}}}
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1, timeoutSeconds: 10}
"""


@contextlib.contextmanager
def on(cluster: str) -> Iterator[None]:
    """Points kubectl and quorate at another cluster than the hub."""
    hub, os.environ["KUBECONFIG"] = os.environ["KUBECONFIG"], str(Path(f"{cluster}.kc").resolve())
    try:
        yield
    finally:
        os.environ["KUBECONFIG"] = hub


def build_upstream(name: str, first: Server, worker: Server, pods: str) -> None:
    with on(name):
        init(first, first.address, pods, DNS)
        kubectl("-n", "kube-system", "patch", "configmap/coredns", "-p", json.dumps({"data": {"Corefile": COREFILE}}))
        join(worker, first, first.address)
        install_network([first, worker], masquerades=True)
        eventually(f"{name} has DNS", lambda: kubectl("-n", "kube-system", "rollout", "status", "deployment/coredns", "--timeout=20s"))


def build(quorate: str, programs: Path, coredns: Path, image: Path) -> dict[str, list[Server]]:
    """Starts the hub and the clusters `east`, `west` and `ours`, and returns the machines of the first two."""
    Path("coredns").mkdir()
    shutil.copy(coredns, "coredns")
    run(sys.executable, ROOT / "images/oci.py", "coredns.tar", "coredns", '{"Entrypoint":["/coredns"]}', f"upstream.test/coredns:{DNS}")
    images = Path(os.environ["LAN_IMAGES"])
    archives = [images / "pause.tar", images / "probe.tar", programs / "kube-proxy.tar", Path("coredns.tar").resolve(), image]

    def load_images(machine: Server) -> None:
        for archive in archives + [programs / "control-plane.tar"] * machine.is_control_plane:
            machine.sh(f"ctr -n k8s.io images import {archive}")

    machines = [Server(number, None, number % 2 == 0, quorate, programs) for number in (2, 3, 4, 5)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(load_images, machines))
    upstream = {"east": machines[:2], "west": machines[2:]}
    for number, (name, (first, worker)) in enumerate(upstream.items(), start=1):
        build_upstream(name, first, worker, f"10.{number}.0.0/16")

    with on("ours"):
        Machine(1, quorate).up(f"--listen={API}", "--image-archives", str(images / "probe.tar"))
    commands.spawn("hub.log", quorate, "up", "--hub", "--data-dir", "hub", "--kubeconfig", os.environ["KUBECONFIG"])
    eventually("the hub serves", lambda: kubectl("get", "clusters", "-o", "json"))
    for name in (*upstream, "ours"):
        run(quorate, "federation", "join", name, "--member-kubeconfig", f"{name}.kc")
    return upstream


def await_reason(what: str, name: str, kind: str, reason: str) -> None:
    eventually(f"{what}: {reason}", lambda: condition(name, kind).get("reason") == reason)


def prepare_exports(cluster: str, machines: list[Server], outside: Host) -> None:
    def is_served(host: Host, machine: Server) -> bool:
        with in_network(host.namespace), contextlib.suppress(OSError):
            return bool(exchange(http.client.HTTPConnection(machine.address, int(port), timeout=2), "GET", "/"))
        return False

    def node_port() -> str:
        return kubectl("get", "services", "-l", "federation.quorate.io/service=web", "-o", "jsonpath={..nodePort}")

    def await_fleet_only() -> None:
        eventually(f"the node ports of {cluster} admit the fleet", lambda: all(is_served(ours, machine) for machine in machines))
        assert not any(is_served(outside, machine) for machine in machines)

    ours = Host("n1", "/run/netns/n1", [])
    with on(cluster):
        kubectl("config", "set-context", "--current", "--namespace", "shop")
        await_reason(f"the export in {cluster}", "serviceexport/web", "Ready", "NoFirewall")
        assert not node_port()

        kubectl("--namespace=", "apply", "-f", FIREWALL)
        await_reason(f"the export in {cluster}", "serviceexport/web", "Ready", "Exported")
        port = node_port()
        await_fleet_only()

        # As on a new or rebooted node, kube-proxy runs and the firewall has written nothing.
        kubectl("--namespace=", "delete", "-f", FIREWALL, "--cascade=foreground")
        for machine in machines:
            machine.run("nft delete table ip quorate_firewall; nft delete table ip quorate_firewall_sources")
        assert not any(is_served(host, machine) for host in (outside, ours) for machine in machines)
        await_reason(f"the export in {cluster}", "serviceexport/web", "Ready", "NoFirewall")

        kubectl("--namespace=", "apply", "-f", FIREWALL)
        await_fleet_only()


def prepare_imports(cluster: str) -> None:
    manual = (ROOT / "docs/federation/services.md").read_text()
    zone = manual[manual.index("kubernetes cluster.local clusterset.local") :].split("```")[0]
    agent = (MANIFESTS / "federation-agent.yaml").read_text().replace("[federation, agent]", "[federation, agent, --controllers-only]")

    await_reason(cluster, f"cluster/{cluster}", "Imports", "NoAgent")
    with on(cluster):
        kubectl("--namespace=", "apply", "-f", "-", stdin=agent)

    await_reason(cluster, f"cluster/{cluster}", "Imports", "NoZone")
    with on(cluster):
        corefile = kubectl("-n", "kube-system", "get", "configmap/coredns", "-o", "jsonpath={.data.Corefile}")
        corefile = re.sub(r"kubernetes cluster.local .*?}\n", zone, corefile, count=1, flags=re.DOTALL)
        kubectl("-n", "kube-system", "patch", "configmap/coredns", "-p", json.dumps({"data": {"Corefile": corefile}}))

    await_reason(cluster, f"cluster/{cluster}", "Imports", "DnsForbidden")
    with on(cluster):
        for command in re.findall(r"^kubectl (create clusterrole.*)$", manual, flags=re.MULTILINE):
            kubectl(*command.split())
        kubectl("-n", "kube-system", "delete", "pods", "-l", "k8s-app=kube-dns", "--wait=false")
    await_reason(cluster, f"cluster/{cluster}", "Imports", "Importing")


class Caller:
    """A pod in one cluster that calls the service."""

    def __init__(self, cluster: str) -> None:
        self.cluster = cluster
        with on(cluster):
            kubectl("-n", "shop", "run", "client", "--image=quorate/probe:1", "--", "serve", "80", f"client-{cluster}")
            self.address = eventually(f"{cluster} resolves {NAME}", lambda: kubectl("-n", "shop", "exec", "client", "--", "probe", "resolve", NAME).strip())
        self.namespace = f"/proc/{run('pgrep', '-of', f'serve 80 client-{cluster}').strip()}/ns/net"

        self.answers: dict[int, str] = {}
        self.client = Client(self.send)

    def send(self, number: int) -> None:
        with in_network(self.namespace):
            self.answers[number] = exchange(http.client.HTTPConnection(self.address, 80, timeout=TIMEOUT), "GET", "/").split()[-1].decode()

    def await_served_by(self, cluster: str) -> None:
        since = time.monotonic()

        def is_served() -> bool:
            last = self.client.requests[-STREAK:]
            return self.client.has_succeeded(STREAK, since) and all(self.answers.get(it.number) == cluster for it in last)

        eventually(f"{self.cluster} is served by {cluster}", is_served)

    def failures_since(self, since: float) -> list[float]:
        """When each failed request was sent."""
        return [it.start for it in self.client.failures() if it.start > since]


def steer(quorate: str, callers: list[Caller], cluster: str) -> None:
    weights = ",".join(f"{it.cluster}={int(it.cluster == cluster)}" for it in callers)
    run(quorate, "federation", "export", "shop/web", "--weights", weights)
    for caller in callers:
        caller.await_served_by(cluster)


def move(quorate: str, callers: list[Caller], cluster: str) -> None:
    run(quorate, "federation", "place", "shop", "--clusters", cluster)
    for other in (it.cluster for it in callers if it.cluster != cluster):
        with on(other):
            eventually(f"{other} has no pod of the service", lambda: not kubectl("-n", "shop", "get", "pods", "-l", "app=web", "-o", "name"))
    for caller in callers:
        caller.await_served_by(cluster)


def move_and_return(quorate: str, callers: list[Caller]) -> None:
    move(quorate, callers, "east")
    since = time.monotonic()
    move(quorate, callers, "ours")
    move(quorate, callers, "east")

    sent = sum(it.start > since for caller in callers for it in caller.client.requests)
    failed = [(caller.cluster, it.error) for caller in callers for it in caller.client.failures() if it.start > since]
    print(f"moved from east to ours and back: {len(failed)} of {sent} requests failed", flush=True)
    assert not failed, failed


def fail_over(caller: Caller, machines: list[Server], fault: str, rule: str) -> None:
    """The machines answer as `rule` says, and traffic goes from `west` to `ours`."""
    caller.await_served_by("west")
    table = f"table inet fault {{ chain in {{ type filter hook prerouting priority -400; iifname eth0 {rule}; }}; }}"
    since = time.monotonic()
    for machine in machines:
        machine.run("nft -f -", stdin=table)
    caller.await_served_by("ours")

    failures = caller.failures_since(since - TIMEOUT)
    assert failures, "the fault had no effect"
    print(f"{fault}: the last request that failed in {caller.cluster} was sent after {failures[-1] - since:.2f} s", flush=True)
    for machine in machines:
        machine.run("nft delete table inet fault")


def main(quorate: str, programs: Path, coredns: Path, image: Path, outside: Host) -> None:
    os.environ["PATH"] = f"{programs}/env/bin:{os.environ['PATH']}"
    upstream = build(quorate, programs, coredns, image)

    # The clients' namespace stays in every cluster while the application moves.
    for cluster in (*upstream, "ours"):
        with on(cluster):
            kubectl("create", "namespace", "shop")
    kubectl("create", "namespace", "shop")
    kubectl("config", "set-context", "--current", "--namespace", "shop")
    run(quorate, "federation", "place", "shop")
    overrides = [{"target": {"kind": "Deployment"}, "env": {"CLUSTER": "$(cluster.name)"}}]
    kubectl("create", "-f", "-", stdin=WEB)
    kubectl("patch", "placement/shop", "--type=merge", "-p", json.dumps({"spec": {"overrides": overrides}}))
    kubectl("expose", "deployment/web", "--port=80")
    run(quorate, "federation", "export", "shop/web")
    eventually("the application is ready", lambda: condition("placement/shop", "Ready")["status"] == "True")

    for cluster, machines in upstream.items():
        prepare_exports(cluster, machines, outside)
        prepare_imports(cluster)

    east, *_ = callers = [Caller(cluster) for cluster in (*upstream, "ours")]
    for caller in callers:
        caller.await_served_by(caller.cluster)

    # Before the faults: kube-proxy keeps their unanswered flows for two minutes, and a client that reuses such a port follows one.
    move_and_return(quorate, callers)
    run(quorate, "federation", "place", "shop", "--clusters", ",".join(it.cluster for it in callers))
    for caller in callers:
        caller.await_served_by(caller.cluster)

    for caller in callers:
        steer(quorate, callers, caller.cluster)

    run(quorate, "federation", "export", "shop/web", "--weights", "west=9,ours=1")
    with on("east"):
        await_reason("the import in east", "serviceimport/web", "Weighted", "ProxyWithoutWeights")

    run(quorate, "federation", "export", "shop/web", "--weights", "east=0,west=1")
    fail_over(east, upstream["west"], "killed", "meta l4proto tcp reject with tcp reset")
    fail_over(east, upstream["west"], "blackholed", "drop")


if __name__ == "__main__":
    with lan() as (router, paths):
        main(paths[0], Path(paths[1]), Path(paths[2]), Path(paths[3]), router)
