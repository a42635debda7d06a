"""Compare the nodes that a pod fits on with kube-scheduler's, on generated clusters: feasible.py QUORATE KUBE-SCHEDULER [CLUSTERS]

kube-scheduler runs on Quorate's API without sampling. An extender records the nodes that passed its filters and rejects them
all, so nothing is ever bound. `quorate why --nodes` gives ours.
"""

import http.server
import json
import random
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness.api import Api, RequestFailed
from harness.waiting import Waiter

Json = dict[str, Any]
NODES, PLACED, PROBES = 24, 50, 80
DEADLINE_SECONDS = 180
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
APPS, NAMESPACES = ["web", "db", "cache"], ["red", "blue"]

until = Waiter(DEADLINE_SECONDS, pause=0.2, tolerate=(OSError, RequestFailed))


def node(draw: random.Random, name: str) -> Json:
    choices = {ZONE: "abc", "rack": "12345", "disk": ["ssd", "hdd"]}
    labels = {key: draw.choice(values) for key, values in choices.items() if draw.random() < 0.85}
    size = {"cpu": draw.choice("248"), "memory": draw.choice(["4Gi", "16Gi"]), "pods": draw.choice(["3", "110", "110"])}
    size["example.com/gpu"] = draw.choice("002")
    effects = ["NoSchedule", "NoExecute", "PreferNoSchedule"]
    taints = [{"key": key, "value": draw.choice("xy"), "effect": draw.choice(effects)} for key in "pq" if draw.random() < 0.15]
    return {
        "metadata": {"name": name, "labels": {HOST: name, **labels}},
        "spec": {"taints": taints, "unschedulable": draw.random() < 0.08},
        "status": {"capacity": size, "allocatable": size},
    }


def selector(draw: random.Random) -> Json:
    if draw.random() < 0.7:
        return {"matchLabels": {"app": draw.choice(APPS)}}
    return {"matchExpressions": [{"key": "app", "operator": draw.choice(["In", "NotIn"]), "values": draw.sample(APPS, 2)}]}


def term(draw: random.Random, keys: list[str]) -> Json:
    scopes: list[Json] = [{}, {}, {"namespaces": NAMESPACES}, {"namespaceSelector": {"matchLabels": {"team": "red"}}}]
    return {"topologyKey": draw.choice(keys), "labelSelector": selector(draw), **draw.choice(scopes)}


def spread(draw: random.Random, key: str) -> Json:
    return {
        "topologyKey": key,
        "labelSelector": selector(draw),
        "maxSkew": draw.randint(1, 3),
        "minDomains": draw.choice([1, 1, 4]),
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeAffinityPolicy": draw.choice(["Honor", "Ignore"]),
        "nodeTaintsPolicy": draw.choice(["Honor", "Ignore"]),
    }


def pod(draw: random.Random, name: str, node_name: str | None) -> Json:
    def sometimes(share: float) -> bool:
        return draw.random() < (share if node_name is None else share / 4)

    gpus = {"example.com/gpu": "1"} if sometimes(0.1) else {}
    requests = {"cpu": draw.choice(["0", "100m", "500m", "2"]), "memory": draw.choice(["0", "1Gi", "3Gi"]), **gpus}
    container: Json = {"name": "c", "image": "web:1", "resources": {"requests": requests, "limits": gpus}}
    if sometimes(0.3):
        container["ports"] = [{"containerPort": 80, "hostPort": 80, "protocol": draw.choice(["TCP", "UDP"])}]
    affinity: Json = {}
    spec: Json = {"containers": [container], "nodeName": node_name, "affinity": affinity}
    if sometimes(0.4):
        spec["tolerations"] = [draw.choice([{"operator": "Exists"}, {"key": "p", "value": "x"}, {"key": "q", "operator": "Exists"}])]
    if sometimes(0.2):
        spec["nodeSelector"] = {"disk": "ssd"}
    if sometimes(0.3):
        operator = draw.choice(["In", "NotIn", "Gt", "Lt", "Exists", "DoesNotExist"])
        expression = {"key": "rack", "operator": operator, "values": [] if "Exist" in operator else ["3"]}
        affinity["nodeAffinity"] = {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}
    if sometimes(0.25):
        affinity["podAffinity"] = {REQUIRED: [term(draw, [HOST, ZONE, "rack"]) for _ in range(draw.randint(1, 2))]}
    if sometimes(0.3):
        affinity["podAntiAffinity"] = {REQUIRED: [term(draw, [HOST, HOST, "rack"])]}
    if sometimes(0.4):
        spec["topologySpreadConstraints"] = [spread(draw, key) for key in draw.sample([HOST, ZONE, "rack"], draw.randint(1, 2))]
    return {"metadata": {"name": name, "namespace": draw.choice(NAMESPACES), "labels": {"app": draw.choice(APPS)}}, "spec": spec}


def start(stack: ExitStack, log: Path, *words: object) -> None:
    process = stack.enter_context(subprocess.Popen([str(word) for word in words], stderr=stack.enter_context(log.open("w"))))
    stack.callback(process.terminate)


def populate(api: Api, draw: random.Random) -> list[Json]:
    """Returns the metadata of the pending pods."""
    for name in NAMESPACES:
        api.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": {"team": name}}})
        api.call("POST", f"/api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}})
    for number in range(NODES):
        one = node(draw, f"n{number}")
        api.call("POST", "/api/v1/nodes", one)
        # Without the taint that admission gives a new node.
        api.call("PATCH", f"/api/v1/nodes/n{number}", {"spec": one["spec"]})
    placed = [pod(draw, f"placed-{number}", f"n{draw.randrange(NODES)}") for number in range(PLACED)]
    probes = [pod(draw, f"probe-{number}", None) for number in range(PROBES)]
    for one in placed + probes:
        api.call("POST", f"/api/v1/namespaces/{one['metadata']['namespace']}/pods", one)
    return [one["metadata"] for one in probes]


def serve_extender(stack: ExitStack, passed: dict[str, set[str]]) -> int:
    class Extender(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            passed[asked["Pod"]["metadata"]["name"]] = set(asked["NodeNames"])
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'{"NodeNames": []}')

        def log_message(self, *_: Any) -> None:
            pass

    server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Extender))
    threading.Thread(target=server.serve_forever).start()
    stack.callback(server.shutdown)
    return server.server_port


def serve(stack: ExitStack, quorate: str) -> tuple[Api, Path]:
    """Starts an API server alone. Its kubeconfig is in a folder of its own."""
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    kubeconfig = home / "kubeconfig"
    with socket.create_server(("127.0.0.1", 0)) as free:
        listen = f"127.0.0.1:{free.getsockname()[1]}"
    flags = ["--data-dir", home / "data", "--kubeconfig", kubeconfig, "--listen", listen, "--name", "alone"]
    start(stack, home / "quorate.log", quorate, "up", "--runtime", "none", "--without", "scheduler,controllers", *flags)
    until("the kubeconfig", kubeconfig.read_text)
    api = Api.from_kubeconfig(kubeconfig.read_text(), DEADLINE_SECONDS)
    until("the API", lambda: api.call("GET", "/api/v1/namespaces/default"))
    return api, kubeconfig


def compare(stack: ExitStack, quorate: str, scheduler: str, seed: int) -> int:
    api, kubeconfig = serve(stack, quorate)
    home = kubeconfig.parent
    probes = populate(api, random.Random(seed))

    # A pod that no node passes never reaches the extender.
    theirs: dict[str, set[str]] = {probe["name"]: set() for probe in probes}
    extender = {"urlPrefix": f"http://127.0.0.1:{serve_extender(stack, theirs)}", "filterVerb": "filter", "nodeCacheCapable": True}
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": str(kubeconfig), "qps": 1000, "burst": 1000},
        "leaderElection": {"leaderElect": False},
        "percentageOfNodesToScore": 100,
        "extenders": [{**extender, "httpTimeout": f"{DEADLINE_SECONDS}s"}],
    }
    (home / "scheduler.json").write_text(json.dumps(config))
    start(stack, home / "kube-scheduler.log", scheduler, "--config", home / "scheduler.json", "--secure-port", 0)

    def all_tried() -> bool:
        conditions = [own for one in api.call("GET", "/api/v1/pods")["items"] for own in one["status"].get("conditions", [])]
        return sum(own.get("reason") == "Unschedulable" for own in conditions) == PROBES

    until("kube-scheduler to try every pod", all_tried)
    differences = 0
    for probe in probes:
        name = probe["name"]
        why = [quorate, "why", name, "--nodes", "--namespace", probe["namespace"], "--kubeconfig", str(kubeconfig)]
        ours = set(subprocess.check_output(why, text=True).split())
        if ours != theirs[name]:
            differences += 1
            print(f"seed {seed}, {name}: only ours {sorted(ours - theirs[name])}, only theirs {sorted(theirs[name] - ours)}")
    feasible = sum(map(len, theirs.values()))
    print(f"seed {seed}: {feasible} of {PROBES * NODES} placements are feasible; {differences} of {PROBES} pods differ")
    if not 0 < feasible < PROBES * NODES:
        sys.exit("feasible: the generated cluster decides nothing")
    return differences


def main() -> None:
    differences = 0
    for seed in range(int(sys.argv[3]) if len(sys.argv) > 3 else 5):
        with ExitStack() as stack:
            differences += compare(stack, sys.argv[1], sys.argv[2], seed)
    sys.exit(1 if differences else 0)


if __name__ == "__main__":
    main()
