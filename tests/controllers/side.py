"""One of the two control planes, with a cache of its objects. Both have Quorate's API server, which `make diff-api` judges."""

import json
import re
import subprocess
import threading
from collections import defaultdict
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness import commands
from harness.api import Api, send
from harness.waiting import Waiter

Object = dict[str, Any]
#: Objects of the cluster's scope belong to the history that their name begins with.
CLUSTER_SCOPED = ("Node", "PersistentVolume", "VolumeAttachment", "CSIDriver", "StorageClass", "Namespace")
VERSIONS = {
    "v1": ["Pod", "Service", "Endpoints", "PersistentVolumeClaim", "ResourceQuota", "Node", "PersistentVolume"],
    "apps/v1": ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ControllerRevision"],
    "batch/v1": ["Job"],
    "policy/v1": ["PodDisruptionBudget"],
    "autoscaling/v2": ["HorizontalPodAutoscaler"],
    "discovery.k8s.io/v1": ["EndpointSlice"],
    "storage.k8s.io/v1": ["VolumeAttachment"],
}
WATCHED = {kind: version for version, kinds in VERSIONS.items() for kind in kinds}
VERSION_OF = WATCHED | {"Namespace": "v1", "ServiceAccount": "v1", "CSIDriver": "storage.k8s.io/v1", "StorageClass": "storage.k8s.io/v1"}
#: Nodes send no heartbeats. They fail by their status.
GRACE_PERIOD = "--node-monitor-grace-period=24h"
#: An annotation that only wakes an object's controller.
NUDGE = "example.com/nudge"
FAST = ["--kube-api-qps=1000", "--kube-api-burst=1000", "--leader-elect=false", "--secure-port=0"]

until = Waiter(180, tolerate=(OSError, LookupError, AssertionError))


def path(kind: str, namespace: str = "", name: str = "") -> str:
    version = VERSION_OF[kind]
    plural = {"Endpoints": "endpoints", "StorageClass": "storageclasses"}.get(kind, f"{kind.lower()}s")
    scope = f"/namespaces/{namespace}" if namespace and kind not in CLUSTER_SCOPED else ""
    return f"{'/api' if version == 'v1' else '/apis'}/{version}{scope}/{plural}/{name}".rstrip("/")


def namespace_of(kind: str, found: Object) -> str:
    name = found["spec"]["nodeName"] if kind == "VolumeAttachment" else found["metadata"]["name"]
    return found["metadata"].get("namespace") or name.split("-")[0]


class Side:
    """The processes end with the caller's namespaces."""

    def __init__(self, name: str, quorate: str, port: int, upstream: Path | None = None) -> None:
        self.name = name
        kubeconfig = Path(f"{name}.kubeconfig")
        flags = [f"--data-dir={name}", f"--listen=127.0.0.1:{port}", f"--kubeconfig={kubeconfig}", "--runtime=none", "--cluster-cidr=10.128.0.0/9"]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.spawn(f"{name}.log", quorate, "up", *flags, "--without=controllers,scheduler" if upstream else GRACE_PERIOD)
        self.api = until(f"the kubeconfig of {name}", lambda: Api.from_kubeconfig(kubeconfig.read_text(), 60))
        until(f"the API of {name}", lambda: self.api.call("GET", path("Namespace", name="default")))
        if upstream:
            timers = [GRACE_PERIOD, "--node-startup-grace-period=24h", "--node-monitor-period=1s", "--horizontal-pod-autoscaler-sync-period=1s"]
            # It would fall behind. Each history deletes its own objects.
            without = "--controllers=*,-namespace-controller"
            self.spawn("controllers.log", upstream / "kube-controller-manager", f"--kubeconfig={kubeconfig}", without, *FAST, *timers)
            self.spawn("scheduler.log", upstream / "kube-scheduler", f"--kubeconfig={kubeconfig}", *FAST)

        self.lock = threading.Lock()
        self.connections = threading.local()
        #: By history, then by kind and name.
        self.objects: dict[str, dict[tuple[str, str], Object]] = defaultdict(dict)
        self.deleted: dict[str, list[Object]] = defaultdict(list)
        self.changes: dict[str, int] = defaultdict(int)
        self.watchers = [threading.Thread(target=self.watch, args=[kind], name=kind, daemon=True) for kind in WATCHED]
        for watcher in self.watchers:
            watcher.start()

    def spawn(self, log: str, *words: object) -> None:
        self.processes[log] = commands.spawn(log, *words)

    def expect_alive(self) -> None:
        for log, process in self.processes.items():
            if process.poll() is not None:
                text = Path(log).read_text()
                cause = re.search("^(panic|fatal error).*", text, re.MULTILINE | re.DOTALL)
                raise SystemExit(f"{log} ends with status {process.returncode}:\n{cause[0][:5000] if cause else text[-3000:]}")

        # A kind that is frozen on both sides would always agree.
        if ended := [watcher.name for watcher in self.watchers if not watcher.is_alive()]:
            raise SystemExit(f"on {self.name}, the watches of {ended} have failed")

    def watch(self, kind: str) -> None:
        version = "0"
        while True:
            with closing(replace(self.api, timeout=None).connect()) as connection:
                for line in send(connection, "GET", f"{path(kind)}?watch=true&resourceVersion={version}"):
                    event = json.loads(line)
                    version = event["object"]["metadata"]["resourceVersion"]
                    self.note(kind, event["type"] == "DELETED", event["object"])

    def note(self, kind: str, is_deleted: bool, found: Object) -> None:
        namespace, key = namespace_of(kind, found), (kind, found["metadata"]["name"])
        with self.lock:
            self.changes[namespace] += 1
            self.objects[namespace][key] = found
            if is_deleted:
                self.deleted[namespace].append(self.objects[namespace].pop(key))

    def snapshot(self, namespace: str) -> tuple[list[Object], list[Object]]:
        """The history's objects, and those that have been deleted."""
        with self.lock:
            return list(self.objects[namespace].values()), list(self.deleted[namespace])

    def all(self, kind: str, namespace: str) -> list[Object]:
        return [found for found in self.snapshot(namespace)[0] if found["kind"] == kind]

    def nudge(self, namespace: str, mark: str) -> None:
        """Upstream leaves what it derives from these kinds outdated until they change; see docs/compatibility.md."""
        for kind in ("DaemonSet", "PodDisruptionBudget", "Service", "PersistentVolumeClaim"):
            for found in self.all(kind, namespace):
                self.request("PATCH", path(kind, namespace, found["metadata"]["name"]), {"metadata": {"annotations": {NUDGE: mark}}})

    def request(self, method: str, target: str, body: object = None) -> int:
        """Returns the status code, which is part of what is compared. Each thread keeps its connection."""
        if not hasattr(self.connections, "own"):
            self.connections.own = self.api.connect()
        try:
            response = send(self.connections.own, method, target, body, check=False)
        except ConnectionError:
            self.connections.own.close()
            response = send(self.connections.own, method, target, body, check=False)

        text = response.read().decode()
        assert response.status < 500 and response.status != 400, f"{method} {target}: {text}"
        return response.status

    def create(self, kind: str, namespace: str, name: str, **fields: Any) -> int:
        metadata = {"name": name, **fields.pop("metadata", {})}
        return self.request("POST", path(kind, namespace), {"apiVersion": VERSION_OF[kind], "kind": kind, "metadata": metadata, **fields})
