"""The DNS ConfigMap on a real node, with bad input, forwarding loops and a restart without the API: dns.py QUORATE IMAGES (as root)"""

import contextlib
import json
import signal
import socket
import struct
import threading
from collections.abc import Callable
from pathlib import Path

from harness.commands import attempt
from lan import API, PATIENCE, Host, Machine, eventually, get, kubectl, lan

CLUSTER_DNS = "10.96.0.10"
API_NAME, API_ADDRESS = "kubernetes.default.svc.cluster.local", "10.96.0.1"
#: Resolvers on the node's loopback interface. Each answers with its own address.
MACHINES, CHOSEN, COMPANY = "127.0.0.2", "127.0.0.3", "127.0.0.4"
#: These forward to the cluster's DNS: the first always, the second while it is in `looping`.
LOOPING, CHANGING = "127.0.0.5", "127.0.0.6"
SETTINGS = {
    "upstreams": CHOSEN,
    "stubDomains": f"corp.example {COMPANY}",
    "hosts": "192.0.2.7 registry.example",
    "rewrites": f"api.example {API_NAME}\n*.old.example *.corp.example",
}
ANSWERS = {
    "www.example": CHOSEN,
    "db.corp.example": COMPANY,
    "registry.example": "192.0.2.7",
    "api.example": API_ADDRESS,
    "db.old.example": COMPANY,
}

looping = {LOOPING}


def query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + labels + b"\0\0\1\0\1"


def last_address(response: bytes) -> str:
    return socket.inet_ntoa(response[-4:]) if response[7] else f"code {response[3] & 15}"


def exchange(host: Host, packet: bytes) -> bytes:
    with host.open(CLUSTER_DNS, socket.SOCK_DGRAM) as client:
        client.settimeout(15)
        client.connect((CLUSTER_DNS, 53))
        client.send(packet)
        return client.recv(4096)


def resolve(host: Host, name: str) -> str:
    return last_address(exchange(host, query(name)))


def in_background(work: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


def start_resolver(node: Machine, address: str) -> None:
    listener = node.open(address, socket.SOCK_DGRAM)
    listener.bind((address, 53))

    def answer(packet: bytes, client: tuple[str, int]) -> None:
        question = packet[12 : packet.index(0, 12) + 5]
        record = struct.pack("!3HIH", 0xC00C, 1, 1, 1, 4) + socket.inet_aton(address)
        own = packet[:2] + struct.pack("!5H", 0x8180, 1, 1, 0, 0) + question + record
        with contextlib.suppress(OSError):
            listener.sendto(exchange(node, packet) if address in looping else own, client)

    def serve() -> None:
        while True:
            in_background(answer, *listener.recvfrom(4096))

    in_background(serve)


def configure(data: dict[str, str]) -> None:
    metadata = {"name": "quorate-dns", "namespace": "kube-system"}
    kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}))


def await_event(node: Machine, reason: str, text: str) -> None:
    def is_recorded() -> bool:
        events = [event for event in get("events")["items"] if event["involvedObject"]["name"] == node.name]
        return any(event["reason"] == reason and text in event["message"] for event in events)

    eventually(f"the event {reason} says {text!r}", is_recorded)


def has_settings(pod: Host) -> bool:
    return {name: resolve(pod, name) for name in ANSWERS} == ANSWERS


def check_pipelining(node: Machine, pod: Host) -> None:
    """A cluster name overtakes an outside name on one connection."""
    with node.open(MACHINES, socket.SOCK_STREAM) as silent, pod.open(CLUSTER_DNS, socket.SOCK_STREAM) as client:
        silent.bind((MACHINES, 53))
        silent.listen()
        client.settimeout(PATIENCE)
        client.connect((CLUSTER_DNS, 53))
        client.sendall(b"".join(struct.pack("!H", len(packet)) + packet for packet in map(query, ["slow.example", API_NAME])))

        stream = client.makefile("rb")
        answers = [last_address(stream.read(int.from_bytes(stream.read(2), "big"))) for _ in range(2)]
    assert answers == [API_ADDRESS, "code 2"], answers


def check_loops_of_the_machine(node: Machine, pod: Host) -> None:
    Path("resolv.conf").write_text(f"nameserver {LOOPING}\n")
    await_event(node, "DNSForwardingLoop", "/etc/resolv.conf is rejected")
    assert resolve(pod, "new.example") == MACHINES

    Path("resolv.conf").write_text(f"nameserver {CHANGING}\nnameserver {MACHINES}\n")
    eventually("the node follows the file", lambda: resolve(pod, "www.example") == CHANGING)
    looping.add(CHANGING)
    assert resolve(pod, "looped.example") == MACHINES
    await_event(node, "DNSForwardingLoop", f"skipping a resolver: {CHANGING}:53")

    looping.remove(CHANGING)
    eventually("the fixed resolver is used again", lambda: resolve(pod, "fixed.example") == CHANGING)


def check_bad_input(node: Machine, pod: Host) -> None:
    configure({"stubDomains": f"corp.example {LOOPING}"})
    await_event(node, "DNSForwardingLoop", f"{LOOPING}:53 forwards queries for corp.example")
    assert has_settings(pod)

    patch = json.dumps({"data": {"hosts": "192.0.2.8 registry.example\n192.0.2.300 db.example"}})
    refusal = attempt("kubectl", "-n", "kube-system", "patch", "configmap", "quorate-dns", "-p", patch).stderr
    assert 'hosts, line 2: invalid address "192.0.2.300"' in refusal, refusal
    assert has_settings(pod)


def check_restarts(member: Machine, node: Machine, pod: Host) -> None:
    assert member.process and node.process
    command = Path(f"/proc/{node.process.pid}/cmdline").read_text().split("\0")[1:-1]
    saved = next(Path(node.name).rglob("dns-config.json"))
    standby = saved.with_name("dns-standby").read_text()

    member.process.send_signal(signal.SIGSTOP)
    node.stop(signal.SIGKILL)
    assert has_settings(pod), "the standby has the last good settings"

    node.spawn(*command)
    eventually("the agent takes over without the API", lambda: not is_running(standby))
    assert has_settings(pod)
    member.process.send_signal(signal.SIGCONT)

    node.stop(signal.SIGKILL)
    saved.write_text("{")
    configure(SETTINGS)
    node.spawn(*command)
    await_event(node, "UnreadableDNSConfig", "dns-config.json")
    eventually("the damaged file is replaced", lambda: saved.read_text() != "{")
    assert json.loads(saved.read_text()) == SETTINGS


def is_running(process: str) -> bool:
    with contextlib.suppress(OSError):
        return bool(Path(f"/proc/{process}/cmdline").read_bytes())
    return False


def check_refusal(quorate: str) -> None:
    """Upstream API servers do not let nodes read the ConfigMap."""
    patch = {"metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}, "subjects": []}
    kubectl("-n", "kube-system", "patch", "rolebinding", "quorate:dns-config-reader", "--type=merge", "-p", json.dumps(patch))
    node = Machine(3, quorate)
    start_resolver(node, MACHINES)
    node.start()

    log = Path(f"{node.name}.log")
    eventually("the node is refused", lambda: "may not read the ConfigMap" in log.read_text())
    assert resolve(node, "www.example") == MACHINES
    assert [" INFO " in line for line in log.read_text().splitlines() if "configmap" in line.lower()] == [True]


def main(quorate: str) -> None:
    member, node = Machine(1, quorate), Machine(2, quorate)
    for address in [MACHINES, CHOSEN, COMPANY, LOOPING, CHANGING]:
        start_resolver(node, address)
    Path("resolv.conf").write_text(f"nameserver {MACHINES}\n")
    member.start(f"--listen={API}")
    node.start()

    pod = node.pod("client", {})
    eventually("cluster names resolve", lambda: resolve(pod, API_NAME) == API_ADDRESS)
    check_pipelining(node, pod)
    check_loops_of_the_machine(node, pod)

    configure(SETTINGS)
    eventually("the ConfigMap is in force", lambda: has_settings(pod))
    check_bad_input(node, pod)
    check_restarts(member, node, pod)

    kubectl("-n", "kube-system", "delete", "configmap", "quorate-dns")
    await_event(node, "DNSConfigApplied", "the default DNS settings")
    eventually("the defaults are in force", lambda: resolve(pod, "registry.example") == CHANGING)
    check_refusal(quorate)


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0])
