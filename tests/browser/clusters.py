"""Control planes of real processes on loopback, and a client for their API."""

import itertools
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.api import Api, send
from harness.commands import run
from processes import DEADLINE, Processes, wait

# The tests have a network namespace of their own, so these are free.
PORTS = itertools.count(7001)
# Connections over which many requests are sent.
LANES = 16


class Client(Api):
    def send_all(self, requests: list[tuple[str, str, Any]]) -> None:
        def send_lane(lane: int) -> None:
            with closing(self.connect()) as connection:
                for request in requests[lane::LANES]:
                    json.load(send(connection, *request))

        with ThreadPoolExecutor(LANES) as pool:
            list(pool.map(send_lane, range(LANES)))

    def create(self, api_version: str, kind: str, namespace: str, name: str, **fields: Any) -> Any:
        root = "/api/v1" if api_version == "v1" else f"/apis/{api_version}"
        scope = f"/namespaces/{namespace}" if namespace else ""
        body = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}
        return wait(f"{kind} {name} to be accepted", lambda: self.call("POST", f"{root}{scope}/{kind.lower()}s", body))

    def workload(self, kind: str, namespace: str, name: str, replicas: int, cpu: int = 1) -> None:
        container = {"name": name, "image": f"{name}:1", "resources": {"requests": {"cpu": cpu, "memory": f"{cpu * 2}Gi"}}}
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        self.create("apps/v1", kind, namespace, name, spec=spec)


class Cluster:
    """One member for each entry of `zones`, named NAME1 and up."""

    def __init__(self, quorate: str, processes: Processes, name: str, zones: list[str], *flags: str) -> None:
        self.quorate, self.processes, self.name, self.flags = quorate, processes, name, flags
        self.zones = {f"{name}{number}": zone for number, zone in enumerate(zones, 1)}
        self.addresses = {member: f"127.0.0.1:{next(PORTS)}" for member in self.zones}
        self.peers = {member: f"127.0.0.1:{next(PORTS)}" for member in self.zones}
        self.pki = processes.home / f"{name}-pki"
        run(quorate, "pki", "create", "--dir", self.pki)
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        for member in self.zones:
            self.start(member)
        self.admin = self.kubeconfig(f"{name}1")
        self.api = Client.from_kubeconfig(self.admin.read_text(), DEADLINE)
        wait("all members", lambda: all(replace(self.api, address=at).call("GET", "/api/v1/namespaces/default") for at in self.addresses.values()))

    def start(self, member: str) -> None:
        initial = ",".join(f"{name}={peer}" for name, peer in self.peers.items())
        self.members[member] = self.processes.start(
            member, self.quorate, "server", "--name", member, "--zone", self.zones[member], "--pki-dir", self.pki,
            "--data-dir", self.processes.home / member, "--listen", self.addresses[member],
            "--listen-peer", self.peers[member], "--initial-members", initial, *self.flags,
        )

    def kill(self, member: str) -> None:
        self.members[member].kill()
        self.members[member].wait()

    def kubeconfig(self, member: str, user: str = "") -> Path:
        path = self.processes.home / f"{member}{user}.kubeconfig"
        identity = ["--user", user] if user else []
        run(self.quorate, "kubeconfig", "--pki-dir", self.pki, "--server", f"https://{self.addresses[member]}", "--out", path, *identity)
        return path

    def status(self) -> Any:
        return self.api.call("GET", "/quorate/v1/status")

    def simulate_nodes(self, count: int) -> None:
        zones = ",".join(self.zones.values())
        flags = ["--simulated-nodes", count, "--name", "node", "--zone", zones, "--kubeconfig", self.admin]
        self.processes.start(f"{self.name}-nodes", self.quorate, "node", *flags)

        def usable() -> int:
            return sum(not node["spec"].get("taints") for node in self.api.call("GET", "/api/v1/nodes")["items"])

        wait(f"{count} nodes without a taint", lambda: usable() == count)
