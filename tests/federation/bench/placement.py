"""The measurements behind the figures of placement. Runs in a federation lab's directory and prints table rows.

Usage: placement.py STEP [NUMBER...]; the steps are the functions listed at the end.
"""

import base64
import http.client
import json
import os
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from harness import commands
from harness.api import Api, send
from harness.waiting import Waiter

GROUP = "/apis/federation.quorate.io/v1alpha1"
DEADLINE_SECONDS = 900
IDLE_SECONDS = 30
SIMULATED_PORT = 6443
JOINS_AT_ONCE = 4
JOIN_ATTEMPTS = 5

run = partial(commands.run, show_stderr=True)
wait_for = Waiter(DEADLINE_SECONDS, pause=0.25)


class Connection:
    """One connection to the cluster of NAME.kc."""

    def __init__(self, name: str, timeout: float | None = 120) -> None:
        kubeconfig = run("on", name, "config", "view", "--raw", "--flatten", "--minify", "-o", "json")
        self.connection = Api.from_kubeconfig(kubeconfig, timeout, strict=False).connect()

    def open(self, method: str, path: str, body: Any = None) -> http.client.HTTPResponse:
        return send(self.connection, method, path, body)

    def call(self, method: str, path: str, body: Any = None) -> Any:
        return json.load(self.open(method, path, body))

    def is_ready(self, placement: str, generation: int = 1) -> bool:
        status = self.call("GET", placement).get("status", {})
        return status.get("observedGeneration") == generation and status["conditions"][2]["status"] == "True"


def config_map(index: int) -> dict[str, Any]:
    return {"metadata": {"name": f"object-{index}"}, "data": {"text": "x" * 200}}


def arrivals(watch: http.client.HTTPResponse, count: int) -> Iterator[str]:
    """The names of the first `count` objects of `config_map` that are created."""
    names = (event["object"]["metadata"]["name"] for event in map(json.loads, watch) if event["type"] == "ADDED")
    return islice((name for name in names if name.startswith("object-")), count)


def duplicate(namespace: str) -> None:
    hub = Connection("hub")
    run("kubectl", "create", "namespace", namespace)
    run("quorate", "federation", "place", namespace, "--duplicate")
    wait_for("the namespace", lambda: hub.is_ready(f"{GROUP}/namespaces/{namespace}/placements/{namespace}"))


def propagation(namespace: str, count: int, place: Callable[[str], None] = duplicate, per_second: float = 20) -> str:
    """From the start of a create on the hub to the watch event in the last of a, b and c."""
    place(namespace)
    hub, path = Connection("hub"), f"/api/v1/namespaces/{namespace}/configmaps"
    sent: dict[str, float] = {}
    seen: dict[str, list[float]] = {f"object-{index}": [] for index in range(count)}

    def follow(events: http.client.HTTPResponse) -> None:
        for name in arrivals(events, count):
            seen[name].append(time.monotonic())

    for name in "abc":
        threading.Thread(target=follow, args=[Connection(name).open("GET", f"{path}?watch=true")], daemon=True).start()
    for index in range(count):
        sent[f"object-{index}"] = time.monotonic()
        hub.call("POST", path, config_map(index))
        time.sleep(1 / per_second)
    wait_for("the copies", lambda: all(len(times) == 3 for times in seen.values()))
    delays = sorted(1000 * (max(seen[name]) - start) for name, start in sent.items())
    median, p99 = delays[count // 2], delays[count * 99 // 100]
    return f"{median:.0f} ms, {p99:.0f} ms"


def latency(count: int) -> None:
    print(f"| create on the hub to exists in all 3 members: median, p99 of {count} | {propagation('latency', count)} |")


def slow_member(count: int) -> None:
    """As `latency`, while the fourth member takes 10 s for each write."""
    listen = 'import signal, socket; s = socket.create_server(("127.0.0.1", 8443)); print(flush=True); signal.pause()'
    with subprocess.Popen(["inside", "d", "python3", "-c", listen], stdout=subprocess.PIPE) as webhook:
        try:
            webhook.stdout.readline()
            run("on", "d", "create", "-f", f"{os.environ['TESTS']}/federation/slow-webhook.yaml")
            delays = propagation("slow", count)
        finally:
            webhook.kill()
    print(f"| the same while a fourth member takes 10 s for each write | {delays} |")


def drift(count: int) -> None:
    """From the start of a change to a copy in its member to the watch event of its repair. Runs after `latency`."""
    member, path = Connection("a"), "/api/v1/namespaces/latency/configmaps"
    events = map(json.loads, Connection("a").open("GET", f"{path}?watch=true&fieldSelector=metadata.name=object-0"))
    next(events)
    delays = []
    for _ in range(count):
        started = time.monotonic()
        member.call("PATCH", f"{path}/object-0", {"data": {"text": "drift"}})
        for wanted in ({"text": "drift"}, config_map(0)["data"]):
            while next(events)["object"]["data"] != wanted:
                pass
        delays.append(1000 * (time.monotonic() - started))
    delays.sort()
    figures = f"{delays[count // 2]:.0f} ms, {delays[-1]:.0f} ms"
    print(f"| drift repaired, one copy changed again at once: median, worst of {count} | {figures} |")


def partial_view() -> None:
    """Lists in the context `all`, from the moment that d falls silent until the hub has long noticed."""
    hub, delays = Connection("hub"), []
    for _ in range(20):
        started = time.monotonic()
        response = hub.open("GET", f"{GROUP}/clusters/all/proxy/api/v1/nodes")
        if len(json.load(response)["items"]) != 3 or "cluster d" not in response.getheader("warning", ""):
            sys.exit("the answer is not partial, or has no warning")
        delays.append(1000 * (time.monotonic() - started))
    print(f"| a partial answer in the context all while a member is silent: worst of 20 | {max(delays):.0f} ms |")


def rebalance(count: int) -> None:
    """Hashed namespaces over a, b and c, as the members have them; then d joins."""
    hub, placement = Connection("hub"), f"{GROUP}/clusterplacements/tenants"
    for index in range(count):
        hub.call("POST", "/api/v1/namespaces", {"metadata": {"name": f"tenant-{index}", "labels": {"tenant": ""}}})
        hub.call("POST", f"/api/v1/namespaces/tenant-{index}/configmaps", config_map(0) | {"data": {}})
    spec = {"strategy": "Hashed", "namespaces": {"selector": {"matchLabels": {"tenant": ""}}}}
    kind = {"apiVersion": GROUP.removeprefix("/apis/"), "kind": "ClusterPlacement"}
    hub.call("POST", f"{GROUP}/clusterplacements", kind | {"metadata": {"name": "tenants"}, "spec": spec})
    members = {name: Connection(name) for name in "abcd"}

    def homes() -> list[tuple[str, str]]:
        path = "/api/v1/configmaps?fieldSelector=metadata.name=object-0,metadata.namespace!=latency"
        found = ((name, item) for name, api in members.items() for item in api.call("GET", path)["items"])
        return sorted((item["metadata"]["namespace"], name) for name, item in found)

    wait_for("the homes", lambda: hub.is_ready(placement) and len(homes()) == count)
    before = set(homes())
    run("quorate", "federation", "join", "d", "--member-kubeconfig", "d.kc")
    started = time.monotonic()
    decided = int(run("quorate", "federation", "rebalance", "--cluster-placement", "tenants").split()[1])
    wait_for("the moves", lambda: len(now := homes()) == count and len(set(now) - before) == decided)
    seconds, between_old = time.monotonic() - started, sum(name != "d" for _, name in set(homes()) - before)
    print(
        f"| a fourth cluster joins and {count} hashed namespaces are rebalanced: moved, between old clusters, time "
        f"| {100 * decided / count:.1f} %, {between_old}, {seconds:.1f} s |"
    )


def simulated_address() -> str:
    return f"{Path('simulated.address').read_text().strip()}:{SIMULATED_PORT}"


def simulated(path: str) -> Any:
    tls = ssl.create_default_context(cafile="simulated.crt")
    connection = http.client.HTTPSConnection(simulated_address(), context=tls, timeout=120)
    connection.request("GET", path)
    return json.load(connection.getresponse())


def fill(clusters: int, objects: int) -> None:
    """Joins the simulated clusters, and duplicates ConfigMaps in all of them. The hub writes only the first one's."""
    authority = base64.b64encode(Path("simulated.crt").read_bytes()).decode()
    server = {"server": f"https://{simulated_address()}", "certificate-authority-data": authority}

    def join(name: str) -> None:
        config = {
            "current-context": name,
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "clusters": [{"name": name, "cluster": server}],
            "users": [{"name": name, "user": {"token": name}}],
        }
        Path(f"{name}.kc").write_text(json.dumps(config))
        words = ["quorate", "federation", "join", name, "--member-kubeconfig", f"{name}.kc", "--keep-credential"]
        # A burst of joins can delay the first probe beyond its timeout.
        for _ in range(JOIN_ATTEMPTS):
            if (joined := commands.attempt(*words)).returncode == 0:
                return
        sys.exit(joined.stderr)

    with ThreadPoolExecutor(JOINS_AT_ONCE) as pool:
        list(pool.map(join, (f"simulated-{index}" for index in range(clusters))))
    run("kubectl", "create", "namespace", "scale")
    run("quorate", "federation", "place", "scale", "--duplicate", "--clusters", "simulated-0")
    hub, placement = Connection("hub"), f"{GROUP}/namespaces/scale/placements/scale"
    for index in range(objects):
        hub.call("POST", "/api/v1/namespaces/scale/configmaps", config_map(index))
    wait_for("the first copies", lambda: simulated("/totals")["objects"] == objects)
    simulated("/spread/simulated-0")
    generation = hub.call("PATCH", placement, {"spec": {"clusters": None}})["metadata"]["generation"]
    wait_for("the copies", lambda: hub.is_ready(placement, generation))
    if simulated("/totals")["objects"] != clusters * objects:
        sys.exit("a simulated cluster lacks copies")
    Path("writes").write_text(str(simulated("/totals")["writes"]))


def verified(clusters: int, objects: int) -> None:
    """Runs after a restart of the hub. A new generation is reported Ready only once every copy is verified."""
    hub, placement = Connection("hub"), f"{GROUP}/namespaces/scale/placements/scale"
    process = Path("/proc") / Path("hub.pid").read_text().strip()

    def seconds(*fields: int) -> float:
        values = (process / "stat").read_text().rpartition(")")[2].split()
        return sum(int(values[field - 3]) for field in fields) / os.sysconf("SC_CLK_TCK")

    generation = hub.call("PATCH", placement, {"spec": {"priority": 1}})["metadata"]["generation"]
    wait_for("the verification", lambda: hub.is_ready(placement, generation))
    took, worked = time.clock_gettime(time.CLOCK_BOOTTIME) - seconds(22), seconds(14, 15)
    if len(hub.call("GET", f"{GROUP}/placementdecisions")["items"][0]["spec"]["clusters"]) != clusters:
        sys.exit("the namespace is not placed in every cluster")
    # The hub is idle only when it has searched every member for stray copies.
    surveys = None
    while surveys != (surveys := simulated("/totals")["surveys"]):
        time.sleep(IDLE_SECONDS / 6)
    used = seconds(14, 15)
    time.sleep(IDLE_SECONDS)
    cores = (seconds(14, 15) - used) / IDLE_SECONDS
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    resident, peak = (int(status[field].split()[0]) // 1024 for field in ("VmRSS", "VmHWM"))
    rewritten = simulated("/totals")["writes"] - int(Path("writes").read_text())
    size = f"{clusters} simulated clusters, {objects} objects in each"
    print(f"| {size}: restart to all verified; hub CPU; copies rewritten | {took:.1f} s; {worked:.1f} s; {rewritten} |")
    print(f"| {size}: hub memory idle, at its peak; idle CPU | {resident} MiB, {peak} MiB; {cores:.3f} cores |")


STEPS: list[Callable[..., None]] = [latency, slow_member, drift, partial_view, rebalance, fill, verified]
if __name__ == "__main__":
    {step.__name__: step for step in STEPS}[sys.argv[1]](*map(int, sys.argv[2:]))
