"""Measures cached DNS answers for each CPU second, beside CoreDNS: dns.py QUORATE IMAGES COREDNS (as root)

One pod asks both servers on its node in turns, for the same outside names. The CPU time is that of the whole process: for
Quorate, the node agent. CoreDNS has the cache of kubeadm's Corefile and rotates addresses, as the node does, but keeps no metrics.
DNS_BENCH_SECONDS is the length of a turn.
"""

import os
import socket
import statistics
import struct
import sys
import time
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from harness import commands
from lan import API, Host, Machine, eventually, lan, run

CLUSTER_DNS = "10.96.0.10"
PEER_PORT = 1053
#: Also the number of outstanding queries, which must fit into a socket's buffer.
NAMES = [f"host-{number}.bench.example" for number in range(64)]
ADDRESS = "192.0.2.1"
TURNS = 3
GOAL = 2.0


@dataclass
class Server:
    name: str
    address: tuple[str, int]
    process: int
    rates: list[float] = field(default_factory=list)

    def cpu_seconds(self) -> float:
        user, system = Path(f"/proc/{self.process}/stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def query(number: int, name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", number, 0x100, 1, 0, 0, 0) + labels + b"\0\0\1\0\1"


def load(pod: Host, server: Server, seconds: float) -> int:
    """Asks for all names at least once, and returns the number of answers. A lost or wrong one is an error."""
    queries = [query(number, name) for number, name in enumerate(NAMES)]
    expected = socket.inet_aton(ADDRESS)
    deadline = time.monotonic() + seconds
    answers = 0

    with pod.open(server.address[0], socket.SOCK_DGRAM) as client:
        client.settimeout(5)
        client.connect(server.address)
        while not answers or time.monotonic() < deadline:
            for packet in queries:
                client.send(packet)
            if not all(client.recv(512).endswith(expected) for _ in queries):
                raise LookupError(f"{server.name} gave a wrong answer")
            answers += len(queries)
    return answers


def start_coredns(program: str, host: Host, port: int, plugins: str) -> int:
    corefile = Path(f"Corefile-{host.name}")
    corefile.write_text(f".:{port} {{\nbind {host.addresses[0]}\n{plugins}\n}}\n")
    return commands.spawn(f"coredns-{host.name}.log", "nsenter", f"--net={host.namespace}", program, "-conf", corefile).pid


def main(outside: Host, quorate: str, coredns: str) -> int:
    Path("hosts").write_text("".join(f"{ADDRESS} {name}\n" for name in NAMES))
    Path("resolv.conf").write_text(f"nameserver {outside.addresses[0]}\n")
    start_coredns(coredns, outside, 53, "hosts hosts")

    Machine(1, quorate).start(f"--listen={API}")
    node = Machine(2, quorate)
    node.start()
    assert node.process
    pod = node.pod("client", {})

    process = start_coredns(coredns, node, PEER_PORT, "forward . /etc/resolv.conf\ncache 30\nloadbalance")
    peer = Server(run(coredns, "-version").split()[0], (node.addresses[0], PEER_PORT), process)
    ours = Server("Quorate", (CLUSTER_DNS, 53), node.process.pid)

    for server in [ours, peer] * TURNS:
        eventually(f"{server.name} has cached the names", partial(load, pod, server, 0))
        before = server.cpu_seconds()
        answers = load(pod, server, float(os.environ.get("DNS_BENCH_SECONDS", "10")))
        server.rates.append(answers / (server.cpu_seconds() - before))

    for server in [ours, peer]:
        spread = f"{min(server.rates):,.0f} to {max(server.rates):,.0f}"
        print(f"{server.name}: {statistics.median(server.rates):,.0f} cached answers for each CPU second ({spread})")
    ratio = statistics.median(ours.rates) / statistics.median(peer.rates)
    print(f"ratio {ratio:.2f}, goal {GOAL:.0f}")
    return ratio < GOAL


if __name__ == "__main__":
    with lan() as (router, programs):
        status = main(router, *programs)
    sys.exit(status)
