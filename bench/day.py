"""An ordinary day: kubectl installs, updates, reads, drains and deletes many small applications on simulated nodes.

It prints the control plane's CPU in each phase, and the requests that replace one pod. See --help.
"""

import argparse
import json
import os
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import day_objects
from day_objects import APPLICATIONS, REPLICAS, Object
from harness import commands
from harness.waiting import Waiter

ROOT = Path(__file__).resolve().parent.parent
CIDR = "--cluster-cidr=10.128.0.0/9"
UNTHROTTLED = "--kube-api-qps=100000 --kube-api-burst=100000"
IDLE_SECONDS = 20
#: A phase has ended when the API has had no request of it for this long.
QUIET_SECONDS = 1.5

until = Waiter(1200, pause=0.05)
until_started = Waiter(180, pause=0.3, tolerate=(OSError, AssertionError))


@dataclass
class Result:
    #: Seconds, by phase.
    cpu: dict[str, float] = field(default_factory=dict)
    wall: dict[str, float] = field(default_factory=dict)
    #: For each replaced pod, by verb and resource.
    requests: dict[str, float] = field(default_factory=dict)


@contextmanager
def process(log: Path, *words: object, variables: dict[str, str] | None = None) -> Iterator[int]:
    with commands.spawn(log, *words, env=os.environ | (variables or {})) as started:
        try:
            yield started.pid
        finally:
            started.terminate()


def start_ours(stack: ExitStack, home: Path, quorate: Path) -> list[int]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    flags = [f"--listen=127.0.0.1:{port}", f"--data-dir={home / 'data'}", f"--kubeconfig={home / 'kubeconfig'}", CIDR]
    return [stack.enter_context(process(home / "server.log", quorate, "up", "--runtime=none", "--log-level=warn", *flags))]


def start_upstream(stack: ExitStack, home: Path, peers: Path) -> list[int]:
    variables = {"PEERS_BIN": str(peers), "SCHEDULER_FLAGS": UNTHROTTLED, "CONTROLLER_FLAGS": f"{UNTHROTTLED} --allocate-node-cidrs {CIDR}"}
    stack.enter_context(process(home / "server.log", ROOT / "tests/peers/serve", home, variables=variables))
    return [int(pid) for pid in until_started("upstream's processes", (home / "pids").read_text).split()]


class Day:
    def __init__(self, stack: ExitStack, home: Path, pids: list[int], options: argparse.Namespace) -> None:
        self.stack = stack
        self.pids = pids
        self.namespaces = [f"team-{number}" for number in range(options.namespaces)]
        self.client = [commands.run(ROOT / "tests/tool", "kubectl").strip(), f"--kubeconfig={home / 'kubeconfig'}", f"--cache-dir={home / 'cache'}"]
        self.result = Result()

        until_started("the API", lambda: self.kubectl("get", "serviceaccount/default"))
        flags = [f"--simulated-nodes={options.nodes}", "--name=sim", "--zone=a,b,c", f"--kubeconfig={home / 'kubeconfig'}"]
        stack.enter_context(process(home / "nodes.log", options.quorate, "node", "--log-level=error", *flags))
        until_started("the nodes", lambda: self.kubectl("get", "nodes", "--no-headers").count(" Ready ") == options.nodes)

        counts = ["observedGeneration", "updatedReplicas", "availableReplicas", "replicas", "terminatingReplicas"]
        self.deployments = self.watch("deployments", " ".join(f"{{.status.{count}}}" for count in counts))
        self.sets = self.watch("statefulsets", "{.status.availableReplicas}")
        self.jobs = self.watch("jobs", "{.status.succeeded}")
        self.phases = self.watch("namespaces", "{.status.phase}")

    def kubectl(self, *words: str, stdin: str | None = None) -> str:
        return commands.run(*self.client, *words, stdin=stdin)

    def watch(self, resource: str, fields: str) -> dict[str, str]:
        """The fields of each object, kept current. Polling would add to the server's CPU."""
        states: dict[str, str] = {}
        template = "{.type} {.object.metadata.namespace}/{.object.metadata.name} " + fields.replace("{.", "{.object.") + '{"\\n"}'
        words = ["get", resource, "-A", "-l=bench=day", "--watch", "--output-watch-events", f"-o=jsonpath={template}"]
        watcher = self.stack.enter_context(subprocess.Popen([*self.client, *words], stdout=subprocess.PIPE, text=True))
        self.stack.callback(watcher.terminate)

        def follow() -> None:
            for line in watcher.stdout or []:
                change, name, state = line.rstrip("\n").split(" ", 2)
                states[name] = "deleted" if change == "DELETED" else state

        threading.Thread(target=follow, daemon=True).start()
        return states

    def expect(self, states: dict[str, str], state: str, in_each_namespace: int = 1) -> None:
        until(f"the state {state!r}", lambda: list(states.values()).count(state) == in_each_namespace * len(self.namespaces))

    def expect_release(self, release: int) -> None:
        self.expect(self.deployments, f"{release} {REPLICAS} {REPLICAS} {REPLICAS} 0", len(APPLICATIONS))

    def apply(self, objects: Iterable[Object]) -> None:
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": list(objects)}))

    def apply_everywhere(self, objects: list[Object]) -> None:
        self.apply(own | {"metadata": own["metadata"] | {"namespace": name}} for name in self.namespaces for own in objects)

    def cpu_seconds(self) -> float:
        stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids)
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def requests(self) -> Counter[str]:
        """Those for resources so far. Watches and heartbeats are left out: time causes them, not work."""
        counts: Counter[str] = Counter()
        for labels, count in re.findall(r"^apiserver_request_total\{(.*)\} (\S+)$", self.kubectl("get", "--raw=/metrics"), re.MULTILINE):
            label = dict(re.findall(r'(\w+)="([^"]*)"', labels))
            if label["verb"] != "WATCH" and label["resource"] not in ("", "leases"):
                counts[f"{label['verb']} {label['resource']}/{label['subresource']}".rstrip("/")] += int(float(count))
        return counts

    def settled_requests(self) -> Counter[str]:
        seen = [self.requests()]

        def is_quiet() -> bool:
            time.sleep(QUIET_SECONDS)
            seen.append(self.requests())
            return seen[-1] == seen[-2]

        until("the end of the requests", is_quiet)
        return seen[-1]

    def measure(self, name: str, phase: Callable[[], None]) -> Counter[str]:
        """Returns the requests of the phase. These and its CPU include what follows after the user has seen its end."""
        before = self.settled_requests()
        cpu = self.cpu_seconds()
        began = time.monotonic()
        phase()
        self.result.wall[name] = time.monotonic() - began

        # Each reading of the metrics costs CPU.
        time.sleep(QUIET_SECONDS)
        self.result.cpu[name] = self.cpu_seconds() - cpu
        return self.settled_requests() - before

    def install(self) -> None:
        self.apply(day_objects.new("v1", "Namespace", name) for name in self.namespaces)
        self.apply_everywhere(day_objects.surroundings())
        self.apply_everywhere(day_objects.workloads())
        self.expect_release(1)
        self.expect(self.sets, "2")
        self.expect(self.jobs, "1")

    def update(self) -> None:
        self.apply_everywhere(day_objects.deployments(2))
        self.expect_release(2)

    def add_custom_resources(self) -> None:
        self.apply([day_objects.definition()])
        until_started("the new kind", lambda: "ranges" in self.kubectl("api-resources", "--api-group=example.com"))
        self.apply_everywhere(day_objects.custom_resources())

    def read(self) -> None:
        self.kubectl("get", "all", "-A", "-o=wide")
        self.kubectl("get", "events,ranges", "-A")
        for name in self.namespaces[:10]:
            self.kubectl("describe", "deployments,services,pods", "-n", name)

    def drain(self) -> None:
        for number in range(4):
            self.kubectl("drain", f"sim-{number}", "--ignore-daemonsets")
        self.expect_release(2)
        self.expect(self.sets, "2")

    def delete(self) -> None:
        self.kubectl("delete", "namespaces", "-l=bench=day", "--wait=false")
        self.expect(self.phases, "deleted")

    def run(self, is_whole: bool) -> Result:
        self.measure("install", self.install)
        requests = self.measure("a rolling update of the Deployments", self.update)
        replaced = len(self.namespaces) * len(APPLICATIONS) * REPLICAS
        self.result.requests = {name: count / replaced for name, count in requests.items()}

        if is_whole:
            self.measure("custom resources with a CEL rule", self.add_custom_resources)
            self.measure("get and describe", self.read)
            self.measure("drain four nodes", self.drain)
            self.measure(f"{IDLE_SECONDS} s idle", lambda: time.sleep(IDLE_SECONDS))
            self.measure("delete the namespaces", self.delete)
        return self.result


def run(options: argparse.Namespace, is_upstream: bool) -> Result:
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-day-")))
        pids = start_upstream(stack, home, options.peers) if is_upstream else start_ours(stack, home, options.quorate)
        return Day(stack, home, pids, options).run(is_whole=options.budget is None)


def medians(runs: list[dict[str, float]]) -> dict[str, float]:
    names = dict.fromkeys(name for one in runs for name in one)
    totals = {"all": statistics.median(sum(one.values()) for one in runs)}
    return {name: statistics.median(one.get(name, 0) for one in runs) for name in names} | totals


def print_table(title: str, ours: list[dict[str, float]], upstream: list[dict[str, float]]) -> None:
    columns = {side: medians(runs) for side, runs in [("Quorate", ours), ("upstream", upstream)] if runs}
    headings = [*columns, "better by"] if upstream else [*columns]
    print(f"\n| {title} | {' | '.join(headings)} |\n|---|{'--:|' * len(headings)}")

    names = dict.fromkeys(name for column in columns.values() for name in column)
    for name in sorted(names, key=lambda name: name == "all"):
        values = [column.get(name, 0) for column in columns.values()]
        cells = [f"{value:.2f}" for value in values]
        if upstream:
            cells.append(f"{values[1] / values[0]:.1f} ×" if all(values) else "")
        print(f"| {name} | {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--peers", type=Path, help="also run upstream's control plane, from this folder of tests/peers/build")
    parser.add_argument("--namespaces", type=int, default=150)
    parser.add_argument("--nodes", type=int, default=60)
    parser.add_argument("--rounds", type=int, default=1, help="the sides take turns, and the tables show medians")
    parser.add_argument("--budget", type=float, help="stop after the update, and fail if a pod took more requests than this")
    options = parser.parse_args()

    ours: list[Result] = []
    upstream: list[Result] = []
    for _ in range(options.rounds):
        ours.append(run(options, is_upstream=False))
        if options.peers:
            upstream.append(run(options, is_upstream=True))

    print_table("seconds of the control plane's CPU", [it.cpu for it in ours], [it.cpu for it in upstream])
    print_table("seconds until the user sees the end", [it.wall for it in ours], [it.wall for it in upstream])
    print_table("requests for each replaced pod", [it.requests for it in ours], [it.requests for it in upstream])

    requests = medians([it.requests for it in ours])["all"]
    if options.budget is not None and not 0 < requests <= options.budget:
        sys.exit(f"replacing a pod took {requests:.1f} requests; the budget is {options.budget:g}")


if __name__ == "__main__":
    main()
