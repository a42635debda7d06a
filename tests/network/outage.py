"""The network repairs or avoids broken paths, and restarts without the API: outage.py QUORATE IMAGES (as root)"""

import signal
import socket
import time
from dataclasses import dataclass
from pathlib import Path

from lan import (
    API,
    SILENCE,
    Host,
    Machine,
    apply,
    condition,
    eventually,
    get,
    kubectl,
    lan,
    run,
)

#: So many connections in a row reach one of two endpoints only by a chance of one in a million.
IN_A_ROW = 20
NODE_PORT = 30080
FLAGS = ("--encrypt-pod-traffic", "--pod-mtu=1400")
EXTERNAL = ["198.51.100.2", "2001:db8::2"]
FORWARDING = "/proc/sys/net/ipv4/ip_forward"


@dataclass
class Cluster:
    """`client` and `isolated` run on `node`. The Service has the pod `near` on `member` and `far` on `peer`."""

    member: Machine
    node: Machine
    peer: Machine
    client: Host
    isolated: Host
    far: Host
    service: str
    token: str

    def await_endpoints(self, what: str, *pods: str) -> None:
        eventually(what, lambda: {self.client.ask(self.service, 8080)[0] for _ in range(IN_A_ROW)} == set(pods))

    def spawn(self, machine: Machine) -> None:
        """Starts an agent that detects its address, without waiting for the API."""
        machine.spawn("node", "--join", API, "--token", self.token, *machine.common_flags(), *FLAGS)


def addresses(machine: Machine, kind: str) -> list[str]:
    return [it["address"] for it in get(f"node/{machine.name}")["status"]["addresses"] if it["type"] == kind]


def block(machine: Machine, match: str) -> None:
    chain = f"chain in {{ type filter hook input priority -20; {match} drop; }}"
    machine.run("nft -f -", stdin=f"table ip blocked {{\n{chain}\n}}\n")


def resolve(client: Host, server: str, name: str) -> bytes:
    question = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    with client.open(server, socket.SOCK_DGRAM) as udp:
        udp.settimeout(SILENCE)
        udp.sendto(bytes.fromhex("0001 0100 0001 0000 0000 0000") + question + bytes.fromhex("00 0001 0001"), (server, 53))
        return udp.recv(512)


def start(quorate: str) -> Cluster:
    member, node, peer = (Machine(number, quorate) for number in range(1, 4))
    member.start(f"--listen={API}", *FLAGS)
    node.start(*FLAGS, "--localhost-node-ports", f"--node-external-ip={','.join(EXTERNAL)}")
    peer.start(*FLAGS)

    admitted = [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]
    apply("NetworkPolicy", "isolated", {"podSelector": {"matchLabels": {"app": "isolated"}}, "ingress": admitted})
    ports = [{"port": 8080, "nodePort": NODE_PORT}]
    service = apply("Service", "web", {"type": "NodePort", "selector": {"app": "web"}, "ports": ports})["spec"]["clusterIP"]

    member.pod("near", {"app": "web"})
    pods = node.pod("client", {}), node.pod("isolated", {"app": "isolated"}), peer.pod("far", {"app": "web"})
    cluster = Cluster(member, node, peer, *pods, service, run(quorate, "token", "create").strip())
    cluster.await_endpoints("both pods serve", "near", "far")
    return cluster


def flags_take_effect(cluster: Cluster) -> None:
    eventually("the Node lists its external addresses", lambda: addresses(cluster.node, "ExternalIP") == EXTERNAL)
    eventually("the node port answers on localhost", lambda: cluster.node.ask("127.0.0.1", NODE_PORT, size=100_000))
    assert not cluster.peer.run(f"ss -Hltn sport {NODE_PORT}"), "only with the flag"


def udp_flows_move_at_every_address(cluster: Cluster, outside: Host) -> None:
    cluster.node.run("ip address add 172.30.0.99/32 dev eth0")
    ports = [{"port": 8080, "nodePort": NODE_PORT + 1, "protocol": "UDP"}]

    def answering() -> str:
        return outside.ask("172.30.0.99", NODE_PORT + 1, "UDP", source_port=4000)[0]

    cluster.node.pod("old", {"app": "old"})
    apply("Service", "logs", {"type": "NodePort", "selector": {"app": "old"}, "ports": ports})
    eventually("a UDP flow enters at a second address", lambda: answering() == "old")
    apply("Service", "logs", {"type": "NodePort", "selector": {"app": "web"}, "ports": ports})
    eventually("it moves to the new endpoints", lambda: answering() != "old")


def settings_are_repaired(cluster: Cluster) -> None:
    peer = cluster.peer
    for setting in [FORWARDING, "/proc/sys/net/ipv4/conf/quorate-wg/forwarding"]:
        peer.run(f"echo 0 >{setting}")
        cluster.await_endpoints(f"{setting} is restored", "near", "far")

    peer.run("ip link set quorate-wg mtu 1500")
    eventually("the tunnel follows --pod-mtu", lambda: "mtu 1340" in peer.run("ip link show quorate-wg"))

    # The mount covers this machine's setting alone, and a second /proc still reaches it.
    peer.run(f"mkdir /run/proc; mount -t proc proc /run/proc; mount --bind -o ro {FORWARDING} {FORWARDING}")
    peer.run(f"echo 0 >/run{FORWARDING}")
    eventually("what cannot be repaired is reported", lambda: FORWARDING in condition("node/n3", "Ready")["message"])
    assert condition("node/n3", "Ready")["status"] == "False"

    peer.run(f"umount {FORWARDING} /run/proc")
    eventually("the node is Ready again", lambda: condition("node/n3", "Ready")["status"] == "True")
    cluster.await_endpoints("its pod serves again", "near", "far")


def a_broken_path_is_avoided(cluster: Cluster) -> None:
    block(cluster.peer, "udp dport 51871")
    began = time.monotonic()
    cluster.await_endpoints("a node whose tunnel is blocked is avoided", "near")
    print(f"that took {time.monotonic() - began:.1f} s")
    assert condition("pod/far", "Ready")["status"] == "True", "the control plane sees nothing wrong"

    block(cluster.node, "ip protocol icmp")
    cluster.peer.run("nft flush chain ip blocked in; nft add rule ip blocked in tcp dport 10250 drop")
    cluster.await_endpoints("a node of which only the pods answer is used", "near", "far")
    for machine in [cluster.node, cluster.peer]:
        machine.run("nft delete table ip blocked")


def a_forwarding_firewall_is_avoided(cluster: Cluster) -> None:
    """A NetworkPolicy that silences the probed pod does not count as one."""
    def await_probes() -> None:
        chain = "chain in { type filter hook prerouting priority 0; ip ttl 1 ip saddr %s counter; }"
        cluster.peer.run("nft -f -", stdin=f"table ip rounds {{\n{chain % get('node/n2')['spec']['podCIDR']}\n}}\n")
        eventually("five rounds of probes pass", lambda: int(cluster.peer.run("nft list table ip rounds").split("packets ")[1].split()[0]) >= 5)
        cluster.peer.run("nft delete table ip rounds")

    isolation = get("networkpolicy/isolated")["spec"]
    kubectl("delete", "networkpolicy", "isolated")
    await_probes()
    cluster.peer.run("nft -f -", stdin="table ip blocked {\nchain through { type filter hook forward priority 0; policy drop; }\n}\n")
    began = time.monotonic()
    cluster.await_endpoints("a node that drops forwarded packets is avoided", "near")
    print(f"that took {time.monotonic() - began:.1f} s")
    cluster.peer.run("nft delete table ip blocked")
    cluster.await_endpoints("it is used again", "near", "far")

    apply("NetworkPolicy", "isolated", {"podSelector": {}, "ingress": [{"ports": [{"port": 8080}]}]})
    await_probes()
    cluster.await_endpoints("a node whose pods became isolated is used", "near", "far")
    apply("NetworkPolicy", "isolated", isolation)


def the_tunnel_outlives_its_agent(cluster: Cluster, stop: signal.Signals) -> None:
    peer = cluster.peer
    peer.stop(stop)
    eventually(f"a pod answers after {stop.name} of its agent", lambda: cluster.client.ask(cluster.far.addresses[0], 8080))
    eventually("it reaches others", lambda: cluster.far.ask(cluster.client.addresses[0], 8080))

    cluster.spawn(peer)
    # The socket of the kernel's WireGuard has no process.
    holder = f"pid={peer.process and peer.process.pid}," if "tun type" in peer.run("ip -d link show quorate-wg") else ":51871"
    eventually("the next agent has the tunnel", lambda: holder in peer.run("ss -Hlunp sport 51871"))
    cluster.await_endpoints("the pod still serves", "near", "far")


def a_new_address_is_followed(cluster: Cluster) -> None:
    peer = cluster.peer
    peer.stop(signal.SIGKILL)
    peer.run("ip link delete quorate-wg")
    cluster.spawn(peer)
    cluster.await_endpoints("the agent runs without --node-address", "near", "far")

    peer.run("ip -4 address flush dev eth0; ip address add 172.30.0.23/24 dev eth0; ip route add default via 172.30.0.1")
    eventually("the agent exits with an error", lambda: peer.process and peer.process.poll())
    cluster.spawn(peer)
    eventually("the Node has the new address", lambda: addresses(peer, "InternalIP") == ["172.30.0.23"])
    cluster.await_endpoints("the same pod serves again", "near", "far")


def the_agent_restarts_without_the_api(cluster: Cluster) -> None:
    node = cluster.node
    isolated = cluster.isolated.addresses[0]
    dns = kubectl("get", "--namespace=kube-system", "service/kube-dns", "-o", "jsonpath={.spec.clusterIP}")
    state = Path(node.name, "node/network")

    run("ip", "link", "set", cluster.member.name, "nomaster")
    cluster.await_endpoints("the member's machine is avoided", "far")
    eventually("the caches are written", lambda: len(list(state.glob("*.cache"))) == 3)

    node.stop(signal.SIGKILL)
    node.run("nft flush ruleset; ip link delete quorate-wg")
    (state / "addresses" / isolated).write_text("")
    cluster.spawn(node)
    cluster.await_endpoints("Services and the tunnel return, and the dead node stays avoided", "far")
    eventually("the policy returns, despite a damaged address record", lambda: cluster.client.is_dropped(isolated, 8080))
    eventually("it still admits its peers", lambda: cluster.far.ask(isolated, 8080))
    expected = socket.inet_aton(cluster.service)
    eventually("names resolve", lambda: expected in resolve(cluster.client, dns, "web.default.svc.cluster.local"))

    run("ip", "link", "set", cluster.member.name, "master", "lan")
    eventually("external addresses go with their flag", lambda: not addresses(node, "ExternalIP"))
    apply("NetworkPolicy", "isolated", {"podSelector": {}, "ingress": [{}]})
    eventually("changes arrive again", lambda: cluster.client.ask(isolated, 8080))
    cluster.await_endpoints("both pods serve again", "near", "far")


def main(outside: Host, quorate: str) -> None:
    cluster = start(quorate)
    flags_take_effect(cluster)
    udp_flows_move_at_every_address(cluster, outside)
    settings_are_repaired(cluster)
    a_broken_path_is_avoided(cluster)
    a_forwarding_firewall_is_avoided(cluster)
    the_tunnel_outlives_its_agent(cluster, signal.SIGKILL)
    the_tunnel_outlives_its_agent(cluster, signal.SIGTERM)
    a_new_address_is_followed(cluster)
    the_agent_restarts_without_the_api(cluster)


if __name__ == "__main__":
    with lan() as (router, programs):
        main(router, programs[0])
