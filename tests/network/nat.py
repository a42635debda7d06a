"""Members reach a node behind NAT through its reverse tunnel: nat.py QUORATE IMAGES (as root)"""

import contextlib
import json
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.api import Api
from harness.commands import attempt, running
from lan import API, PATIENCE, Machine, eventually, get, kubectl, lan, run
from members import Member, start_members

ANNOTATION = "network.quorate.io/reverse-tunnel"
TUNNELS = "/apis/network.quorate.io/v1/nodetunnels"
PRIVATE = "192.168.7.2"
#: Many times the window of a stream.
TEXT = "".join(f"{line:4000}\n" for line in range(1, 301))


def behind_nat(quorate: str) -> tuple[Machine, Machine]:
    """A router, and a machine behind it."""
    router = Machine(4, quorate)
    node = Machine(5, quorate)
    run("ip", "link", "set", node.name, "netns", router.name)
    router.run(f"ip address add 192.168.7.1/24 dev {node.name}; ip link set {node.name} up; sysctl -qw net.ipv4.ip_forward=1")
    router.run("nft -f -", stdin="""table ip router {
        chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }
        chain through { type filter hook forward priority 0; }
    }\n""")

    node.run(f"ip address flush dev eth0; ip address add {PRIVATE}/24 dev eth0; ip route add default via 192.168.7.1")
    node.addresses = [PRIVATE]
    return router, node


def log(node: Machine) -> str:
    return Path(f"{node.name}.log").read_text()


def holder(members: list[Member], node: Machine) -> Member:
    address = re.findall(r'the reverse tunnel is open member="?([\d.]+)', log(node))[-1]
    return next(member for member in members if member.addresses[0] == address)


def is_announced(name: str) -> bool:
    return ANNOTATION in get(f"node/{name}")["metadata"].get("annotations", {})


def await_logs(what: str, members: list[Member]) -> None:
    began = time.monotonic()
    eventually(what, lambda: all(kubectl(member.flag(), "logs", "--tail=1", "web").strip() == "300" for member in members))
    print(f"that took {time.monotonic() - began:.1f} s")


def streams_work(member: Member) -> None:
    assert kubectl(member.flag(), "logs", "web") == TEXT
    assert kubectl(member.flag(), "exec", "-i", "web", "--", "cat", stdin=TEXT) == TEXT
    assert "kubelet_running_pods" in kubectl(member.flag(), "get", "--raw", "/api/v1/nodes/n5/proxy/metrics")
    eventually(f"{member.name} has the node's usage", lambda: kubectl(member.flag(), "top", "node", "n5"))

    with running("forward.log", "kubectl", member.flag(), "port-forward", "web", "8000"):
        eventually(f"{member.name} forwards a port", lambda: run("curl", "-sf", "--noproxy", "*", "127.0.0.1:8000/hostname") == "web\n")


def streams_are_independent(members: list[Member], node: Machine) -> None:
    """A client that does not read blocks no other."""
    for member in members:
        api = Api.from_kubeconfig(Path("kubeconfig").read_text().replace(API, f"{member.addresses[0]}:6443"), PATIENCE)
        with contextlib.closing(api.connect()) as unread, ThreadPoolExecutor(20) as pool:
            unread.request("GET", "/api/v1/namespaces/default/pods/web/log?follow=true")
            answers = pool.map(api.call, ["GET"] * 40, ["/api/v1/nodes/n5/proxy/pods"] * 40)
            assert [len(answer["items"]) for answer in answers] == [1] * 40

    eventually("abandoned streams are closed", lambda: not node.run(f"ss -Htn dst {PRIVATE}:10250"))


def only_nodes_and_members_use_tunnels() -> None:
    api = Api.from_kubeconfig(Path("kubeconfig").read_text(), PATIENCE)
    kubectl("create", "clusterrolebinding", "wide", "--clusterrole=cluster-admin", "--user=wide")

    for method, path, cause in [("POST", TUNNELS, "only a node"), ("GET", f"{TUNNELS}/n5", "only members")]:
        with contextlib.closing(api.connect()) as connection:
            connection.request(method, path, headers={"Connection": "upgrade", "Upgrade": "quorate-node-tunnel.v1", "Impersonate-User": "wide"})
            status = json.load(connection.getresponse())
        assert status["code"] == 403 and cause in status["message"], status

    assert "Forbidden" in attempt("kubectl", "--as=system:node:direct", "--as-group=system:nodes", "get", "--raw", f"{TUNNELS}/n5").stderr
    other_port = attempt("kubectl", "get", "--raw", "/api/v1/nodes/n5:10256/proxy/healthz")
    assert "error trying to reach service" in other_port.stderr, other_port


def the_tunnel_recovers(members: list[Member], router: Machine, node: Machine) -> None:
    lost = holder(members, node)
    lost.stop(signal.SIGKILL)
    await_logs("the tunnel leaves a dead member", [member for member in members if member is not lost])
    lost.serve_api()
    await_logs("the restarted member reaches the node", [lost])

    silent = holder(members, node).addresses[0]
    router.run(f"nft add rule ip router through ip daddr {silent} drop")
    await_logs("a half-dead tunnel is replaced, also for the member that the node cannot reach", members)
    router.run("nft flush chain ip router through")


def the_flag_decides(members: list[Member], node: Machine) -> None:
    node.stop(signal.SIGKILL)
    assert "nor on its reverse tunnel" in attempt("kubectl", "logs", "web").stderr

    node.start("--reverse-tunnel=false")
    eventually("the annotation is removed", lambda: not is_announced(node.name))
    assert f"{PRIVATE}:10250" in attempt("kubectl", "logs", "web").stderr

    node.stop(signal.SIGKILL)
    node.start("--reverse-tunnel")
    await_logs("the flag opens the tunnel", members)


def a_deleted_node_loses_its_tunnel(node: Machine) -> None:
    with running("follow.log", "kubectl", "logs", "--follow", "--tail=1", "web") as follower:
        eventually("a stream is open", Path("follow.log").read_text)
        before = len(log(node))
        kubectl("taint", "node", node.name, "quorate.io/revoke:NoSchedule")
        kubectl("delete", "node", node.name)
        follower.wait(PATIENCE)
    eventually("a revoked node gets no new tunnel", lambda: "join a deleted node again" in log(node)[before:])


def main(program: str) -> None:
    members = start_members(program)
    router, node = behind_nat(program)
    token = run(program, "token", "create").strip()
    Machine(6, program).spawn("node", "--name=direct", "--data-dir=direct", "--runtime=simulated", f"--join={API}", f"--token={token}")
    node.start()
    overrides = json.dumps({"spec": {"nodeName": node.name}})
    kubectl("run", "web", "--image=busybox:1", f"--overrides={overrides}", "--command", "--", "sh", "-c", r"printf '%4000d\n' $(seq 300); exec httpd -f -p 8000 -h /etc")

    await_logs("every member reaches the node", members)
    for member in members:
        streams_work(member)
    streams_are_independent(members, node)
    only_nodes_and_members_use_tunnels()
    the_tunnel_recovers(members, router, node)
    the_flag_decides(members, node)
    a_deleted_node_loses_its_tunnel(node)

    assert not is_announced("direct") and "reverse tunnel" not in Path("n6.log").read_text(), "a reachable node opens none"


if __name__ == "__main__":
    with lan() as (_, given):
        main(given[0])
