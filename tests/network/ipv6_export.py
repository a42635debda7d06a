"""An IPv6 Service is exported from one dual-stack cluster to another: ipv6_export.py QUORATE IMAGES (as root)"""

import os
from pathlib import Path
from typing import Any

from harness.commands import spawn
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

RANGES = ["--cluster-cidr=10.244.0.0/16,fd00:10:244::/56", "--service-cidr=10.96.0.0/16,fd00:10:96::/112"]
PORTS = [{"port": 80, "targetPort": 8080}]


def use(cluster: str) -> None:
    os.environ["KUBECONFIG"] = str(Path(f"{cluster}.kc").resolve())


def start_hub(quorate: str, outside: Host) -> None:
    words = f"up --hub --data-dir hub --listen {outside.addresses[0]}:7000 --kubeconfig hub.kc".split()
    spawn("hub.log", quorate, *words, append=True, env={"PATH": os.environ["PATH"]})
    use("hub")
    eventually("the hub is ready", lambda: kubectl("get", "--raw", "/readyz"))


def imported(family: str) -> Any:
    spec = get("serviceimport/web")["spec"]
    return spec["ipFamilies"] == [family] and spec["ips"][0]


def main(outside: Host, quorate: str) -> None:
    start_hub(quorate, outside)
    one, two = Machine(1, quorate), Machine(2, quorate)
    for machine in (one, two):
        use(machine.name)
        machine.up(f"--listen={machine.addresses[0]}:6443", f"--node-ipv6={machine.addresses[1]}", *RANGES)
        use("hub")
        run(quorate, "federation", "join", machine.name, "--member-kubeconfig", f"{machine.name}.kc")

    use("n2")
    two.pod("b", {"app": "web"})
    apply("Service", "web", {"selector": {"app": "web"}, "ports": PORTS, "ipFamilies": ["IPv6"]})
    eventually("the Service is exported", lambda: apply("ServiceExport", "web", {}))
    eventually("the export is ready", lambda: condition("serviceexport/web", "Ready")["status"] == "True")
    gateway = next(it["spec"] for it in get("services")["items"] if it["spec"]["type"] == "NodePort")
    node_port = gateway["ports"][0]["nodePort"]

    use("n1")
    client = one.pod("client", {})
    address = eventually("the import has an IPv6 address", lambda: imported("IPv6"))
    eventually("the other cluster's pod answers", lambda: client.ask(address, 80)[0] == "b")
    assert address in kubectl("exec", "client", "--", "nslookup", "-type=AAAA", "web.default.svc.clusterset.local")
    assert outside.is_dropped(two.addresses[1], node_port), "the node port admits only the other cluster"

    use("n2")
    kubectl("annotate", "serviceexport/web", "federation.quorate.io/preserve-source=true")
    eventually("the pod sees the other cluster's node", lambda: client.ask(address, 80) == ["b", one.addresses[1]])
    manifest = get("service/web")
    for field in ["clusterIP", "clusterIPs"]:
        del manifest["spec"][field]
    kubectl("delete", "service/web")
    apply("Service", "web", manifest["spec"] | {"ipFamilies": ["IPv4"]})
    use("n1")
    address = eventually("the import follows a change of the family", lambda: imported("IPv4"))
    eventually("the pod answers over IPv4", lambda: client.ask(address, 80)[0] == "b")


if __name__ == "__main__":
    with lan() as (router, programs):
        main(router, programs[0])
