"""IPv6-only clusters on machines without IPv4: ipv6_only.py QUORATE IMAGES (as root)"""

import os
import signal
import subprocess
from functools import partial
from pathlib import Path

from dual_stack import PROTOCOLS, dropped, reaches, resolves, service
from lan import (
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

RANGES = ["--cluster-cidr=fd00:10:244::/56", "--service-cidr=fd00:10:96::/112"]


def machine(number: int, quorate: str) -> Machine:
    made = Machine(number, quorate)
    made.drop_ipv4()
    return made


def move_to_other_subnet(member: Machine, router: Host) -> None:
    router.run("ip address add fd00:32::1/64 dev lan nodad; sysctl -qw net.ipv6.conf.all.forwarding=1")
    member.addresses = ["fd00:32::2"]
    member.run(
        "sysctl -qw net.ipv6.conf.eth0.accept_redirects=0; ip -6 route flush default; ip address flush dev eth0 scope global;"
        "ip address add fd00:32::2/64 dev eth0 nodad; ip route add default via fd00:32::1"
    )


def refusal(host: Machine, *words: str) -> str:
    command = ["nsenter", f"--net={host.namespace}", host.program, *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 1, done.stderr
    return done.stderr


def addresses(outside: Host, two: Machine, client: Host, b: Host) -> None:
    assert get("node/n2")["spec"]["podCIDRs"] == ["fd00:10:244:1::/64"]
    assert b.addresses == ["fd00:10:244:1::2"] and get("pod/b")["status"]["hostIP"] == two.addresses[0]
    assert "eth0" not in b.run("ip -4 address; ip -4 route")
    reaches(client, b.addresses[0], 8080, {"b"})
    assert client.ask(b.addresses[0], 8080, size=1 << 20) == ["b", client.addresses[0]]
    outside.serve(9000)
    assert b.ask(outside.addresses[1], 9000)[1] == two.addresses[0], "it leaves with the node's address"
    assert outside.ask(two.addresses[0], 8001)[0] == "b"


def services(outside: Host, one: Machine, client: Host) -> None:
    spec = service("web", type="NodePort")
    assert spec["ipFamilies"] == ["IPv6"]
    for port, protocol in zip(spec["ports"], PROTOCOLS, strict=True):
        for source in [client, one]:
            reaches(source, spec["clusterIP"], 80, {"a", "b"}, protocol)
        reaches(outside, one.addresses[0], port["nodePort"], {"a", "b"}, protocol)
    assert "nameserver fd00:10:96::a" in kubectl("exec", "client", "--", "cat", "/etc/resolv.conf")
    eventually("DNS answers over IPv6", lambda: resolves("AAAA", "web.default.svc.cluster.local", spec["clusterIP"]))
    assert kubectl("exec", "client", "--", "sh", "-c", "echo $KUBERNETES_SERVICE_HOST").strip() == "fd00:10:96::1"
    assert client.run("curl -sf --noproxy '*' --cacert pki/ca.crt 'https://[fd00:10:96::1]/readyz'") == "ok"


def member_reaches_pods() -> None:
    apply("Service", "pages", {"selector": {"name": "b"}, "ports": [{"port": 80, "targetPort": 8000}]})
    for target in ["pods/b:8000", "services/pages:80"]:
        path = f"/api/v1/namespaces/default/{target}/proxy/hostname"
        assert eventually(f"the member reaches {target}", partial(kubectl, "get", "--raw", path)).strip() == "b"


def policy_and_restart(two: Machine, client: Host, a: Host, b: Host, join: list[str]) -> None:
    allowed = [{"from": [{"podSelector": {"matchLabels": {"name": "a"}}}]}]
    apply("NetworkPolicy", "b", {"podSelector": {"matchLabels": {"name": "b"}}, "ingress": allowed})
    dropped(client, b.addresses[0])
    two.stop(signal.SIGKILL)
    reaches(a, b.addresses[0], 8080, {"b"})
    assert "fd00:10:96::1" in b.run("busybox nslookup -type=AAAA kubernetes.default.svc.cluster.local fd00:10:96::a")
    two.run(f"nft flush ruleset; ip link delete quorate-vxlan; ip route delete {b.addresses[0]}")
    two.launch(join)
    reaches(a, b.addresses[0], 8080, {"b"})
    dropped(client, b.addresses[0])
    kubectl("delete", "networkpolicy/b")


def blocked_tunnel(two: Machine) -> None:
    two.run("nft 'add table ip6 wall { chain in { type filter hook input priority -20; udp dport 8472 drop; }; }'")
    eventually("a blocked tunnel is reported", lambda: condition("node/n1", "VXLANBlocked")["status"] == "True")
    two.run("nft delete table ip6 wall")
    eventually("the report ends", lambda: condition("node/n1", "VXLANBlocked")["status"] == "False")


def all_in_one(alone: Machine) -> None:
    """The node's address and the API's need no flag."""
    assert "IPv6 ranges alone" in refusal(alone, "up", "--data-dir=refused")
    assert "need IPv4" in refusal(alone, "up", "--data-dir=refused", "--encrypt-pod-traffic", *RANGES)
    os.environ["KUBECONFIG"] = str(Path("alone.kc").resolve())
    alone.up(f"--listen=[{alone.addresses[0]}]:6443", *RANGES)
    alone.pod("single", {})
    assert kubectl("exec", "single", "--", "wget", "-qO-", "http://[::1]:8000/hostname").strip() == "single"


def main(outside: Host, quorate: str) -> None:
    member, one, two = machine(3, quorate), machine(1, quorate), machine(2, quorate)
    move_to_other_subnet(member, outside)
    api = f"[{member.addresses[0]}]:6443"
    start = ["up", "--runtime=none", "--data-dir=member", "--pki-dir=pki", f"--listen={api}", "--kubeconfig=kubeconfig"]
    run(quorate, "pki", "create", "--dir", "pki")
    member.spawn(*start, *RANGES)
    token = eventually("the member is ready", lambda: run(quorate, "token", "create").strip())
    join = ["node", "--join", api, "--token", token]
    one.launch(join)
    two.launch(join)
    client, a = one.pod("client", {}), one.pod("a", {"app": "web", "name": "a"})
    b = two.pod("b", {"app": "web", "name": "b"}, [{"containerPort": 8080, "hostPort": 8001}])
    addresses(outside, two, client, b)
    services(outside, one, client)
    member_reaches_pods()
    policy_and_restart(two, client, a, b, join)
    blocked_tunnel(two)
    for host in [one, two, member]:
        host.stop(signal.SIGINT)
        left = host.run("nft list tables; ip address; ip -6 route")
        assert "quorate" not in left and "fd00:10:" not in left, f"{host.name} has left something: {left}"
    for other in [[], ["--cluster-cidr=fd00:99::/56", RANGES[1]]]:
        assert "was created with fd00:10:244::/56" in refusal(member, *start, *other)
    all_in_one(machine(4, quorate))


if __name__ == "__main__":
    with lan() as (router, programs):
        main(router, programs[0])
