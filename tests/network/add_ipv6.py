"""An IPv4 cluster is upgraded under running pods, then gets IPv6: add_ipv6.py QUORATE IMAGES [OLDER PROGRAM] (as root)"""

import signal

from lan import API, Machine, apply, eventually, get, kubectl, lan

RANGES = ["--cluster-cidr=10.244.0.0/16,fd00:10:244::/56", "--service-cidr=10.96.0.0/16,fd00:10:96::/112"]


def main(quorate: str, older: str) -> None:
    one, two = Machine(1, older), Machine(2, older)
    one.start(f"--listen={API}")
    two.start()
    a, denied = one.pod("a", {"name": "a"}), one.pod("denied", {})
    two.pod("b", {"app": "b"}, [{"containerPort": 8080, "hostPort": 8001}])
    service = apply("Service", "b", {"selector": {"app": "b"}, "ports": [{"port": 8080}]})["spec"]["clusterIP"]
    peers = [{"podSelector": {"matchLabels": {"name": "a"}}}, {"ipBlock": {"cidr": "172.30.0.0/24"}}]
    apply("NetworkPolicy", "b", {"podSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"from": peers}]})
    eventually("the policy is in force", lambda: a.ask(service, 8080) and denied.is_dropped(service, 8080))

    def restart(machine: Machine, *flags: str) -> None:
        machine.stop(signal.SIGKILL)
        machine.program = quorate
        machine.run("nft add rule ip quorate nat_postrouting counter")
        machine.start(*flags)
        eventually("the rules are loaded", lambda: "counter" not in machine.run("nft list table ip quorate"))
        assert is_served()

    def is_served() -> bool:
        assert a.ask(service, 8080) == ["b", a.addresses[0]]
        assert one.ask(two.addresses[0], 8001)[0] == "b"
        return denied.is_dropped(service, 8080)

    restart(two)
    restart(one, f"--listen={API}")
    for machine in (one, two):
        assert "ip6" not in machine.run("nft list tables")
        assert "quorate-vxlan" not in machine.run("ip link")
        assert machine.run("cat /proc/sys/net/ipv6/conf/all/forwarding") == "0\n"

    restart(one, f"--listen={API}", *RANGES)
    eventually("Services get IPv6", lambda: apply("Service", "six", {"ipFamilies": ["IPv6"], "ports": [{"port": 80}]}))
    assert get("node/n2")["spec"]["podCIDRs"] == ["10.244.1.0/24"]
    kubectl("delete", "pod/b")
    two.stop(signal.SIGINT)
    kubectl("delete", "node/n2")
    two.start()
    assert len(two.pod("b", {"app": "b"}).addresses) == 2
    eventually("the pods of an IPv4 node reach a dual-stack one", lambda: a.ask(service, 8080))


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0], programs[-1])
