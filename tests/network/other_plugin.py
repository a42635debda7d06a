"""Our policies and Services on the bridges of Debian's CNI plugins: other_plugin.py QUORATE IMAGES (as root)"""

import json
import signal
from pathlib import Path
from typing import Any

from dual_stack import dropped, reaches, resolves, service
from lan import Host, Machine, apply, eventually, get, kubectl, lan, run


def start(machine: Machine, number: int, *flags: str) -> None:
    ranges = [[{"subnet": f"10.200.{number}.0/24"}], [{"subnet": f"fd00:200:{number}::/64"}]]
    ipam = {"type": "host-local", "dataDir": f"/var/lib/cni-{number}", "ranges": ranges}
    bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipam": ipam}
    folder = Path(f"net-{number}").resolve()
    folder.mkdir(exist_ok=True)
    (folder / "pods.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}))
    machine.start("--without=pod-network", "--cni-bin-dir=/usr/lib/cni", f"--cni-conf-dir={folder}", *flags)


def isolate_pod(name: str, **rules: Any) -> None:
    kinds = [kind.capitalize() for kind in rules]
    apply("NetworkPolicy", name, {"podSelector": {"matchLabels": {"name": name}}, "policyTypes": kinds, **rules})


def ingress(near: Host, far: Host, target: Host, node: Machine) -> None:
    for allowed, other in [(near, far), (far, near)]:
        isolate_pod("target", ingress=[{"from": [{"podSelector": {"matchLabels": {"name": allowed.name}}}]}])
        for address in target.addresses:
            dropped(other, address)
            reaches(allowed, address, 8080, {"target"})
    link_local = target.run("ip -6 -brief address show dev eth0 scope link").split()[2].split("/")[0]
    fetch = f"curl -s --noproxy '*' -m 2 'http://[{link_local}%25eth0]:8000/hostname' || echo $?"
    assert near.run(fetch).strip() == "28", "a link-local address is no way round the policy"
    reaches(node, target.addresses[0], 8080, {"target"})
    cluster_ip = service("web")["clusterIP"]
    reaches(far, cluster_ip, 80, {"target"})
    reaches(target, cluster_ip, 80, {"target"})
    dropped(near, cluster_ip, 80)


def egress_from_the_start(one: Machine, near: Host) -> None:
    dns = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}
    isolate_pod("client", egress=[{"to": [dns]}])
    script = f"if timeout 2 wget -qO- http://{near.addresses[0]}:8000/hostname; then exit 1; fi"
    first = {"name": "first", "image": "busybox:1", "command": ["sh", "-c", script]}
    client = one.pod("client", {"name": "client"}, initContainers=[first])
    assert get("pod/client")["status"]["initContainerStatuses"][0]["restartCount"] == 0, "its first packet is filtered"
    eventually("DNS is allowed", lambda: resolves("A", "web.default.svc.cluster.local", "10.96."))
    dropped(client, one.addresses[0], 6443)
    kubectl("delete", "pod/client")
    eventually("its address is released", lambda: client.addresses[0] not in one.run("nft list table inet quorate_policy"))


def main(quorate: str) -> None:
    one, two = Machine(1, quorate), Machine(2, quorate)
    for machine, number, peer in [(one, 2, two), (two, 1, one)]:
        machine.run(f"ip route add 10.200.{number}.0/24 via {peer.addresses[0]}; sysctl -qw net.ipv6.conf.all.forwarding=1")
        machine.run(f"ip route add fd00:200:{number}::/64 via {peer.addresses[1]}")
    # The node must still get its IPv4 address into its certificate, which `kubectl exec` needs.
    listen = f"--listen=[{one.addresses[1]}]:6443"
    start(one, 1, listen)
    start(two, 2)
    near, far = one.pod("near", {"name": "near"}), two.pod("far", {"name": "far"})
    target = one.pod("target", {"name": "target", "app": "web"})
    ingress(near, far, target, one)
    egress_from_the_start(one, near)
    one.stop(signal.SIGKILL)
    one.run("nft flush ruleset")
    reaches(near, target.addresses[0], 8080, {"target"})
    start(one, 1, listen)
    dropped(near, target.addresses[0])
    reaches(far, target.addresses[0], 8080, {"target"})
    assert "by pods' addresses" in run("sh", "-c", f"{quorate} doctor --data-dir n1 --without pod-network || true")


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0])
