"""MetalLB, from its own manifest, moves an address between nodes: metallb.py QUORATE IMAGES METALLB-FOLDER (as root)

One client is on the nodes' LAN and one behind its router. The times are printed, not asserted.
"""

import contextlib
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.commands import attempt
from lan import (
    API,
    SILENCE,
    Host,
    Machine,
    apply,
    eventually,
    get,
    kubectl,
    lan,
    run,
    until,
)

EXAMPLE = Path(__file__).resolve().parents[2] / "examples/metallb/pool.yaml"
#: The first address of the example's pool.
ADDRESS = "172.30.0.200"
PORT = 8080
#: So many answers in a row show that a lost endpoint is avoided too.
STREAK = 20
ARP = 0x0806
#: The fixed header of a request for an IPv4 address on Ethernet.
ARP_REQUEST = bytes.fromhex("0001 0800 06 04 0001")
#: Unused on the LAN.
PROBE_SOURCE = "172.30.0.199"


def behind(router: Host) -> Host:
    client = Host("remote", "/run/netns/remote", ["172.31.0.2"])
    run("ip", "netns", "add", client.name)
    router.run(
        "ip link add wan up type veth peer name eth0 netns remote; ip address add 172.31.0.1/24 dev wan;"
        "echo 1 >/proc/sys/net/ipv4/ip_forward"
    )
    client.run("ip link set eth0 up; ip address add 172.31.0.2/24 dev eth0; ip route add default via 172.31.0.1")
    return client


def install(folder: str) -> None:
    kubectl("apply", "--server-side", "-f", f"{folder}/metallb-native.yaml")
    for workload in ("deployment/controller", "daemonset/speaker"):
        eventually(f"{workload} is ready", lambda workload=workload: kubectl("-n", "metallb-system", "rollout", "status", workload, "--timeout=20s"))
    eventually("the webhook admits the pool", lambda: kubectl("apply", "-f", EXAMPLE))

    overlapping = EXAMPLE.read_text().split("---")[0].replace("name: lan", "name: other")
    eventually("the webhook refuses an overlap", lambda: "overlaps" in attempt("kubectl", "create", "--dry-run=server", "-f", "-", stdin=overlapping).stderr)


def holder(machines: list[Machine]) -> Machine | None:
    """The one machine that answers ARP for the address. After a partition, two do until their speakers have met again."""
    wanted = socket.inet_aton(ADDRESS)
    senders = set()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link, contextlib.suppress(TimeoutError):
        link.bind(("lan", ARP))
        request = ARP_REQUEST + link.getsockname()[4] + socket.inet_aton(PROBE_SOURCE) + bytes(6) + wanted
        link.sendto(request, ("lan", ARP, 0, 0, b"\xff" * 6))

        end = time.monotonic() + SILENCE
        while (left := end - time.monotonic()) > 0:
            link.settimeout(left)
            packet = link.recv(64)
            if packet[14:18] == wanted:
                senders.add(packet[8:14].hex(":"))

    return next((machine for machine in machines if senders == {machine.run("ip -brief link show eth0").split()[2]}), None)


def await_all_pods(client: Host, pods: list[Host]) -> None:
    eventually("every pod answers", lambda: len({client.ask(ADDRESS, PORT)[0] for _ in range(STREAK)}) == len(pods))


def await_service(what: str, clients: list[Host]) -> None:
    start = time.monotonic()

    def streak(client: Host) -> float:
        client.ask(ADDRESS, PORT)
        first_answer = time.monotonic()
        for _ in range(STREAK):
            client.ask(ADDRESS, PORT)
        return first_answer - start

    with ThreadPoolExecutor() as pool:
        seconds = pool.map(lambda client: until(what, lambda: streak(client)), clients)
        print(f"ok: {what}:", ", ".join(f"{client.name} after {taken:.1f} s" for client, taken in zip(clients, seconds)), flush=True)


def lose_holder(what: str, router: Host, workers: list[Machine], clients: list[Host]) -> None:
    lost = eventually("a worker holds the address", lambda: holder(workers))
    router.run(f"ip link set {lost.name} nomaster")
    await_service(f"{what}: {lost.name} is cut off, and the address moves", clients)
    eventually("the other worker holds it", lambda: holder(workers) not in (None, lost))

    router.run(f"ip link set {lost.name} master lan")
    eventually("the address returns", lambda: holder(workers) is lost)
    await_service(f"{lost.name} serves again", clients)


def main(router: Host, quorate: str, folder: str) -> None:
    member, *workers = (Machine(number, quorate) for number in (1, 2, 3))
    clients = [Machine(4, quorate), behind(router)]
    archives = f"--image-archives={folder}/controller.tar,{folder}/speaker.tar"

    # The controller starts on the member, which is never cut off and so must not hold the address.
    member.start(f"--listen={API}", archives)
    kubectl("label", "node", member.name, "node.kubernetes.io/exclude-from-external-load-balancers=")
    install(folder)
    for worker in workers:
        worker.start(archives)
    pods = [worker.pod(f"web-{worker.name}", {"app": "web"}) for worker in workers]
    speakers = ["-n", "metallb-system", "get", "daemonset/speaker", "-o", "jsonpath={.status.numberReady}"]
    eventually("three speakers are ready", lambda: kubectl(*speakers) == "3")

    service = {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": PORT}]}
    apply("Service", "web", service)
    eventually("the Service has the address", lambda: get("service/web")["status"]["loadBalancer"]["ingress"][0]["ip"] == ADDRESS)
    await_service("clients, nodes and pods reach it", [*clients, member, *pods])
    await_all_pods(clients[-1], pods)

    apply("Service", "web", service | {"externalTrafficPolicy": "Local"})
    eventually("with Local, pods see the clients' addresses", lambda: all(client.ask(ADDRESS, PORT)[1] == client.addresses[0] for client in clients))
    lose_holder("Local", router, workers, clients)

    apply("Service", "web", service | {"externalTrafficPolicy": "Cluster"})
    await_all_pods(clients[-1], pods)
    lose_holder("Cluster", router, workers, clients)

    await_all_pods(clients[-1], pods)
    member.stop(signal.SIGKILL)
    lose_holder("without the API", router, workers, clients)


if __name__ == "__main__":
    with lan() as (outside, paths):
        main(outside, *paths)
