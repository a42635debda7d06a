"""CloudNativePG loses its primary's zone under writing clients: cloud_database.py QUORATE IMAGES PROGRAMS (as root)

PROGRAMS is the folder that tests/peers/cloud/build prints. Each of three zones has a member, a node, an operator, an instance on
the cloud's disks, and a client. The lost zone keeps running behind a partition, so its client could still get a write acknowledged
that the other zones lack. LOSSES is the number of losses. The first one also takes the leading member and the leading operator,
and every second one takes neither.
"""

import json
import os
import re
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import cloudnative_pg
from cloud_provider import (
    GRACE_PERIOD,
    ZONE,
    Instance,
    start_provider,
    start_storage,
    violations,
)
from cloud_router import start_router
from cloudnative_pg import NAMESPACE, OPERATOR, await_healthy, sql
from harness import commands
from lan import Host, apply, eventually, get, kubectl, lan, run, until

LOSSES = int(os.environ.get("LOSSES", "3"))
#: Seconds from the loss until the clients of both other zones have had a write acknowledged.
WRITE_LIMIT = 45
BALANCER = "127.0.0.1:6443"
UUID = re.compile("[0-9a-f-]{36}")
#: Without these, client-go keeps a connection to the lost zone's member for 45 s.
HEALTH_CHECKS = [{"name": "HTTP2_READ_IDLE_TIMEOUT_SECONDS", "value": "2"}, {"name": "HTTP2_PING_TIMEOUT_SECONDS", "value": "3"}]
#: As in docs/cluster/cloud.md.
DATABASE = {
    "instances": 3,
    "affinity": {"topologyKey": ZONE, "podAntiAffinityType": "required"},
    "postgresql": {"synchronous": {"method": "any", "number": 1, "failoverQuorum": True}, "parameters": {"wal_retrieve_retry_interval": "1s"}},
    "primaryLease": {"leaseDurationSeconds": 8, "renewDeadlineSeconds": 5, "retryPeriodSeconds": 1},
    "env": HEALTH_CHECKS,
}
#: psql prints a row once its commit is acknowledged, and exits at the first error.
WRITER = r"""
while true; do
  echo 'INSERT INTO writes VALUES (gen_random_uuid()) RETURNING id, inet_server_addr() \watch 0.1' |
    psql -qAt -F ' ' 'host=db-rw user=app connect_timeout=2 tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1'
  sleep 0.5
done
"""


@dataclass
class Write:
    acknowledged: float
    id: str
    server: str


def start_cluster(nodes: list[Instance], archives: list[str]) -> None:
    quorate = nodes[0].program
    members = ",".join(f"{node.addresses[0]}:6443" for node in nodes)
    peers = ",".join(f"{node.name}={node.addresses[0]}:2380" for node in nodes)
    run(quorate, "pki", "create", "--dir=pki")
    run(quorate, "kubeconfig", "--pki-dir=pki", f"--server=https://{BALANCER}", "--out=kubeconfig")
    commands.spawn("balancer.log", quorate, "balancer", f"--members={members}", f"--listen={BALANCER}")

    for node in nodes:
        flags = [f"--name={node.name}", f"--zone={node.zone}", f"--data-dir={node.name}-member", "--pki-dir=pki", f"--initial-members={peers}"]
        flags += [f"--listen={node.addresses[0]}:6443", f"--listen-peer={node.addresses[0]}:2380", f"--node-monitor-grace-period={GRACE_PERIOD}"]
        commands.spawn(f"{node.name}-member.log", "nsenter", f"--net={node.namespace}", quorate, "server", *flags)
    eventually("the members serve", lambda: kubectl("get", "serviceaccount/default"))

    for node in nodes:
        node.join(members, f"--image-archives={','.join(archives)}")


def leading_member() -> str:
    return json.loads(kubectl("get", "--raw", "/quorate/v1/status"))["leader"]


def leading_operator() -> str:
    """The name of its node."""
    holder = kubectl(NAMESPACE, "get", "leases", "-o", "jsonpath={..holderIdentity}")
    return kubectl(NAMESPACE, "get", "pod", holder.split("_")[0], "-o", "jsonpath={.spec.nodeName}")


def start_database(programs: Path, images: Path, nodes: list[Instance]) -> None:
    """The first operator and the first instance start beside the leading member."""
    others = [node.name for node in nodes if node.name != leading_member()]
    kubectl("cordon", *others)
    cloudnative_pg.install(programs)
    settings = {"containers": [{"name": "manager", "env": HEALTH_CHECKS}]}
    kubectl(NAMESPACE, "patch", OPERATOR, "-p", json.dumps({"spec": {"template": {"spec": settings}}}))
    cloudnative_pg.await_operator()

    schema = {"postInitApplicationSQL": ["CREATE TABLE writes (id uuid PRIMARY KEY)", "GRANT ALL ON writes TO app"]}
    cloudnative_pg.create_database("db", images, **DATABASE, storage={"storageClass": "disks", "size": "1Gi"}, bootstrap={"initdb": schema})
    eventually("the first instance has a disk", lambda: get("pvc/db-1")["spec"]["volumeName"])
    kubectl("uncordon", *others)

    kubectl(NAMESPACE, "scale", OPERATOR, f"--replicas={len(nodes)}")
    cloudnative_pg.await_operator()
    operators = kubectl(NAMESPACE, "get", "pods", "-o", "jsonpath={..nodeName}").split()
    assert len(set(operators)) > 1, operators


def start_writer(node: Instance) -> None:
    password = {"name": "PGPASSWORD", "valueFrom": {"secretKeyRef": {"name": "db-app", "key": "password"}}}
    container = {"name": "main", "image": "quorate/postgres:1", "command": ["sh", "-c", WRITER], "env": [password]}
    apply("Pod", f"writer-{node.name}", {"nodeName": node.name, "containers": [container]})


def writes(node: Instance, *flags: str) -> list[Write]:
    lines = [line.split() for line in kubectl("logs", "--timestamps", f"writer-{node.name}", *flags).splitlines()]
    return [Write(datetime.fromisoformat(words[0]).timestamp(), *words[1:]) for words in lines if len(words) == 3 and UUID.fullmatch(words[1])]


def await_writes(nodes: list[Instance]) -> None:
    start = time.time()
    for node in nodes:
        eventually(f"the client of zone {node.zone} writes", lambda node=node: writes(node, "--tail=1")[0].acknowledged > start)


def move_from_leaders(primary: str) -> str:
    """Switches over to an instance in a zone without the leading member or operator, and returns it."""
    leading = {leading_member(), leading_operator()}
    pods = [pod for pod in json.loads(kubectl("get", "pods", "-l", "cnpg.io/podRole=instance", "-o", "json"))["items"] if pod["spec"]["nodeName"] not in leading]
    names = [pod["metadata"]["name"] for pod in pods]
    if primary in names:
        return primary

    status = {"targetPrimary": names[0], "phase": "Switchover in progress"}
    kubectl("patch", "clusters.postgresql.cnpg.io/db", "--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))
    cloudnative_pg.slowly("the switchover ends", lambda: await_healthy("db") == names[0])
    return names[0]


def lose_primary(nodes: list[Instance], primary: str) -> float:
    """Returns the seconds until the other zones write again."""
    pod = get(f"pod/{primary}")
    [lost] = [node for node in nodes if node.name == pod["spec"]["nodeName"]]
    leaders = [what for what, name in [("member", leading_member()), ("operator", leading_operator())] if name == lost.name]
    start = time.time()
    lost.connect(False)

    def first_write(node: Instance) -> float | None:
        later = [it.acknowledged for it in writes(node, "--since=2m") if it.acknowledged > start and it.server != pod["status"]["podIP"]]
        return min(later, default=None)

    seconds = max(until(f"zone {node.zone} writes again", lambda node=node: first_write(node), pause=2) for node in nodes if node is not lost) - start
    print(f"ok: writes again {seconds:.1f} s after the loss of zone {lost.zone}, with {primary} and these leaders: {leaders}", flush=True)
    lost.connect(True)
    return seconds


def main(router: Host, quorate: str, programs: Path) -> None:
    images = Path(os.environ["LAN_IMAGES"])
    nodes = [Instance(number, quorate, zone) for number, zone in enumerate("abc", start=1)]
    start_router(router, nodes)
    start_cluster(nodes, cloudnative_pg.archives(programs, images))
    start_provider(programs, nodes)
    start_storage(programs, nodes)
    start_database(programs, images, nodes)
    for node in nodes:
        start_writer(node)

    times = []
    primary = await_healthy("db")
    for loss in range(LOSSES):
        if loss % 2:
            primary = move_from_leaders(primary)
        await_writes(nodes)
        times.append(lose_primary(nodes, primary))
        primary = await_healthy("db")
        cloudnative_pg.await_operator()

    await_writes(nodes)
    acknowledged = {write.id for node in nodes for write in writes(node)}
    missing = acknowledged - set(sql(primary, "SELECT id FROM writes"))
    seconds = ", ".join(f"{it:.1f}" for it in times)
    print(f"figure: the primary's zone is lost {LOSSES} times: {len(missing)} of {len(acknowledged)} acknowledged writes lost; writes again after {seconds} s", flush=True)
    assert not missing and not violations(), violations()
    assert max(times) <= WRITE_LIMIT


if __name__ == "__main__":
    with lan() as (outside, paths):
        main(outside, paths[0], Path(paths[1]))
