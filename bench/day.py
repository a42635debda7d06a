"""An ordinary day: kubectl, helm and client-go install, update, read, drain and delete many small applications on simulated nodes.

It prints the control plane's CPU in each phase, and the requests that replace one pod.
"""

import argparse
import itertools
import re
import signal
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import day_objects
from control_plane import ControlPlane, until, until_started
from day_objects import APPLICATIONS, REPLICAS, Object
from harness import commands

IDLE_SECONDS = 20
#: A phase has ended when the API has had no request of it for this long.
QUIET_SECONDS = 1.5
#: After churn. It is longer than the store keeps old revisions.
REST_MINUTES = 12


@dataclass
class Result:
    #: Seconds, by phase.
    cpu: dict[str, float] = field(default_factory=dict)
    wall: dict[str, float] = field(default_factory=dict)
    #: For each replaced pod, by verb and resource.
    requests: dict[str, float] = field(default_factory=dict)


class Day:
    """Its watches end with the stack."""

    def __init__(self, stack: ExitStack, plane: ControlPlane, prefix: str, namespaces: int) -> None:
        self.stack = stack
        self.plane = plane
        self.kubectl = plane.kubectl
        self.apply = plane.apply
        self.namespaces = [f"{prefix}-{number}" for number in range(namespaces)]
        self.result = Result()

        counts = ["observedGeneration", "updatedReplicas", "availableReplicas", "replicas", "terminatingReplicas"]
        self.deployments = self.watch("deployments", " ".join(f"{{.status.{count}}}" for count in counts))
        self.sets = self.watch("statefulsets", "{.status.availableReplicas}")
        self.jobs = self.watch("jobs", "{.status.succeeded}")
        self.phases = self.watch("namespaces", "{.status.phase}")

    def watch(self, resource: str, fields: str) -> dict[str, str]:
        return self.stack.enter_context(self.plane.watch(resource, fields, "-l=bench=day"))

    def expect(self, states: dict[str, str], state: str, in_each_namespace: int = 1) -> None:
        until(f"the state {state!r}", lambda: list(states.values()).count(state) == in_each_namespace * len(self.namespaces))

    def expect_release(self, release: int) -> None:
        self.expect(self.deployments, f"{release} {REPLICAS} {REPLICAS} {REPLICAS} 0", len(APPLICATIONS))

    def apply_everywhere(self, objects: list[Object]) -> None:
        self.apply(own | {"metadata": own["metadata"] | {"namespace": name}} for name in self.namespaces for own in objects)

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
        cpu = self.plane.cpu_seconds()
        began = time.monotonic()
        phase()
        self.result.wall[name] = time.monotonic() - began

        # Each reading of the metrics costs CPU.
        time.sleep(QUIET_SECONDS)
        self.result.cpu[name] = self.plane.cpu_seconds() - cpu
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

    def release_charts(self) -> None:
        chart = self.plane.chart(day_objects.chart())
        for release, name in itertools.product([1, 2], self.namespaces[::10]):
            self.plane.helm("upgrade", "--install", "shop", chart, f"--namespace={name}", f"--set=release={release}", "--wait")

    def start_informers(self) -> None:
        self.plane.client_go("informers")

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
            self.measure("helm installs and upgrades a chart in each tenth namespace", self.release_charts)
            self.measure("get and describe", self.read)
            self.measure("client-go fills informers of every kind", self.start_informers)
            self.measure("drain four nodes", self.drain)
            self.measure(f"{IDLE_SECONDS} s idle", lambda: time.sleep(IDLE_SECONDS))
            self.measure("delete the namespaces", self.delete)
        return self.result


def start(stack: ExitStack, options: argparse.Namespace, peers: Path | None) -> ControlPlane:
    plane = ControlPlane(stack, options.quorate, peers)
    plane.add_nodes(options.nodes)
    return plane


def run(options: argparse.Namespace, peers: Path | None) -> Result:
    with ExitStack() as stack:
        day = Day(stack, start(stack, options, peers), "team", options.namespaces)
        result = day.run(is_whole=options.budget is None)

    print(f"{'upstream' if peers else 'Quorate'}: {sum(result.cpu.values()):.1f} s of CPU", file=sys.stderr, flush=True)
    return result


def churn(plane: ControlPlane, namespaces: int, minutes: float) -> None:
    """Namespaces of ever new names come, are updated and go, at most once a minute. Prints whether the member's memory and disk come back."""

    def report(when: str) -> None:
        sizes = (line.split("\t") for line in commands.attempt("du", "-sm", *(plane.home / "data").glob("*/")).stdout.splitlines())
        folders = ", ".join(f"{Path(folder).name} {size}" for size, folder in sorted(sizes, key=lambda it: it[1]))
        print(f"| {when} | {plane.megabytes():.0f} | {folders} |", flush=True)

    print("| when | heap, MB | folders of the data directory, MB |\n|---|--:|---|")
    report("at the start")
    began = time.monotonic()
    for number in itertools.count(1):
        with ExitStack() as stack:
            day = Day(stack, plane, f"round-{number}", namespaces)
            day.install()
            day.update()
            day.delete()
        time.sleep(max(began + 60 * number - time.monotonic(), 0))

        elapsed = (time.monotonic() - began) / 60
        if elapsed >= minutes or number.bit_count() == 1:
            report(f"after round {number}, at minute {elapsed:.0f}")
        if elapsed >= minutes:
            break

    time.sleep(REST_MINUTES * 60)
    report(f"after {REST_MINUTES} idle minutes")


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
    # So that the control planes and their files end too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--peers", type=Path, help="also run upstream's control plane, from this folder of tests/peers/build")
    parser.add_argument("--namespaces", type=int, default=150)
    parser.add_argument("--nodes", type=int, default=60)
    parser.add_argument("--rounds", type=int, default=1, help="the sides take turns, and the tables show medians")
    parser.add_argument("--budget", type=float, help="stop after the update, and fail if a pod took more requests than this")
    parser.add_argument("--churn", type=float, metavar="MINUTES", help="instead, install, update and delete for this long, and print memory and disk")
    options = parser.parse_args()

    if options.churn:
        with ExitStack() as stack:
            churn(start(stack, options, None), options.namespaces, options.churn)
        return

    ours: list[Result] = []
    upstream: list[Result] = []
    for _ in range(options.rounds):
        ours.append(run(options, None))
        if options.peers:
            upstream.append(run(options, options.peers))

    print_table("seconds of the control plane's CPU", [it.cpu for it in ours], [it.cpu for it in upstream])
    print_table("seconds until the user sees the end", [it.wall for it in ours], [it.wall for it in upstream])
    print_table("requests for each replaced pod", [it.requests for it in ours], [it.requests for it in upstream])

    requests = medians([it.requests for it in ours])["all"]
    if options.budget is not None and not 0 < requests <= options.budget:
        sys.exit(f"replacing a pod took {requests:.1f} requests; the budget is {options.budget:g}")


if __name__ == "__main__":
    main()
