"""Compare the nodes on which a pod's claims can be allocated with upstream's allocator: allocatable.py QUORATE ORACLE [CLUSTERS]

The clusters are generated. ORACLE is allocator-oracle, and `quorate why --nodes` gives ours. Where upstream's allocator
gives up with an error instead of a verdict, as it does when a request for all devices breaks a constraint, nothing is compared.
"""

import json
import random
import subprocess
import sys
import uuid
from collections import Counter
from contextlib import ExitStack

from feasible import Json, serve
from harness.api import Api, RequestFailed

NODES, HOLDERS, PROBES = 12, 25, 100
GROUP = "/apis/resource.k8s.io/v1"
CLAIMS = f"{GROUP}/namespaces/default/resourceclaims"
DRIVERS = {"gpu": "gpu.example.com", "nic": "nic.example.com"}
SELECTORS = [
    "device.attributes[device.driver].model == 'large'",
    "device.attributes['example.com'].?numa.orValue(0) > 0",
    "device.attributes[device.driver].firmware.isGreaterThan(semver('1.2.0'))",
    "'memory' in device.capacity[device.driver] && device.capacity[device.driver].memory.compareTo(quantity('16Gi')) >= 0",
    "!device.allowMultipleAllocations",
    "cel.bind(own, device.attributes[device.driver], own.model != 'large' || !has(device.attributes['other.com'].x))",
]
POLICIES: list[Json] = [
    {},
    {"requestPolicy": {"default": "2Gi", "validValues": ["2Gi", "4Gi", "8Gi"]}},
    {"requestPolicy": {"default": "2Gi", "validRange": {"min": "2Gi", "max": "8Gi", "step": "2Gi"}}},
    {"requestPolicy": {"default": "4Gi", "validRange": {"min": "1Gi"}}},
]


def reach(draw: random.Random) -> Json:
    rack = {"matchExpressions": [{"key": "rack", "operator": "In", "values": [draw.choice("abc")]}]}
    choices: list[Json] = [{"allNodes": True}, {"nodeName": f"n{draw.randrange(NODES)}"}, {"nodeSelector": {"nodeSelectorTerms": [rack]}}]
    return draw.choices(choices, [1, 3, 3])[0]


def device(draw: random.Random, name: str, is_partition: bool) -> Json:
    attributes: Json = {"model": {"string": draw.choice(["small", "large"])}, "firmware": {"version": draw.choice(["1.2.0", "1.10.0"])}}
    if draw.random() < 0.9:
        attributes["example.com/numa"] = {"int": draw.randrange(3)}
    one: Json = {"name": name, "attributes": attributes}
    if draw.random() < 0.8:
        one["capacity"] = {"memory": {"value": draw.choice(["8Gi", "16Gi"])}}
        if draw.random() < 0.3:
            one["allowMultipleAllocations"] = True
            one["capacity"]["memory"].update(draw.choice(POLICIES))
    if draw.random() < 0.15:
        one["taints"] = [{"key": draw.choice("pq"), "effect": draw.choice(["NoSchedule", "NoExecute", "None"])}]
    if is_partition:
        one["consumesCounters"] = [{"counterSet": draw.choice(["left", "right"]), "counters": {"cores": {"value": draw.choice("1124")}}}]
    return one


def pool(draw: random.Random, driver: str, name: str, place: Json) -> list[Json]:
    """The specs of a pool's slices. Some pools are incomplete, outdated in part, or list a device twice."""
    is_partitioned = draw.random() < 0.3
    parts: list[Json] = []
    for part in range(draw.randint(1, 2)):
        prefix = "d" if draw.random() < 0.15 and "perDeviceNodeSelection" not in place else f"d{part}"
        devices = [device(draw, f"{prefix}-{number}", is_partitioned) for number in range(draw.randint(1, 4))]
        parts.append({"devices": [{**one, **reach(draw)} if "perDeviceNodeSelection" in place else one for one in devices]})
    if is_partitioned:
        parts.append({"sharedCounters": [{"name": side, "counters": {"cores": {"value": "4"}}} for side in ["left", "right"]]})
    whole = {"name": name, "generation": 2, "resourceSliceCount": len(parts) + (draw.random() < 0.04)}
    slices = [{"driver": driver, "pool": whole, **place, **part} for part in parts]
    if draw.random() < 0.1:
        slices.append({**slices[0], "pool": {**whole, "generation": 1}})
    return slices


def choice(draw: random.Random) -> Json:
    one: Json = {"deviceClassName": draw.choice(["gpu", "gpu", "nic", "any"])}
    one.update({"allocationMode": "All"} if draw.random() < 0.1 else {"count": draw.choice([1, 1, 1, 2, 2, 3])})
    if draw.random() < 0.35:
        one["selectors"] = [{"cel": {"expression": draw.choice(SELECTORS)}}]
    if draw.random() < 0.25:
        one["capacity"] = {"requests": {"memory": draw.choice(["1Gi", "3Gi", "8Gi", "9Gi"])}}
    if draw.random() < 0.3:
        one["tolerations"] = [draw.choice([{"operator": "Exists"}, {"key": "p", "operator": "Exists", "effect": "NoSchedule"}])]
    return one


def devices_of_claim(draw: random.Random) -> Json:
    requests: list[Json] = []
    for name in ["a", "b", "c"][: draw.choice([1, 1, 2, 3])]:
        if draw.random() < 0.25:
            requests.append({"name": name, "firstAvailable": [{"name": own, **choice(draw)} for own in "xy"]})
        else:
            requests.append({"name": name, "exactly": {**choice(draw), "adminAccess": draw.random() < 0.1 or None}})
    names = [request["name"] + ("/x" if "firstAvailable" in request and draw.random() < 0.5 else "") for request in requests]
    attribute = draw.choice(["example.com/numa", "gpu.example.com/model"])
    constraint = {draw.choice(["matchAttribute", "distinctAttribute"]): attribute, "requests": draw.sample(names, draw.randint(0, len(names)))}
    return {"requests": requests, "constraints": [constraint] if draw.random() < 0.35 else []}


def hold(api: Api, draw: random.Random, name: str, spec: Json) -> None:
    """Allocates one device of a slice, if the API server finds it free."""
    one = draw.choice(spec["devices"])
    result = {"request": "a", "driver": spec["driver"], "pool": spec["pool"]["name"], "device": one["name"]}
    if one.get("allowMultipleAllocations"):
        result.update(shareID=str(uuid.UUID(int=draw.getrandbits(128))), consumedCapacity={"memory": draw.choice(["2Gi", "8Gi"])})
    requests = [{"name": "a", "exactly": {"deviceClassName": "any"}}]
    api.call("POST", CLAIMS, {"metadata": {"name": name}, "spec": {"devices": {"requests": requests}}})
    try:
        api.call("PATCH", f"{CLAIMS}/{name}/status", {"status": {"allocation": {"devices": {"results": [result]}}}})
    except RequestFailed as error:
        if error.status != 409:
            raise


def populate(api: Api, draw: random.Random) -> dict[str, list[Json]]:
    """Returns the claims of each pending pod."""
    api.call("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": {"resource.kubernetes.io/admin-access": "true"}}})
    api.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    for name, expression in [*((name, f"device.driver == '{driver}'") for name, driver in DRIVERS.items()), ("any", "true")]:
        api.call("POST", f"{GROUP}/deviceclasses", {"metadata": {"name": name}, "spec": {"selectors": [{"cel": {"expression": expression}}]}})
    specs = pool(draw, DRIVERS["nic"], "fabric", {"perDeviceNodeSelection": True}) + pool(draw, DRIVERS["nic"], "rack", reach(draw))
    for name in (f"n{number}" for number in range(NODES)):
        api.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": {"rack": draw.choice("abc")}}, "status": {"allocatable": {"pods": "9"}}})
        api.call("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})
        for driver in draw.sample(list(DRIVERS.values()), draw.randint(1, 2)):
            specs += pool(draw, driver, name, {"nodeName": name})
    for number, spec in enumerate(specs):
        api.call("POST", f"{GROUP}/resourceslices", {"metadata": {"name": f"s{number}"}, "spec": spec})
    for number in range(HOLDERS):
        hold(api, draw, f"holder-{number}", draw.choice([spec for spec in specs if "devices" in spec]))
    pods = {}
    for name in (f"probe-{number}" for number in range(PROBES)):
        names = [f"{name}-{number}" for number in range(draw.choice([1, 1, 2]))]
        pods[name] = [api.call("POST", CLAIMS, {"metadata": {"name": own}, "spec": {"devices": devices_of_claim(draw)}}) for own in names]
        spec = {"containers": [{"name": "c", "image": "web:1"}], "resourceClaims": [{"name": own, "resourceClaimName": own} for own in names]}
        api.call("POST", "/api/v1/namespaces/default/pods", {"metadata": {"name": name}, "spec": spec})
    return pods


def compare(stack: ExitStack, quorate: str, oracle: str, seed: int) -> int:
    api, kubeconfig = serve(stack, quorate)
    pods = populate(api, random.Random(seed))
    cluster = {
        "nodes": api.call("GET", "/api/v1/nodes")["items"],
        "classes": api.call("GET", f"{GROUP}/deviceclasses")["items"],
        "slices": api.call("GET", f"{GROUP}/resourceslices")["items"],
        "allocated": [claim for claim in api.call("GET", CLAIMS)["items"] if "allocation" in claim.get("status", {})],
        "pods": pods,
    }
    theirs = json.loads(subprocess.check_output([oracle], input=json.dumps(cluster), text=True))
    tally: Counter[str] = Counter()
    for name, verdicts in theirs.items():
        ours = subprocess.check_output([quorate, "why", name, "--nodes", "--kubeconfig", str(kubeconfig)], text=True).split()
        for node, verdict in verdicts.items():
            if verdict not in ("feasible", "infeasible"):
                tally["undecided"] += 1
            elif (node in ours) == (verdict == "feasible"):
                tally[verdict] += 1
            else:
                tally["differ"] += 1
                print(f"seed {seed}, {name} on {node}: upstream says {verdict}: {json.dumps([own['spec'] for own in pods[name]])}")
    print(f"seed {seed}: " + ", ".join(f"{tally[kind]} {kind}" for kind in ["feasible", "infeasible", "undecided", "differ"]))
    if not tally["feasible"] or not tally["infeasible"]:
        sys.exit("allocatable: the generated cluster decides nothing")
    return tally["differ"]


def main() -> None:
    differences = 0
    for seed in range(int(sys.argv[3]) if len(sys.argv) > 3 else 10):
        with ExitStack() as stack:
            differences += compare(stack, sys.argv[1], sys.argv[2], seed)
    sys.exit(1 if differences else 0)


if __name__ == "__main__":
    main()
