"""`command.py DIRECTORY`, beside a cluster whose machines all run DIRECTORY/quorate. See `command`."""

import hashlib
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

from harness.api import client_tls, send
from harness.commands import run, succeeds
from harness.waiting import Waiter

os.chdir(sys.argv[1])
DEADLINE = 180
NODE_PORT = 30080
MEMBERS = [f"172.31.0.{11 + number}" for number in range(3)]
MAPS = "/api/v1/namespaces/default/configmaps"
APPLICATION = """---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 3
      containers:
      - {name: web, image: "quorate/probe:1", args: [serve, "80", page], readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 3, selector: {matchLabels: {app: web}}}}
"""
# A pod that an eviction would end, and a workload that has no room while a node is away and is slow to become ready.
UNMOVABLE = """---
apiVersion: v1
kind: Pod
metadata: {name: once, labels: {app: once}}
spec: {nodeName: node-1, restartPolicy: Never, terminationGracePeriodSeconds: 1, containers: [{name: c, image: "quorate/probe:1", args: [serve, "80", page]}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pair}
spec:
  replicas: 3
  selector: {matchLabels: {app: pair}}
  template:
    metadata: {labels: {app: pair}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: pair}}}]
      containers:
      - {name: c, image: "quorate/probe:1", args: [serve, "80", page], readinessProbe: {tcpSocket: {port: 80}, initialDelaySeconds: 12, periodSeconds: 1}}
"""
# cap_net_raw+ep
CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)

until = Waiter(DEADLINE)


def digest(path):
    return hashlib.sha256(Path(path).read_bytes()).hexdigest()


class Client:
    """Keeps one connection, and changes members after a failure."""

    def __init__(self):
        self.tls = client_tls(Path(os.environ["KUBECONFIG"]).read_text())
        self.members, self.connection = itertools.cycle(MEMBERS), None

    def call(self, method, path, body=None):
        try:
            self.connection = self.connection or http.client.HTTPSConnection(next(self.members), 6443, context=self.tls, timeout=5)
            response = send(self.connection, method, path, body, check=False)
            text = response.read()
            if response.status < 300:
                return json.loads(text)
        except (OSError, http.client.HTTPException):
            pass
        self.connection = None
        return None


class Load:
    """Writes, and requests through the nodes that are not cordoned, as a load balancer would send them."""

    def __init__(self):
        self.written, self.answers, self.over = {}, [], threading.Event()
        self.threads = [threading.Thread(target=work, args=[Client()], daemon=True) for work in (self.write, self.fetch)]
        for thread in self.threads:
            thread.start()

    def write(self, client):
        for number in itertools.takewhile(lambda _: not self.over.wait(0.02), itertools.count()):
            if client.call("POST", MAPS, {"metadata": {"name": f"w{number}"}}):
                self.written[f"w{number}"] = time.monotonic()

    def fetch(self, client):
        nodes = []
        while not self.over.wait(0.1):
            nodes = (client.call("GET", "/api/v1/nodes") or {"items": nodes})["items"]
            for node in [own for own in nodes if not own["spec"].get("unschedulable")]:
                connection = http.client.HTTPConnection(node["status"]["addresses"][0]["address"], NODE_PORT, timeout=3)
                try:
                    connection.request("GET", "/")
                    self.answers.append(None if b"page" in connection.getresponse().read() else "a wrong page")
                except (OSError, http.client.HTTPException) as error:
                    self.answers.append(f"{time.strftime('%T')} {node['metadata']['name']}: {error!r}")
                connection.close()

    def end(self):
        self.over.set()
        for thread in self.threads:
            thread.join()


def upgrade(to, *flags):
    words = ["./old", "upgrade", f"--to={to}", f"--sha256={digest(to)}", "--snapshot=before", *flags]
    return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def ends(process, code, *wanted):
    output = process.stdout.read()
    assert process.wait() == code and all(part in output for part in wanted), output
    return output


def nodes():
    return json.loads(run("kubectl", "get", "nodes", "-o", "json"))["items"]


def node_digests():
    return {json.loads(node["metadata"]["annotations"].get("upgrade.quorate.io/state", "{}")).get("sha256") for node in nodes()}


def main():
    os.setxattr("quorate", "security.capability", CAPABILITY)
    shutil.copy("quorate", "old")
    shutil.copy("quorate", "new")
    with open("new", "ab") as new:
        new.write(b"newer")
    Path("broken").write_text(f'#!/bin/sh\n[ "$1" = version ] && exec {os.getcwd()}/old version\nexit 4\n')
    run("kubectl", "create", "-f-", stdin=APPLICATION)
    run("kubectl", "rollout", "status", "deployment/web", f"--timeout={DEADLINE}s")
    until("the nodes' states", lambda: node_digests() == {digest("old")})
    load = Load()
    until("the Service", lambda: load.answers[-20:] == [None] * 20)
    load.answers.clear()

    ends(upgrade("broken"), 1, "it runs its old binary again", "exit status: 4")
    interrupted = upgrade("new")
    next(line for line in interrupted.stdout if "is upgraded" in line)
    interrupted.kill()
    interrupted.wait()
    until("three ready members", lambda: succeeds("./old", "status", "--can-lose=member/a"))
    output = ends(upgrade("new", "--timeout=15s"), 1, "cannot be evicted", "disruption budget")
    assert len(re.findall("member . is upgraded", output)) < 3, output
    assert not any(node["spec"].get("unschedulable") for node in nodes())

    run("kubectl", "patch", "pdb/web", '--patch={"spec": {"minAvailable": 2}}')
    ends(upgrade("broken", "--machines=node-1"), 1, "node node-1: it runs its old binary")
    Path("text").write_text("no program")
    ends(upgrade("text", "--machines=node-2"), 1, "node node-2: it runs its old binary: the new binary does not start")

    run("kubectl", "create", "-f-", stdin=UNMOVABLE)
    run("kubectl", "rollout", "status", "deployment/pair", f"--timeout={DEADLINE}s")
    waiting = upgrade("new", "--machines=node-1")
    next(line for line in waiting.stdout if "waiting for pod default/once to end" in line)
    waiting.send_signal(signal.SIGINT)
    ends(waiting, 1, "interrupted")
    assert not any(node["spec"].get("unschedulable") for node in nodes())
    with subprocess.Popen(["kubectl", "get", "deployment/pair", "--watch", "-o=jsonpath={.status.readyReplicas},"], stdout=subprocess.PIPE, text=True) as watch:
        try:
            ends(upgrade("new", "--interrupt-jobs"), 0, "default/once is not moved, so it fails", "node node-3 is upgraded", "--finish")
        finally:
            watch.kill()
        counts = watch.stdout.read().split(",")[:-1]
    assert set(counts) == {"2", "3"}, counts
    assert os.getxattr("quorate", "security.capability") == os.getxattr("quorate.previous", "security.capability") == CAPABILITY
    assert node_digests() == {digest("new")} == {digest("quorate")}
    assert not any(node["spec"].get("unschedulable") for node in nodes())
    until("the warning", lambda: "quorate upgrade --finish" in run("./old", "status"))
    run("./old", "upgrade", "--finish")
    load.end()

    stored = {item["metadata"]["name"] for item in Client().call("GET", MAPS)["items"]}
    assert stored >= load.written.keys(), "an acknowledged write is lost"
    failures, gap = [own for own in load.answers if own], max(b - a for a, b in itertools.pairwise(load.written.values()))
    print(f"upgrade: {len(failures)} of {len(load.answers)} requests failed; the longest gap between {len(load.written)} writes was {gap:.2f} s")
    assert not failures, failures


main()
