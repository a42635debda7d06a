"""Simulated nodes and a CSI attacher that act only when a history says so. Both sides thus see the same order of events."""

import time
import zlib
from typing import Any

from side import Object, Side, path

DRIVER = "disks.example.com"
BAD_IMAGE = "never-ready"
RESOURCES = {"cpu": "8", "memory": "32Gi", "pods": "110"}


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def condition(kind: str, holds: bool) -> Object:
    return {"type": kind, "status": str(holds), "lastTransitionTime": now()}


def node_status(is_ready: bool) -> Object:
    return {"capacity": RESOURCES, "allocatable": RESOURCES, "conditions": [condition("Ready", is_ready) | {"lastHeartbeatTime": now()}]}


def add(side: Side, name: str) -> int:
    """Each is a zone of its own, so that no rate limit of evictions links two histories."""
    labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name, "history": name.split("-")[0]}
    metadata = {"labels": labels, "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}
    return side.create("Node", "", name, metadata=metadata, status=node_status(True))


def is_ready(found: Object) -> bool:
    return any(it["type"] == "Ready" and it["status"] == "True" for it in found.get("status", {}).get("conditions", []))


def pods_on_ready_nodes(side: Side, namespace: str) -> list[Object]:
    ready = {node["metadata"]["name"] for node in side.all("Node", namespace) if is_ready(node)}
    return [pod for pod in side.all("Pod", namespace) if pod["spec"].get("nodeName") in ready]


def report(side: Side, pod: Object, phase: str, is_serving: bool) -> int:
    own = [condition(kind, is_serving) for kind in ("ContainersReady", "Ready")]
    others = [it for it in pod["status"].get("conditions", []) if it["type"] not in ("ContainersReady", "Ready")]
    address = "10." + ".".join(str(byte) for byte in zlib.crc32(pod["metadata"]["uid"].encode()).to_bytes(4)[:3])
    status = {"phase": phase, "conditions": others + own, "podIP": address, "podIPs": [{"ip": address}]}
    if phase == "Running":
        image = pod["spec"]["containers"][0]["image"]
        status["containerStatuses"] = [{"name": "main", "image": image, "imageID": "", "ready": is_serving, "restartCount": 0, "state": {"running": {}}}]
    return side.request("PATCH", path("Pod", pod["metadata"]["namespace"], pod["metadata"]["name"]) + "/status", {"status": status})


def start_pods(side: Side, namespace: str) -> int:
    """Returns how many it has changed, as do the functions below."""
    pods = [pod for pod in pods_on_ready_nodes(side, namespace) if "deletionTimestamp" not in pod["metadata"]]
    is_good = {pod["metadata"]["uid"]: pod["spec"]["containers"][0]["image"] != BAD_IMAGE for pod in pods}

    def is_due(pod: Object) -> bool:
        phase = pod["status"]["phase"]
        return phase == "Pending" or phase == "Running" and is_good[pod["metadata"]["uid"]] and not is_ready(pod)

    return len([report(side, pod, "Running", is_good[pod["metadata"]["uid"]]) for pod in pods if is_due(pod)])


def stop_pods(side: Side, namespace: str) -> int:
    pods = [pod for pod in pods_on_ready_nodes(side, namespace) if pod["metadata"].get("deletionGracePeriodSeconds")]
    for pod in pods:
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        # A Job waits for the phase. Other controllers would act on it in a race with the deletion.
        if pod["metadata"].get("finalizers"):
            report(side, pod, "Failed", False)
        side.request("DELETE", path("Pod", namespace, pod["metadata"]["name"]), options)
    return len(pods)


def mount_volumes(side: Side, namespace: str) -> int:
    """Completes attachments and detachments, and reports the volumes of each ready node's pods as in use."""
    changed = 0
    for attachment in side.all("VolumeAttachment", namespace):
        if not attachment.get("status", {}).get("attached"):
            changed += bool(side.request("PATCH", path("VolumeAttachment", name=attachment["metadata"]["name"]) + "/status", {"status": {"attached": True}}))

    bound = {claim["metadata"]["name"]: claim["spec"].get("volumeName") for claim in side.all("PersistentVolumeClaim", namespace)}
    for node in filter(is_ready, side.all("Node", namespace)):
        pods = [pod for pod in side.all("Pod", namespace) if pod["spec"].get("nodeName") == node["metadata"]["name"]]
        claims: list[Any] = [volume.get("persistentVolumeClaim", {}).get("claimName") for pod in pods for volume in pod["spec"].get("volumes", [])]
        in_use = sorted({f"kubernetes.io/csi/{DRIVER}^{bound[claim]}" for claim in claims if bound.get(claim)})
        if in_use != node["status"].get("volumesInUse", []):
            changed += bool(side.request("PATCH", path("Node", name=node["metadata"]["name"]) + "/status", {"status": {"volumesInUse": in_use}}))
    return changed
