"""Three members share an address under faults: virtual_ip.py QUORATE IMAGES [--figures | --short] (as root)

Raft has a network of its own, so a member can lose its clients and its peers separately. With --figures, only the time
until the address serves again after each of those two faults is measured. With --short, the only fault is that the holder
loses power. IMAGES is not read.
"""

import base64
import contextlib
import http.client
import os
import re
import signal
import socket
import ssl
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from lan import PATIENCE, Machine, eventually, lan, run, until

ADDRESS = "172.30.0.100"
FOREIGN = "in use outside this cluster"
UNHELD = "no member holds the virtual IP"
HOLDING = "holding the virtual IP"
FIGURE_RUNS = 3


class Member(Machine):
    def __init__(self, number: int, program: str) -> None:
        super().__init__(number, program)
        self.peer = f"172.31.0.1{number}"
        self.plug(f"{self.name}-raft", "raft", "eth1", self.peer)

    def plug(self, port: str, bridge: str, interface: str, address: str) -> None:
        run("ip", "link", "add", port, "master", bridge, "up", "type", "veth", "peer", "name", interface, "netns", self.name)
        self.run(f"ip address add {address}/24 dev {interface}; ip link set {interface} up")

    def server(self, *flags: str, address: str = ADDRESS) -> None:
        common = f"--name {self.name} --data-dir {self.name} --pki-dir pki --without scheduler,controllers,routes"
        self.spawn("server", *common.split(), "--listen", f"{self.addresses[0]}:6443", "--virtual-ip", address, *flags)

    def join(self) -> None:
        members = ",".join(f"n{number}=172.31.0.1{number}:2380" for number in (1, 2, 3))
        self.server("--listen-peer", f"{self.peer}:2380", "--initial-members", members)

    def holds(self) -> bool:
        return f" {ADDRESS}/32" in self.run("ip -4 -o address")

    def log(self) -> str:
        return Path(f"{self.name}.log").read_text()

    def has_problem(self) -> bool:
        log = self.log()
        return log.rfind("cannot serve the virtual IP") > max(log.rfind("can serve the virtual IP"), log.rfind("member started"))


Fault = Callable[[Member], contextlib.AbstractContextManager[None]]


class Cluster:
    def __init__(self, quorate: str) -> None:
        self.quorate = quorate
        run("ip", "link", "add", "raft", "up", "type", "bridge")
        self.members = [Member(number, quorate) for number in (1, 2, 3)]
        run(quorate, "pki", "create", "--dir", "pki")
        run(quorate, "kubeconfig", "--pki-dir", "pki", "--server", f"https://{ADDRESS}:6443", "--out", "kubeconfig")

        for name, data in re.findall(r'([\w-]+)-data"?: "?([\w+/=]+)', Path("kubeconfig").read_text()):
            Path(name).write_bytes(base64.b64decode(data))
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.load_verify_locations("certificate-authority")
        self.tls.load_cert_chain("client-certificate", "client-key")

    def accepts_write(self, timeout: float = 5) -> bool:
        with contextlib.closing(http.client.HTTPConnection(ADDRESS, 6443)) as client:
            client.sock = socket.create_connection((ADDRESS, 6443), timeout / 5)
            client.sock.settimeout(timeout)
            client.sock = self.tls.wrap_socket(client.sock, server_hostname=ADDRESS)
            body = '{"metadata": {"generateName": "write-"}}'
            client.request("POST", "/api/v1/namespaces/default/configmaps", body, {"Content-Type": "application/json"})
            return client.getresponse().status == 201

    def holders(self) -> list[Member]:
        return [member for member in self.members if member.holds()]

    def logged(self, text: str) -> int:
        return sum(member.log().count(text) for member in self.members)

    def status(self, member: Member) -> str:
        Path("direct").write_text(Path("kubeconfig").read_text().replace(ADDRESS, member.addresses[0]))
        return run(self.quorate, "status", "--kubeconfig", "direct")

    def settle(self) -> Member:
        def only_holder() -> Member | None:
            found = self.holders()
            if len(found) != 1 or any(member.has_problem() for member in self.members):
                return None
            return found[0] if self.status(found[0]).count(" follower ") == 2 and self.accepts_write() else None

        return until("one member of a healthy cluster serves the address", only_holder)

    def await_takeover(self, old: Member, why: str) -> None:
        eventually(f"the address moves after {why}", lambda: not old.holds() and len(self.holders()) == 1 and self.accepts_write())


@contextlib.contextmanager
def port_set(port: str, broken: str, repaired: str) -> Iterator[None]:
    run("ip", "link", "set", port, broken)
    yield
    run("ip", "link", "set", port, *repaired.split())


@contextlib.contextmanager
def stopped(member: Member, how: signal.Signals) -> Iterator[None]:
    member.stop(how)
    yield
    member.join()


@contextlib.contextmanager
def paused(member: Member) -> Iterator[None]:
    assert member.process
    member.process.send_signal(signal.SIGSTOP)
    yield
    member.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def powered_off(member: Member) -> Iterator[None]:
    with FAULTS["loses its peers"](member), FAULTS["loses its link"](member), stopped(member, signal.SIGKILL):
        yield


FAULTS: dict[str, Fault] = {
    "loses its link": lambda member: port_set(member.name, "down", "up"),
    "loses its peers": lambda member: port_set(f"{member.name}-raft", "nomaster", "master raft"),
    "loses the LAN, but not its carrier": lambda member: port_set(member.name, "nomaster", "master lan"),
    "loses power": powered_off,
    "is killed": lambda member: stopped(member, signal.SIGKILL),
    "stalls": paused,
    "shuts down": lambda member: stopped(member, signal.SIGTERM),
}


def print_figures(cluster: Cluster) -> None:
    print("| the virtual IP accepts a write after its holder | median | longest |\n|---|---|---|")
    for name in ("loses its link", "loses its peers"):
        gaps = []
        for _ in range(FIGURE_RUNS):
            # Fresh processes, since repeated hand-overs are damped.
            for member in cluster.members:
                member.join()
            with FAULTS[name](cluster.settle()):
                began = time.monotonic()
                until("a write", lambda: cluster.accepts_write(timeout=0.25), pause=0.01)
                gaps.append(time.monotonic() - began)
            for member in cluster.members:
                member.stop(signal.SIGKILL)
            until("the address expires", lambda: not cluster.holders())
        print(f"| {name} | {statistics.median(gaps):.2f} s | {max(gaps):.2f} s |", flush=True)


def refuses_wrong_addresses(member: Member) -> None:
    for address, why in [("10.1.1.1", "no interface of this machine is in its subnet"), (member.addresses[0], "this machine's own")]:
        member.server(address=address)
        assert member.process and member.process.wait(PATIENCE) == 1
        assert why in member.log()


def starts_beside_an_owner(cluster: Cluster, owner: Member) -> None:
    owner.run(f"ip address add {ADDRESS}/32 dev eth0")
    for member in cluster.members:
        member.join()

    mac = owner.run("ip -brief link show eth0").split()[2]
    eventually("the log warns, and names the owner", lambda: cluster.logged(f"{FOREIGN}, by {mac}") and cluster.logged(UNHELD))
    eventually("so does the status", lambda: mac in cluster.status(cluster.members[0]))
    assert not cluster.logged(HOLDING)
    owner.run(f"ip address delete {ADDRESS}/32 dev eth0")


def survives_faults(cluster: Cluster) -> None:
    cluster.settle()
    conflicts = cluster.logged(FOREIGN)
    for name, fault in FAULTS.items():
        holder = cluster.settle()
        with fault(holder):
            cluster.await_takeover(holder, f"its holder {name}")
    assert cluster.logged(FOREIGN) == conflicts, "a deposed member counted as foreign"


def fails_over(cluster: Cluster) -> None:
    for member in cluster.members:
        member.join()

    holder = cluster.settle()
    with powered_off(holder):
        cluster.await_takeover(holder, "its holder loses power")
    cluster.settle()
    print("ok: the member returns, and one member holds the address", flush=True)


def needs_a_quorum(cluster: Cluster) -> None:
    cluster.settle()
    warnings = cluster.logged(UNHELD)
    with port_set("raft", "down", "up"):
        eventually("without a quorum no member holds it", lambda: cluster.logged(UNHELD) > warnings and not cluster.holders())


def follows_interfaces(cluster: Cluster) -> None:
    cluster.settle()
    for member in cluster.members:
        run("ip", "link", "delete", member.name)
    for member in cluster.members:
        member.plug(member.name, "lan", "eth0", member.addresses[0])
    eventually("the address returns on a recreated interface", cluster.accepts_write)

    for change in ("ip link set eth0 address 02:00:00:00:00:77", f"ip address delete {ADDRESS}/32 dev eth0"):
        cluster.settle().run(change)
        eventually(f"the address returns after `{change}`", cluster.accepts_write)


def yields_to(cluster: Cluster, owner: Member, what: str) -> None:
    conflicts = cluster.logged(FOREIGN)
    owner.run(f"ip address add {ADDRESS}/24 dev eth0")
    eventually(f"the holder yields to {what}", lambda: cluster.logged(FOREIGN) > conflicts and not cluster.holders())
    owner.run(f"ip address delete {ADDRESS}/24 dev eth0")


def a_restored_copy_yields(cluster: Cluster) -> None:
    """The copy has the MAC and IP address of a member, so only the cluster id sets it apart."""
    holder = cluster.settle()
    copy = next(member for member in cluster.members if member is not holder)
    copy.stop(signal.SIGTERM)
    run("cp", "-a", copy.name, "copy")
    run(cluster.quorate, "recover", "--data-dir", "copy")

    start = len(copy.log())
    copy.server("--data-dir", "copy")
    eventually("a restored copy leaves the address alone", lambda: FOREIGN in copy.log()[start:] and UNHELD in copy.log()[start:])
    assert HOLDING not in copy.log()[start:]

    with port_set("raft", "down", "up"):
        eventually("the copy takes the address once it is free", copy.holds)
    eventually("now the original leaves it alone", lambda: FOREIGN in cluster.status(holder))
    assert cluster.holders() == [copy]

    copy.stop(signal.SIGTERM)
    copy.join()


def check(cluster: Cluster) -> None:
    outsider = Member(4, cluster.quorate)
    refuses_wrong_addresses(outsider)
    starts_beside_an_owner(cluster, outsider)
    survives_faults(cluster)
    needs_a_quorum(cluster)

    cluster.settle()
    yields_to(cluster, outsider, "a host that appears later")
    holder = cluster.settle()
    yields_to(cluster, next(member for member in cluster.members if member is not holder), "a program on a member's machine")
    a_restored_copy_yields(cluster)
    follows_interfaces(cluster)


if __name__ == "__main__":
    # `lan` takes every argument for a path, and runs this script again.
    for mode in ("--figures", "--short"):
        if mode in sys.argv:
            sys.argv.remove(mode)
            os.environ["VIRTUAL_IP_MODE"] = mode

    with lan() as (_, programs):
        mode = os.environ.get("VIRTUAL_IP_MODE")
        if mode == "--figures":
            print_figures(Cluster(programs[0]))
        elif mode == "--short":
            fails_over(Cluster(programs[0]))
        else:
            check(Cluster(programs[0]))
