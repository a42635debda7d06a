"""Control planes of real processes on loopback, and a client for their API."""

import base64
import http.client
import itertools
import json
import re
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from processes import DEADLINE, Processes, run, wait

# The tests have a network namespace of their own, so these are free.
PORTS = itertools.count(7001)
# Connections over which many requests are sent.
LANES = 16


def exchange(connection: http.client.HTTPSConnection, method: str, path: str, body: Any) -> Any:
    content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": content_type})
    response = connection.getresponse()
    answer = response.read()
    assert response.status < 300, f"{method} {path}: {answer!r}"
    return json.loads(answer)


class Api:
    def __init__(self, kubeconfig: Path) -> None:
        fields = dict(re.findall(r'([\w-]+)"?: "?([^\s"]+)', kubeconfig.read_text()))
        authority, certificate, key = (
            base64.b64decode(fields[f"{name}-data"]).decode() for name in ("certificate-authority", "client-certificate", "client-key")
        )
        identity = kubeconfig.with_suffix(".pem")
        identity.write_text(certificate + key)
        self.tls = ssl.create_default_context(cadata=authority)
        self.tls.load_cert_chain(identity)
        self.address = fields["server"].removeprefix("https://")

    def request(self, method: str, path: str, body: Any = None, address: str = "") -> Any:
        with closing(self.connect(address)) as connection:
            return exchange(connection, method, path, body)

    def connect(self, address: str = "") -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(address or self.address, context=self.tls, timeout=DEADLINE)

    def send_all(self, requests: list[tuple[str, str, Any]]) -> None:
        def send(lane: int) -> None:
            with closing(self.connect()) as connection:
                for request in requests[lane::LANES]:
                    exchange(connection, *request)

        with ThreadPoolExecutor(LANES) as pool:
            list(pool.map(send, range(LANES)))

    def create(self, api_version: str, kind: str, namespace: str, name: str, **fields: Any) -> Any:
        root = "/api/v1" if api_version == "v1" else f"/apis/{api_version}"
        scope = f"/namespaces/{namespace}" if namespace else ""
        body = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}
        return wait(f"{kind} {name} to be accepted", lambda: self.request("POST", f"{root}{scope}/{kind.lower()}s", body))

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
        self.api = Api(self.admin)
        wait("all members", lambda: all(self.api.request("GET", "/api/v1/namespaces/default", address=at) for at in self.addresses.values()))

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
        return self.api.request("GET", "/quorate/v1/status")

    def simulate_nodes(self, count: int) -> None:
        zones = ",".join(self.zones.values())
        flags = ["--simulated-nodes", count, "--name", "node", "--zone", zones, "--kubeconfig", self.admin]
        self.processes.start(f"{self.name}-nodes", self.quorate, "node", *flags)

        def usable() -> int:
            return sum(not node["spec"].get("taints") for node in self.api.request("GET", "/api/v1/nodes")["items"])

        wait(f"{count} nodes without a taint", lambda: usable() == count)
