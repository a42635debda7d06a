#!/usr/bin/env python3
"""Prints objects for the scheduling scripts, as a List for `kubectl create -f -`.

    objects.py nodes POOL COUNT CPU
    objects.py group NAME MIN_COUNT [CLASS]
    objects.py pods POOL NAME COUNT CPU [CLASS]     members of the PodGroup NAME
    objects.py race POOL NODES                      fills the nodes to 95 %, then 30 pods for each of four schedulers

The nodes have no agent, so the pods tolerate every taint and are deleted at once.
"""

import json
import sys
from typing import Any

Json = dict[str, Any]
HOST = "kubernetes.io/hostname"


def nodes(pool: str, count: str, cpu: str) -> list[Json]:
    amounts = {"cpu": cpu, "memory": "8Gi", "pods": "250"}
    names = [f"{pool}-{index}" for index in range(int(count))]
    status = {"capacity": amounts, "allocatable": amounts}
    return [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"pool": pool, HOST: name}}, "status": status} for name in names]


def group(name: str, min_count: str, priority_class: str = "") -> list[Json]:
    spec = {"schedulingPolicy": {"gang": {"minCount": int(min_count)}}, "disruptionMode": {"all": {}}, "priorityClassName": priority_class}
    return [{"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup", "metadata": {"name": name}, "spec": spec}]


def pod(pool: str, name: str, app: str, cpu: str, more: Json) -> Json:
    container = {"name": "main", "image": "busybox:1", "resources": {"requests": {"cpu": cpu}}}
    spec = {"containers": [container], "nodeSelector": {"pool": pool}, "tolerations": [{"operator": "Exists"}], "terminationGracePeriodSeconds": 0}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}}, "spec": spec | more}


def pods(pool: str, name: str, count: str, cpu: str, priority_class: str = "") -> list[Json]:
    more = {"schedulingGroup": {"podGroupName": name}, "priorityClassName": priority_class}
    return [pod(pool, f"{name}-{index}", name, cpu, more) for index in range(int(count))]


def race(pool: str, count: str) -> list[Json]:
    made = [pod(pool, f"filler-{index}", "filler", "1900m", {"nodeName": f"{pool}-{index}"}) for index in range(int(count))]
    schedulers = ["upstream", "careless-a", "careless-b", "default-scheduler"]
    for index in range(120):
        app = f"app-{index % 5}"
        term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": app}}}
        affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        made.append(pod(pool, f"racer-{index}", app, "25m", {"schedulerName": schedulers[index % 4], "affinity": affinity}))
    return made


if __name__ == "__main__":
    makers: Json = {"nodes": nodes, "group": group, "pods": pods, "race": race}
    print(json.dumps({"apiVersion": "v1", "kind": "List", "items": makers[sys.argv[1]](*sys.argv[2:])}))
