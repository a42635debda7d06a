"""A dual-stack cluster of two nodes: dual_stack.py QUORATE IMAGES [PROGRAM OF A THIRD, OLDER NODE] (as root)

Beyond upstream's [Feature:IPv6DualStack] tests, which `make e2e` runs, it covers policies, firewalls and encryption.
"""

import ipaddress
import itertools
import signal
from dataclasses import dataclass
from functools import partial
from typing import Any

from lan import Host, Machine, apply, condition, eventually, get, kubectl, lan

MEMBER_FLAGS = [
    "--cluster-cidr=10.244.0.0/16,fd00:10:244::/56",
    "--service-cidr=10.96.0.0/16,fd00:10:96::/112",
    "--load-balancer=nodes",
    "--listen=[::]:6443",
    "--tls-san=fd00:30::11",
]
PROTOCOLS = ["TCP", "UDP"]
FAMILIES = [0, 1]


@dataclass
class Cluster:
    outside: Host
    one: Machine
    two: Machine
    #: On the first node, like `a`.
    client: Host
    a: Host
    b: Host


def service(name: str, app: str = "web", port: int = 80, **spec: Any) -> Any:
    ports = [{"name": it.lower(), "protocol": it, "port": port, "targetPort": 8080} for it in PROTOCOLS]
    return apply("Service", name, {"selector": {"app": app}, "ports": ports, **spec})["spec"]


def reaches(client: Host, address: str, port: int, wanted: set[str], protocol: str = "TCP") -> None:
    eventually(
        f"{client.name} reaches {sorted(wanted)} at {address} {protocol} {port}",
        lambda: {client.ask(address, port, protocol)[0] for _ in range(20)} == wanted,
    )


def dropped(client: Host, address: str, port: int = 8080) -> None:
    eventually(f"{client.name} does not reach {address} {port}", lambda: client.is_dropped(address, port))


def addresses(c: Cluster) -> None:
    for number, machine in enumerate([c.one, c.two]):
        node = get(f"node/{machine.name}")
        assert node["spec"]["podCIDRs"] == [f"10.244.{number}.0/24", ["fd00:10:244::/64", "fd00:10:244:1::/64"][number]]
        assert [it["address"] for it in node["status"]["addresses"] if it["type"] == "InternalIP"] == machine.addresses
    status = get("pod/b")["status"]
    assert c.b.addresses == [status["podIP"], "fd00:10:244:1::2"]
    assert [it["ip"] for it in status["hostIPs"]] == c.two.addresses
    for (source, target), family in itertools.product(itertools.permutations([c.client, c.a, c.b], 2), FAMILIES):
        reaches(source, target.addresses[family], 8080, {target.name})
        assert source.ask(target.addresses[family], 8080)[1] == source.addresses[family]
    c.outside.serve(9000)
    assert c.b.ask(c.outside.addresses[1], 9000)[1] == c.two.addresses[1], "it leaves with the node's address"
    assert c.outside.ask(c.two.addresses[1], 8001)[0] == c.outside.ask(c.two.addresses[0], 8001)[0] == "b"
    assert c.outside.ask(c.two.addresses[1], 8002)[0] == "b"
    assert "https://[fd00:30::11]:6443" in kubectl("config", "view"), "kubectl reaches the API over IPv6"


def families(c: Cluster) -> None:
    assert service("plain")["ipFamilies"] == ["IPv4"]
    for wanted in [["IPv4"], ["IPv6"], ["IPv4", "IPv6"], ["IPv6", "IPv4"]]:
        name, policy = "-".join(wanted).lower(), "RequireDualStack" if wanted[1:] else "SingleStack"
        spec = service(name, ipFamilies=wanted, ipFamilyPolicy=policy)
        assert ["IPv6" if ":" in address else "IPv4" for address in spec["clusterIPs"]] == wanted
        for address in spec["clusterIPs"]:
            reaches(c.client, address, 80, {"a", "b"})
        endpoints = {it["ip"] for it in get(f"endpoints/{name}")["subsets"][0]["addresses"]}
        assert endpoints == {pod.addresses[wanted[0] == "IPv6"] for pod in (c.a, c.b)}
    assert kubectl("exec", "client", "--", "wget", "-qO-", f"http://[{c.b.addresses[1]}]:8000/hostname").strip() == "b"
    assert c.b.addresses[1] in kubectl("exec", "b", "--", "cat", "/etc/hosts")
    service("headless", clusterIP="None", ipFamilyPolicy="RequireDualStack")
    six = get("service/ipv6")["spec"]["clusterIP"]
    for kind, name, answer in [
        ("AAAA", "ipv6.default.svc.cluster.local", six),
        ("AAAA", "headless.default.svc.cluster.local", c.b.addresses[1]),
        ("PTR", ipaddress.ip_address(six).reverse_pointer, "ipv6.default.svc.cluster.local"),
    ]:
        eventually(f"{kind} of {name}", partial(resolves, kind, name, answer))


def resolves(kind: str, name: str, answer: str) -> bool:
    return answer in kubectl("exec", "client", "--", "nslookup", f"-type={kind}", name)


def services(c: Cluster) -> None:
    spec = service("web", type="LoadBalancer", ipFamilyPolicy="RequireDualStack", externalIPs=["fd00:31::1"])
    sticky = service("sticky", ipFamilies=["IPv6"], sessionAffinity="ClientIP")["clusterIP"]
    on_host = c.two.pod("host", {"app": "host"}, hostNetwork=True)
    assert on_host.addresses == c.two.addresses
    hosted = service("host", "host", ipFamilies=["IPv6"])["clusterIP"]
    for port in spec["ports"]:
        protocol = port["protocol"]
        for client in [c.client, c.a, c.one]:
            reaches(client, spec["clusterIPs"][1], 80, {"a", "b"}, protocol)
            reaches(client, c.one.addresses[1], port["nodePort"], {"a", "b"}, protocol)
            reaches(client, hosted, 80, {"host"}, protocol)
        reaches(c.client, "fd00:31::1", 80, {"a", "b"}, protocol)
        reaches(c.outside, c.two.addresses[1], port["nodePort"], {"a", "b"}, protocol)
        reaches(c.outside, c.two.addresses[1], 80, {"a", "b"}, protocol)
        assert len({c.client.ask(sticky, 80, protocol)[0] for _ in range(20)}) == 1
    assert c.client.ask(c.b.addresses[1], 8080, size=1 << 20)
    eventually("large datagrams pass", lambda: [c.client.ask(spec["clusterIPs"][1], 80, "UDP", 2000) for _ in range(20)])

    local = service("local", port=81, type="LoadBalancer", ipFamilies=["IPv6"], externalTrafficPolicy="Local")
    reaches(c.outside, c.two.addresses[1], 81, {"b"})
    assert c.outside.ask(c.two.addresses[1], 81)[1] == c.outside.addresses[1]
    assert c.outside.run(f"curl -sf --noproxy '*' 'http://[{c.two.addresses[1]}]:{local['healthCheckNodePort']}'")
    node_port = spec["ports"][0]["nodePort"]
    kubectl("annotate", "service/web", "quorate.io/node-port-source-ranges=172.30.0.0/24")
    dropped(c.outside, c.two.addresses[1], node_port)
    kubectl("annotate", "--overwrite", "service/web", "quorate.io/node-port-source-ranges=fd00:30::1/128")
    reaches(c.outside, c.two.addresses[1], node_port, {"a", "b"})

    flow = partial(c.client.ask, spec["clusterIPs"][1], 80, "UDP", source_port=5000)
    leaving = flow()[0]
    kubectl("label", f"pod/{leaving}", "app-")
    eventually("a UDP flow leaves a removed endpoint", lambda: flow()[0] != leaving)
    reaches(c.client, spec["clusterIPs"][1], 80, {"a", "b"} - {leaving})
    kubectl("label", f"pod/{leaving}", "app=web")


def policies(c: Cluster) -> None:
    def isolate_b(**rules: Any) -> None:
        kinds = [kind.capitalize() for kind in rules]
        apply("NetworkPolicy", "b", {"podSelector": {"matchLabels": {"name": "b"}}, "policyTypes": kinds, **rules})

    peer = {"podSelector": {"matchLabels": {"name": "a"}}}
    isolate_b(ingress=[{"from": [peer], "ports": [{"port": "echo"}]}])
    for family in FAMILIES:
        dropped(c.client, c.b.addresses[family])
        reaches(c.a, c.b.addresses[family], 8080, {"b"})
    isolate_b(ingress=[{"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}])
    dropped(c.a, c.b.addresses[1])
    isolate_b(ingress=[{"from": [{"ipBlock": {"cidr": "::/0", "except": [f"{c.a.addresses[1]}/128"]}}]}])
    reaches(c.client, c.b.addresses[1], 8080, {"b"})
    dropped(c.a, c.b.addresses[1])
    dropped(c.client, c.b.addresses[0])
    isolate_b(egress=[{"to": [peer]}])
    for target in [c.client.addresses[1], c.two.addresses[1]]:
        dropped(c.b, target)
    reaches(c.b, c.a.addresses[1], 8080, {"a"})
    reaches(c.b, get("service/ipv6")["spec"]["clusterIP"], 80, {"a", "b"})


def repairs(c: Cluster) -> None:
    """Runs with the last policy in force."""
    c.two.stop(signal.SIGKILL)
    reaches(c.a, c.b.addresses[1], 8080, {"b"})
    c.two.run(f"nft flush ruleset; ip link delete quorate-vxlan; ip route delete {c.b.addresses[1]}")
    c.two.start(f"--node-ipv6={c.two.addresses[1]}")
    reaches(c.outside, c.two.addresses[1], 8002, {"b"})
    reaches(c.b, c.a.addresses[1], 8080, {"a"})
    dropped(c.b, c.client.addresses[1])
    kubectl("delete", "networkpolicy/b")
    c.one.run("nft delete table ip6 quorate; ip link set quorate-vxlan down; ip6tables -P FORWARD DROP")
    reaches(c.client, get("service/ipv6")["spec"]["clusterIP"], 80, {"a", "b"})
    c.two.run("nft 'add table ip wall { chain in { type filter hook input priority -20; udp dport 8472 drop; }; }'")
    eventually("a blocked tunnel is reported", lambda: condition("node/n1", "VXLANBlocked")["status"] == "True")
    c.two.run("nft delete table ip wall")
    eventually("the report ends", lambda: condition("node/n1", "VXLANBlocked")["status"] == "False")


def without_default_route(c: Cluster) -> None:
    c.one.run("ip -6 route delete default")
    reaches(c.one, get("service/ipv6")["spec"]["clusterIP"], 80, {"a", "b"})
    reaches(c.one, get("service/host")["spec"]["clusterIP"], 80, {"host"})
    late = service("late", ipFamilies=["IPv6"])["clusterIP"]
    reaches(c.one, late, 80, {"a", "b"})
    kubectl("delete", "service/late")
    eventually("the route goes with its Service", lambda: late not in c.one.run("ip -6 route"))
    c.one.run(f"ip -6 route add default via {c.outside.addresses[1]}")
    eventually("a default route replaces the others", lambda: "fd00:10:96:" not in c.one.run("ip -6 route"))


def doctor(c: Cluster) -> None:
    def finding(pods: str) -> str:
        lines = c.two.run(f"{c.two.program} doctor --data-dir n2 --cluster-cidr 10.244.0.0/16,{pods} || true")
        return next(line for line in lines.splitlines() if line.split()[1] == "IPv6")

    assert finding("fd00:10:244::/56").startswith("ok")
    assert "fd00:30::/64 overlaps" in finding("fd00:30::/56")


def older_node(c: Cluster, three: Machine) -> None:
    three.start()
    old = three.pod("old", {"app": "web"})
    assert len(old.addresses) == 1
    four, six = get("service/web")["spec"]["clusterIPs"]
    reaches(c.client, four, 80, {"a", "b", "old"})
    reaches(old, four, 80, {"a", "b", "old"})
    reaches(c.client, six, 80, {"a", "b"})
    assert three.addresses[0] not in c.one.run("nft list set ip quorate_vxlan senders")
    kubectl("delete", "pod/old")
    three.stop(signal.SIGINT)
    kubectl("delete", "node/n3")


def encryption(c: Cluster) -> None:
    c.two.stop(signal.SIGKILL)
    c.two.start(f"--node-ipv6={c.two.addresses[1]}", "--encrypt-pod-traffic")
    eventually("IPv4 uses WireGuard", lambda: "quorate-wg" in c.one.run(f"ip route get {c.b.addresses[0]}"))
    reaches(c.client, c.b.addresses[0], 8080, {"b"})
    reaches(c.client, c.b.addresses[1], 8080, {"b"})
    counters = "udp dport 8472 counter; ip6 daddr fd00:10:244::/56 counter; ip6 saddr fd00:10:244::/56 counter"
    for machine in [c.one, c.two]:
        machine.run(f"nft 'add table netdev tap {{ chain in {{ type filter hook ingress device eth0 priority 0; {counters}; }}; }}'")
    for source, target in [(c.client, c.b), (c.b, c.a)]:
        assert source.ask(target.addresses[1], 8080, size=1 << 18) == [target.name, source.addresses[1]]
    c.two.stop(signal.SIGKILL)
    c.two.run("ip link delete quorate-wg || true; ip link delete quorate-vxlan")
    dropped(c.b, c.a.addresses[1])
    for machine in [c.one, c.two]:
        assert machine.run("nft list table netdev tap").count("packets 0 ") == 3, "nothing travels in clear text"


def main(outside: Host, quorate: str, older: list[str]) -> None:
    one, two = Machine(1, quorate), Machine(2, quorate)
    one.start(f"--node-ipv6={one.addresses[1]}", *MEMBER_FLAGS)
    two.start(f"--node-ipv6={two.addresses[1]}")
    assert two.run("cat /proc/sys/net/ipv6/conf/eth0/accept_ra") == "2\n", "a learned default route stays"
    ports = [
        {"name": "echo", "containerPort": 8080, "hostPort": 8001},
        {"containerPort": 8080, "hostPort": 8002, "hostIP": two.addresses[1]},
    ]
    client, a = one.pod("client", {}), one.pod("a", {"app": "web", "name": "a"})
    cluster = Cluster(outside, one, two, client, a, two.pod("b", {"app": "web", "name": "b"}, ports))
    for step in [addresses, families, services, policies, repairs, without_default_route, doctor]:
        step(cluster)
    for program in older:
        older_node(cluster, Machine(3, program))
    encryption(cluster)
    one.stop(signal.SIGINT)
    assert "quorate" not in one.run("nft list tables; ip address; ip6tables -S"), "a node that stops leaves nothing"


if __name__ == "__main__":
    with lan() as (router, programs):
        main(router, programs[0], programs[1:])
