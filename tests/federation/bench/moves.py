"""The measurements of replicas that move between the clusters a and b. Runs in a federation lab's directory.

Usage: moves.py dead_nodes ROUNDS | autoscaled_drain RATE
"""

import json
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from harness.commands import attempt, running, succeeds
from placement import Connection, run, wait_for

FAILOVER_SECONDS = 10
REPLICAS = 6
PODS = "/api/v1/namespaces/shop/pods"


def is_ready(item: Any) -> bool:
    conditions = item["status"].get("conditions", [])
    return "deletionTimestamp" not in item["metadata"] and any(
        (it["type"], it["status"]) == ("Ready", "True") for it in conditions
    )


class Census:
    """Counts the ready pods or nodes of some clusters, by watches."""

    def __init__(self, path: str, *clusters: str) -> None:
        self.ready: set[tuple[str, str]] = set()
        self.history: list[tuple[float, int]] = []
        self.lock = threading.Lock()
        for name in clusters:
            events = Connection(name, timeout=None).open("GET", f"{path}?watch=true")
            threading.Thread(target=self.follow, args=[name, events], daemon=True).start()

    def follow(self, cluster: str, events: Iterator[bytes]) -> None:
        for event in map(json.loads, events):
            with self.lock:
                counts = event["type"] != "DELETED" and is_ready(event["object"])
                (self.ready.add if counts else self.ready.discard)((cluster, event["object"]["metadata"]["name"]))
                self.history.append((time.monotonic(), len(self.ready)))

    def reaches(self, count: int, since: float) -> float:
        """Waits for that count, and returns when it was first seen."""
        wait_for(f"{count} ready", lambda: len(self.ready) == count)
        return next(at for at, seen in self.history if at >= since and seen == count)


def dead_nodes(rounds: int) -> None:
    """From the last node of a turning NotReady to all replicas ready in b. The API server of a keeps answering."""
    listen = f"--listen={Path('a.address').read_text().strip()}:6443"
    data = f"--data-dir={Path('a.data').resolve()}"
    with running("a.log", "inside", "a", "quorate", "up", "--runtime=none", listen, data, "--kubeconfig=a.kc"):
        wait_for("cluster a", lambda: Path("a.kc").exists() and succeeds("on", "a", "get", "--raw", "/readyz"))
        run("quorate", "federation", "join", "a", "--member-kubeconfig", "a.kc")
        run("kubectl", "create", "namespace", "shop")
        run("quorate", "federation", "place", "shop", "--divide=a=2,b=1", f"--failover-after={FAILOVER_SECONDS}s")
        run("kubectl", "-n", "shop", "create", "deployment", "web", "--image=nginx:1", f"--replicas={REPLICAS}")
        nodes, left, survivors = Census("/api/v1/nodes", "a"), Census(PODS, "a"), Census(PODS, "b")
        delays = []
        for _ in range(rounds):
            with running("nodes.log", "quorate", "node", "--simulated-nodes=2", "--name=a", "--kubeconfig=a.kc"):
                run("kubectl", "wait", "cluster/a", "--for=jsonpath={.status.readyNodes}=2", "--timeout=60s")
                run("quorate", "federation", "rebalance", "shop")
                wait_for("the shares", lambda: (len(left.ready), len(survivors.ready)) == (4, 2))
            killed = time.monotonic()
            delays.append(survivors.reaches(REPLICAS, killed) - nodes.reaches(0, killed))
    delays.sort()
    what = f"all nodes of a cluster die, failover.after {FAILOVER_SECONDS} s: NotReady to replicas ready elsewhere"
    print(f"| {what}: median, worst of {rounds} | {delays[rounds // 2]:.1f} s, {delays[-1]:.1f} s |")


def autoscaled_drain(rate: int) -> None:
    """A third cluster sends requests while a is drained. The template has 2 replicas, which its autoscaler raises."""
    run("kubectl", "create", "namespace", "shop")
    run("on", "client", "create", "namespace", "shop")
    run("quorate", "federation", "place", "shop", "--divide=a=2,b=1")
    run("kubectl", "-n", "shop", "apply", "-f", f"{os.environ['TESTS']}/../demo/web.yaml")
    run("quorate", "federation", "export", "shop/web")
    run("kubectl", "-n", "shop", "autoscale", "deployment/web", "--min=2", f"--max={REPLICAS}", "--memory=1Ki")
    pods = Census(PODS, "a", "b")
    pods.reaches(REPLICAS, 0)

    def is_served_by(clusters: str) -> bool:
        answer = attempt("load", "settled", "load.log", "step", str(2 * rate))
        return answer.stdout.strip() == f"served by {clusters}"

    with running("load.log", "inside", "client", "load", "run", "web.shop.svc.clusterset.local", str(rate)):
        run("load", "mark", "step")
        wait_for("both clusters to serve", lambda: is_served_by("a b"))
        run("load", "mark", "drain")
        began = time.monotonic()
        run("quorate", "federation", "drain", "a")
        took = time.monotonic() - began
        wait_for("a to be empty", lambda: not run("on", "a", "-n", "shop", "get", "pods,serviceexports", "-o", "name"))
        run("load", "mark", "step")
        wait_for("b to serve", lambda: is_served_by("b"))
    failed = run("load", "failed", "load.log", "drain").split()[0]
    fewest = min(count for at, count in pods.history if at >= began)
    what = f"a drain with an autoscaler, at {rate} requests a second: failed requests; fewest ready pods; time"
    print(f"| {what} | {failed}; {fewest} of {REPLICAS}; {took:.1f} s |")


STEPS: list[Callable[[int], None]] = [dead_nodes, autoscaled_drain]
{step.__name__: step for step in STEPS}[sys.argv[1]](int(sys.argv[2]))
