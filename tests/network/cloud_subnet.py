"""Two nodes in a subnet that checks addresses: cloud_subnet.py QUORATE IMAGES [PROGRAM OF THE SECOND NODE] (as root)"""

import re
import signal

from lan import (
    API,
    Host,
    Machine,
    apply,
    condition,
    eventually,
    get,
    kubectl,
    lan,
)

LABEL = "quorate.io/vxlan"
#: Three times as many as a fallback takes.
PROBES = 24


def labelled() -> list[str]:
    return [node["metadata"]["name"] for node in get("nodes")["items"] if LABEL in node["metadata"]["labels"]]


def filter_port(machine: Machine, rules: str) -> None:
    """Replaces the rules of the machine's port, which the machine's own firewall cannot undo."""
    chain = f"chain port {{ type filter hook ingress device eth0 priority 0; {rules}; }}"
    table = "table netdev fabric"
    machine.run("nft -f -", stdin=f"{table}\ndelete {table}\n{table} {{\n{chain}\n}}\n")


def await_probes(machine: Machine, what: str) -> None:
    def count() -> int:
        return int(re.findall(r"packets (\d+)", machine.run("nft list table netdev fabric"))[0])

    start = count()
    eventually(what, lambda: count() >= start + PROBES)


def main(quorate: str, other: str) -> None:
    one, two = Machine(1, quorate), Machine(2, other)
    one.start(f"--listen={API}")
    two.start()
    a, b = one.pod("a", {}), two.pod("b", {"app": "b"})
    service = apply("Service", "b", {"selector": {"app": "b"}, "ports": [{"port": 8080}]})["spec"]["clusterIP"]
    eventually("pods meet", lambda: a.ask(b.addresses[0], 8080))

    probes = "ip ttl 1 counter"
    for what, rule in [
        ("without ICMP", "ip protocol icmp drop"),
        ("with port 10250 for nodes only", "ip daddr 172.30.0.0/24 ip saddr != 172.30.0.0/24 tcp dport 10250 drop"),
    ]:
        for machine in (one, two):
            filter_port(machine, f"{probes}; {rule}")
        await_probes(two, f"a network {what} is probed")
        assert not labelled()
        assert not condition("node/n1", "DirectRoutingBlocked")

    for machine in (one, two):
        filter_port(machine, probes)
    two.run("ip route add blackhole 10.0.0.0/8")
    await_probes(two, "a node with a blackhole route is probed")
    assert not labelled()
    two.run("ip route del blackhole 10.0.0.0/8")

    check = f"ip daddr != {two.addresses[0]} drop"
    filter_port(two, check)
    assert a.is_dropped(b.addresses[0], 8080)
    assert eventually("pods meet again", lambda: a.ask(b.addresses[0], 8080)) == ["b", a.addresses[0]]
    eventually("a node reaches a Service", lambda: one.ask(service, 8080))
    eventually("no condition stays", lambda: condition("node/n2", "DirectRoutingBlocked")["status"] == "False")
    filter_port(two, f"udp dport 8472 counter; {check}")
    await_probes(two, "the tunnel is probed")
    assert labelled(), "the fallback lasts"

    filter_port(two, f"udp dport 8472 drop; {check}")
    kubectl("label", "nodes", "--all", f"{LABEL}-")
    eventually("VXLAN is tried again", labelled)
    eventually("a blocked tunnel is given up", lambda: not labelled())
    eventually(
        "the condition names both causes",
        lambda: "blocked too" in condition("node/n2", "DirectRoutingBlocked")["message"],
    )
    filter_port(two, "accept")
    eventually("the direct route works once the check is off", lambda: a.ask(b.addresses[0], 8080))
    if quorate == other:
        narrow_network(one, two, a)


def narrow_network(one: Machine, two: Machine, a: Host) -> None:
    """The settings for a network that drops the default VXLAN port, and has a low MTU."""
    for machine in (one, two):
        machine.stop(signal.SIGKILL)
        machine.start("--pod-mtu=1400", *([f"--listen={API}"] if machine is one else []))
        filter_port(machine, "udp dport 8472 drop; udp dport 4789 counter")
    kubectl("label", "nodes", "--all", f"{LABEL}=always", "quorate.io/vxlan-port=4789")
    c = two.pod("c", {})
    assert "mtu 1400" in c.run("ip link show eth0")
    eventually("the tunnel leaves room for its headers", lambda: "mtu 1350" in one.run("ip link show quorate-vxlan"))
    eventually("a large request passes", lambda: a.ask(c.addresses[0], 8080, size=1 << 18))
    assert "packets 0 " not in two.run("nft list table netdev fabric"), "it has used the other port"


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0], programs[-1])
