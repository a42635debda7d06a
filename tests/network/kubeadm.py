"""Moves a kubeadm cluster in under load, by the commands of docs/cluster/kubeadm.md: kubeadm.py QUORATE IMAGES PROGRAMS CLOUD-PROGRAMS (as root)

The last two are the folders that tests/peers/kubeadm/build and tests/peers/cloud/build print. The first line of each
block of the page says on which machines it runs.
"""

import json
import os
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import kubeadm_clients as clients
from cloud_provider import CLOUD, violations
from kubeadm_cluster import ENDPOINT, EXCLUDED, ROOT, Server, await_workloads, build
from lan import eventually, get, kubectl, lan

#: Seconds that the API may be away, in all.
OUTAGE_LIMIT = 60
#: Successes in a row that show a client to be served: two through each machine.
STREAK = 8


def steps() -> list[list[str]]:
    """The blocks of commands under each numbered heading."""
    sections = re.split(r"^## \d\. ", (ROOT / "docs/cluster/kubeadm.md").read_text(), flags=re.MULTILINE)[1:]
    return [re.findall(r"^```sh\n(.*?)^```", section, flags=re.MULTILINE | re.DOTALL) for section in sections]


def sql(statement: str) -> str:
    return kubectl("exec", "db-0", "--", "psql", "-h", "localhost", "-U", "postgres", "-Atc", statement)


def containers() -> dict[str, Any]:
    """Those of all pods but the static ones."""
    pods = json.loads(kubectl("get", "pods", "-A", "-l", "tier!=control-plane", "-o", "json"))["items"]
    return {pod["metadata"]["uid"]: [it["containerID"] for it in pod["status"]["containerStatuses"]] for pod in pods}


def renewals() -> set[str]:
    return set(kubectl("-n", "kube-node-lease", "get", "leases", "-o", "jsonpath={.items[*].spec.renewTime}").split())


def identity(machine: Server) -> list[Any]:
    """What its Node must keep. The agent may add labels of its own."""
    node = get(f"node/{machine.name}")
    labels = {key: value for key, value in node["metadata"]["labels"].items() if "quorate.io/" not in key}
    return [node["metadata"]["uid"], labels, node["spec"]]


def disk() -> Any:
    return json.loads((CLOUD / "disks" / get("pvc/data-db-0")["spec"]["volumeName"] / "state").read_text())


class Move:
    def __init__(self, machines: list[Server]) -> None:
        self.machines, self.control_plane = machines, [it for it in machines if it.is_control_plane]
        self.backends = [it.address for it in machines]
        #: From the start of each drain that evicts the database, until it serves again.
        self.switchovers: list[tuple[float, float]] = []

        sql("create table writes (number integer primary key)")
        kubectl("create", "namespace", "writes")
        eventually("every machine serves the application", lambda: all(clients.fetch(it.address, "page") == b"ok" for it in machines))
        self.pages = clients.application("page", lambda: self.backends)
        self.writes = clients.application("write", lambda: self.backends)
        self.api = clients.api("writes")
        self.await_clients()

    def await_clients(self) -> None:
        now = time.monotonic()
        eventually("all clients are served", lambda: all(it.has_succeeded(STREAK, now) for it in (self.pages, self.writes, self.api)))

    def follow(self, block: str, machine: Server | None = None) -> None:
        place = block.splitlines()[0]
        targets = {
            "# On every machine": self.machines,
            "# On each control-plane machine": self.control_plane,
            "# On the first control-plane machine": self.control_plane[:1],
            "# On the machine": [machine] if machine else [],
        }[place]
        assert targets, f"only step 4 has a machine: {block}"
        members = ",".join(f"{it.name}={it.address}:2380" for it in self.control_plane)

        start = time.monotonic()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda it: it.sh(block, NODE=it.name, ADDRESS=it.address, ZONE=it.zone, MEMBERS=members, ENDPOINT=ENDPOINT), targets))
        print(f"ok: {block.splitlines()[1][:70]} ... on {' '.join(it.name for it in targets)} in {time.monotonic() - start:.1f} s", flush=True)

    def prepare_members(self, create_pki: str, *blocks: str) -> None:
        self.follow(create_pki)
        first, *others = self.control_plane
        for other in others:
            shutil.copytree(first.path("/etc/quorate/pki"), other.path("/etc/quorate/pki"))

        for block in blocks:
            self.follow(block)

    def switch_control_plane(self, *blocks: str) -> None:
        before, attachments = containers(), kubectl("get", "volumeattachments", "-o", "jsonpath={..uid}")
        for block in blocks:
            self.follow(block)
        self.await_clients()

        renewed = renewals()
        assert len(renewed) == len(self.machines)
        eventually("every kubelet renews its Lease", lambda: not renewed & renewals())
        eventually("the mirror pods are gone", lambda: not kubectl("-n", "kube-system", "get", "pods", "-l", "tier=control-plane", "-o", "name"))
        assert containers() == before, "a container has restarted"
        assert kubectl("get", "volumeattachments", "-o", "jsonpath={..uid}") == attachments
        self.check_streams()

    def check_streams(self) -> None:
        for pod in kubectl("get", "pods", "-l", "app=disks", "-o", "name").split():
            assert "registered" in kubectl("logs", pod)
        assert sql("select 1") == "1\n"

    def balance(self) -> None:
        """Does a cloud's job: it sends traffic to the nodes without the label."""
        listed = kubectl("get", "nodes", "-l", f"!{EXCLUDED}", "-o", "name").split()
        self.backends = [it.address for it in self.machines if f"node/{it.name}" in listed]
        self.await_clients()

    def convert(self, machine: Server, exclude: str, drain: str, *blocks: str) -> None:
        self.follow(exclude, machine)
        self.balance()

        has_database, start = disk()["Staged"] == machine.name, time.monotonic()
        self.follow(drain, machine)
        if has_database:
            await_workloads()
            self.await_clients()
            self.switchovers.append((start, time.monotonic()))

        for block in blocks:
            self.follow(block, machine)
        self.balance()
        await_workloads()
        assert machine.address in self.backends
        assert machine.sh("systemctl is-active quorate-node; ! pidof kubelet kube-proxy kube-apiserver etcd") == "active\n"

    def report(self) -> None:
        self.await_clients()
        for client in (self.pages, self.writes, self.api):
            client.stop()

        in_switchover = [it for it in self.writes.failures() if any(it.end > start and it.start < end for start, end in self.switchovers)]
        failed = self.pages.failures() + [it for it in self.writes.failures() if it not in in_switchover]
        rows = {int(it) for it in sql("select number from writes").split()}
        names = kubectl("-n", "writes", "get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}").split()
        lost_rows, lost_objects = self.writes.acknowledged() - rows, self.api.acknowledged() - {int(it) for it in names if it.isdigit()}
        outages = self.api.outages()

        print(f"requests to the application: {len(self.pages.requests) + len(self.writes.requests)}; failed outside the database's switchover: {len(failed)}")
        print(f"switchover: {len(in_switchover)} failed writes in {sum(self.writes.outages()):.1f} s")
        print(f"acknowledged rows: {len(self.writes.acknowledged())}; lost: {len(lost_rows)}")
        print(f"acknowledged objects: {len(self.api.acknowledged())}; lost: {len(lost_objects)}")
        print(f"time without an API: {sum(outages):.1f} s in {len(outages)} outage(s); slowest success: {self.api.slowest():.1f} s", flush=True)
        assert not failed, failed
        assert not lost_rows and not lost_objects, (lost_rows, lost_objects)
        assert 0 < sum(outages) <= OUTAGE_LIMIT, outages
        assert not violations(), violations()


def main(quorate: str, programs: Path, cloud_programs: Path) -> None:
    os.environ["PATH"] = f"{programs}/env/bin:{os.environ['PATH']}"
    prepare, prepare_members, (*switch, catch_up), convert, clean_up = steps()
    machines = build(quorate, programs, cloud_programs)
    one, two, three, worker = machines
    assert disk()["Staged"] == worker.name
    assert kubectl("-n", "kube-system", "get", "pods", "-l", "k8s-app=kube-dns", "-o", "jsonpath={..nodeName}").split() == [one.name] * 2
    identities = [identity(it) for it in machines]

    move = Move(machines)
    for block in prepare:
        move.follow(block)
    move.prepare_members(*prepare_members)
    move.switch_control_plane(*switch)
    move.follow(catch_up)

    # So the disk goes from a kubelet to a Quorate node, while other machines still have kubelets.
    for machine in (one, worker, two, three):
        move.convert(machine, *convert)
    assert disk()["Staged"] == one.name and len(move.switchovers) == 1

    for block in clean_up:
        move.follow(block)
    eventually("kubeadm's pods are gone", lambda: not kubectl("-n", "kube-system", "get", "pods", "-o", "name"))
    slices = ["-n", "kube-system", "get", "endpointslices", "-l", "kubernetes.io/service-name=kube-dns", "-o", "jsonpath={..addresses[*]}"]
    eventually("kube-dns has its own address as its endpoint", lambda: kubectl(*slices) == "10.96.0.10")
    move.check_streams()
    assert [identity(it) for it in machines] == identities, "a Node has changed"
    one.sh("kubectl --kubeconfig /etc/quorate/admin.kubeconfig get nodes; quorate status")
    move.report()


if __name__ == "__main__":
    with lan() as (_, paths):
        main(paths[0], Path(paths[1]), Path(paths[2]))
