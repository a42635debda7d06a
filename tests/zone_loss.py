"""Three zones in routed subnets, a member and a node in each, a Service under load; the leader's zone is lost and returns.

    quorate-cluster --nodes 3 --zones-apart 20 --member-flags=--zone-failover -- python3 -B tests/zone_loss.py QUORATE
"""

import http.client
import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness.commands import run
from harness.waiting import Waiter

DEADLINE = 120
NODE_PORT = 30080
# Larger than a packet, so that a wrong MTU shows.
PAGE = "x" * 20_000
ZONES = range(3)

wait = Waiter(DEADLINE, pause=0.3, tolerate=(AssertionError,))


def kubectl(zone, *words, stdin=None):
    return run("kubectl", f"--server=https://172.31.{zone + 1}.{11 + zone}:6443", "--request-timeout=5s", *words, stdin=stdin)


def items(zone, path):
    return json.loads(kubectl(zone, "get", "--raw", path))["items"]


def condition(item, kind):
    return next((own for own in item["status"].get("conditions", []) if own["type"] == kind), {})


def serving(zone):
    """The ready pods by name, with their zones."""
    pods = items(zone, "/api/v1/namespaces/default/pods")
    ready = [pod for pod in pods if condition(pod, "Ready").get("status") == "True" and "deletionTimestamp" not in pod["metadata"]]
    return {pod["metadata"]["name"]: int(pod["spec"]["nodeName"][-1]) - 1 for pod in ready}


def status():
    return json.loads(run(sys.argv[1], "status", "--output", "json"))


class Load:
    """Requests to the Service through the nodes of some zones, and writes through their members."""

    def __init__(self, zones):
        self.answers, self.written, self.over = [], [], threading.Event()
        work = [(self.fetch, zone) for zone in zones] + [(self.write, zones[0])]
        self.threads = [threading.Thread(target=target, args=[zone], daemon=True) for target, zone in work]
        for thread in self.threads:
            thread.start()

    def fetch(self, zone):
        while not self.over.wait(0.05):
            began, connection = time.monotonic(), http.client.HTTPConnection(f"172.31.{zone + 1}.{101 + zone}", NODE_PORT, timeout=1)
            try:
                connection.request("GET", "/")
                pod, _address, page = connection.getresponse().read().decode().split()
                self.answers.append((began, pod if page == PAGE else None))
            except (OSError, ValueError, http.client.HTTPException):
                self.answers.append((began, None))
            connection.close()

    def write(self, zone):
        while not self.over.wait(0.5):
            name = f"write-{time.monotonic_ns()}"
            try:
                kubectl(zone, "create", "configmap", name)
                self.written.append(name)
            except AssertionError:
                pass

    def pods(self):
        """Who has answered the last requests; `None` stands for a failure."""
        return {pod for _, pod in self.answers[-40:]}

    def end(self):
        self.over.set()
        for thread in self.threads:
            thread.join()


def deploy():
    labels = {"app": "web"}
    spread = {"topologyKey": "topology.kubernetes.io/zone", "labelSelector": {"matchLabels": labels}, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": "Honor"}
    pod = {"terminationGracePeriodSeconds": 1, "topologySpreadConstraints": [spread], "containers": [{"name": "web", "image": "quorate/probe:1", "args": ["serve", "80", PAGE]}]}
    spec = {"replicas": 3, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    kubectl(0, "create", "--validate=false", "-f", "-", stdin=json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}))
    kubectl(0, "create", "service", "nodeport", "web", "--tcp=80", f"--node-port={NODE_PORT}")
    wait("a pod in each zone", lambda: sorted(serving(0).values()) == list(ZONES))
    return serving(0)


def members_reach_pods(pods):
    """As they reach webhooks."""

    def reaches(zone, pod):
        wait(f"member {zone} to reach {pod}", lambda: PAGE in kubectl(zone, "get", "--raw", f"/api/v1/namespaces/default/pods/{pod}:80/proxy/"))

    with ThreadPoolExecutor() as pool:
        list(pool.map(reaches, *zip(*[(zone, pod) for zone in ZONES for pod in pods])))


def blocked_vxlan_is_reported(zone):
    def conditions():
        return [condition(node, "VXLANBlocked") for node in items(zone, "/api/v1/nodes")]

    run("nft", "add table ip firewall; add chain ip firewall forward { type filter hook forward priority 0; }; add rule ip firewall forward udp dport 8472 drop")
    wait("every node to report it", lambda: all("allow UDP port 8472" in own.get("message", "") for own in conditions()))
    run("nft", "delete table ip firewall")
    wait("the conditions to clear", lambda: all(own["status"] == "False" for own in conditions()))


def main():
    pods = deploy()
    members_reach_pods(pods)
    lost = "abc".index(status()["leader"])
    others = [zone for zone in ZONES if zone != lost]
    load = Load(others)
    # Nodes judge only peers that have answered a probe; these take up to two periods of 2 s to begin.
    wait("every pod to answer for a while", lambda: len(load.answers) > 100 and load.pods() == set(pods))

    run("ip", "link", "set", f"zone{lost}", "down")
    lost_at, written = time.monotonic(), len(load.written)
    wait("writes to go on", lambda: len(load.written) > written + 1)
    wait("a request to fail", lambda: None in load.pods())
    wait("the Service to avoid the lost zone", lambda: None not in load.pods())
    assert serving(others[0]) == pods, "the nodes' probes were no faster than the control plane"
    wait("the lost pod's replacement", lambda: len(now := serving(others[0])) == 3 and lost not in now.values())
    replaced = time.monotonic() - lost_at
    avoided = max(began for began, pod in load.answers if pod is None and began < lost_at + 30) - lost_at

    run("ip", "link", "set", f"zone{lost}", "up")
    wait("the zone's node", lambda: all(condition(node, "Ready")["status"] == "True" for node in items(lost, "/api/v1/nodes")))
    wait("the lost pod's end", lambda: len(items(lost, "/api/v1/namespaces/default/pods")) == 3)
    load.end()
    stored = {item["metadata"]["name"] for item in items(lost, "/api/v1/namespaces/default/configmaps")}
    assert stored >= set(load.written), "an acknowledged write is lost"
    members_reach_pods(serving(lost))
    if "--long" in sys.argv:
        blocked_vxlan_is_reported(lost)
    print(f"zone loss: the last request failed after {avoided:.1f} s, and the pod was replaced after {replaced:.1f} s")


main()
