"""Measures the time from a change of a NetworkPolicy to its enforcement.

    quorate-cluster --members 1 --nodes 1 -- python3 bench/policy.py [POLICIES [PODS [CHANGES]]]

Every policy selects a real pod on the one node and admits its own group of the other pods, which have an address and
never run. A change moves the open port of one pod and names a new group; it is enforced when that port answers.
"""

import select
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from harness.api import Api
from harness.commands import run

NAMESPACES = 10
PROBE_EVERY = 0.002
DEADLINE = 120
POLICIES = "/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies"
PODS = "/api/v1/namespaces/{}/pods"

kubectl = partial(run, "kubectl", show_stderr=True)


def add_pod(api: Api, namespace: str, name: str, labels: dict[str, str], **spec: Any) -> None:
    spec = {"containers": [{"name": "c", "image": "quorate/probe:1"}], "terminationGracePeriodSeconds": 0, **spec}
    api.call("POST", PODS.format(namespace), {"metadata": {"name": name, "labels": labels}, "spec": spec})


def add_peer(api: Api, number: int, groups: int) -> None:
    namespace, name = f"bench-{number % NAMESPACES}", f"peer-{number}"
    add_pod(api, namespace, name, {"group": str(number // NAMESPACES % groups)}, schedulerName="none")
    status = {"podIP": f"10.200.{number // 250}.{number % 250 + 1}"}
    api.call("PATCH", f"{PODS.format(namespace)}/{name}/status", {"status": status})


def policy_spec(group: int, port: int, *more_peers: Any) -> Any:
    peers = [{"podSelector": {"matchLabels": {"group": str(group)}}}, *more_peers]
    return {"podSelector": {"matchLabels": {"role": "server"}}, "ingress": [{"from": peers, "ports": [{"port": port}]}]}


def await_answer(address: str, port: int) -> None:
    """A refusal is an answer too: the packet has reached the pod."""
    deadline = time.monotonic() + DEADLINE
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            probe.setblocking(False)
            probe.connect_ex((address, port))
            if select.select([], [probe], [], PROBE_EVERY)[1]:
                return
    raise TimeoutError(f"no answer from {address}:{port}")


def measure(api: Api, policies: int, pods: int, changes: int) -> list[float]:
    groups = max(policies // NAMESPACES, 1)
    for namespace in (f"bench-{number}" for number in range(NAMESPACES)):
        kubectl("create", "namespace", namespace)
        kubectl("wait", "-n", namespace, "--for=create", "serviceaccount/default")
        add_pod(api, namespace, "server", {"role": "server"})
    kubectl("wait", "-A", "--for=condition=Ready", "pod", "-l", "role=server", f"--timeout={DEADLINE}s")

    def add_policy(number: int) -> None:
        body = {"metadata": {"name": f"p{number // NAMESPACES}"}, "spec": policy_spec(number // NAMESPACES, 80)}
        api.call("POST", POLICIES.format(f"bench-{number % NAMESPACES}"), body)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: add_peer(api, number, groups), range(pods)))
        list(pool.map(add_policy, range(policies)))
    address = api.call("GET", PODS.format("bench-0") + "/server")["status"]["podIP"]
    times = []
    # The first change waits for the node to catch up, and does not count.
    for change in range(changes + 1):
        port = 1000 + change
        peers = [{"podSelector": {"matchLabels": {"change": str(change)}}}, {"ipBlock": {"cidr": "0.0.0.0/0"}}]
        began = time.monotonic()
        api.call("PATCH", POLICIES.format("bench-0") + "/p0", {"spec": policy_spec(change % groups, port, *peers)})
        await_answer(address, port)
        times.append((time.monotonic() - began) * 1000)
    return sorted(times[1:])


def main() -> None:
    given = [int(word) for word in sys.argv[1:]]
    policies, pods, changes = given + [1000, 5000, 200][len(given) :]
    with subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert proxy.stdout
            port = int(proxy.stdout.readline().rsplit(":", 1)[1])
            times = measure(Api(f"127.0.0.1:{port}", DEADLINE), policies, pods, changes)
        finally:
            proxy.terminate()
    p50, p99 = (times[(len(times) * share + 99) // 100 - 1] for share in (50, 99))
    print(f"{policies} policies, {pods} pods, {changes} changes: p50 {p50:.0f} ms, p99 {p99:.0f} ms")


if __name__ == "__main__":
    main()
