#!/usr/bin/env python3
"""Prints objects for the scripts about device claims, as a List for `kubectl create -f -`.

    devices.py nodes POOL COUNT DEVICES [JSON]    nodes without an agent, and a slice for each; JSON is added to each device
    devices.py template NAME COUNT [SELECTOR]     of the class `gpu`
    devices.py pods NAME COUNT TEMPLATE [JSON]    JSON is added to each pod's spec
"""

import json
import sys

import objects
from objects import Json

VERSION = "resource.k8s.io/v1"


def nodes(pool: str, count: str, devices: str, more: str = "{}") -> list[Json]:
    made = objects.nodes(pool, count, "8")
    for name in [node["metadata"]["name"] for node in made]:
        listed = [{"name": f"gpu-{index}", "attributes": {"index": {"int": index}}, **json.loads(more)} for index in range(int(devices))]
        whole = {"name": name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": "gpu.example.com", "nodeName": name, "pool": whole, "devices": listed}
        made.append({"apiVersion": VERSION, "kind": "ResourceSlice", "metadata": {"name": name, "labels": {"pool": pool}}, "spec": spec})
    return made


def template(name: str, count: str, selector: str = "true") -> list[Json]:
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu", "count": int(count), "selectors": [{"cel": {"expression": selector}}]}}
    spec = {"spec": {"devices": {"requests": [request]}}}
    return [{"apiVersion": VERSION, "kind": "ResourceClaimTemplate", "metadata": {"name": name}, "spec": spec}]


def pods(name: str, count: str, template_name: str, more: str = "{}") -> list[Json]:
    spec = {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": template_name}], **json.loads(more)}
    return [objects.pod("devices", f"{name}-{index}", name, "1m", spec) for index in range(int(count))]


if __name__ == "__main__":
    makers: Json = {"nodes": nodes, "template": template, "pods": pods}
    print(json.dumps({"apiVersion": "v1", "kind": "List", "items": makers[sys.argv[1]](*sys.argv[2:])}))
