"""A history's objects without what two correct runs may differ in: random names, hashes, addresses and exact times."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

from side import NUDGE, Object

TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
ADDRESS = re.compile(r"10(\.\d+){3}")
#: They depend on the number of writes, or are allocated at random.
DROPPED = {
    "managedFields", "resourceVersion", "creationTimestamp", "lastHeartbeatTime", "lastProbeTime", "lastUpdateTime", "podIP", "podIPs", "ip",
    "clusterIP", "clusterIPs", "podCIDR", "podCIDRs", "endpoints.kubernetes.io/last-change-trigger-time", NUDGE,
}
#: Their order has no meaning.
UNORDERED = {"conditions", "endpoints", "addresses", "notReadyAddresses", "subsets", "taints", "tolerations", "finalizers", "volumesAttached"}


def renamings(objects: list[Object]) -> dict[str, str]:
    """For each hash or random name, a word that is the same on both sides."""
    names = {}
    for found in objects:
        metadata, labels = found["metadata"], found["metadata"].get("labels", {})
        if found["kind"] == "ReplicaSet":
            names[labels["pod-template-hash"]] = found["spec"]["template"]["spec"]["containers"][0]["image"] + ".hash"
        elif found["kind"] == "ControllerRevision":
            names[metadata["name"].rpartition("-")[2]] = found["data"]["spec"]["template"]["spec"]["containers"][0]["image"] + ".hash"
        elif "generateName" in metadata and "statefulset.kubernetes.io/pod-name" not in labels:
            names[metadata["name"].removeprefix(metadata["generateName"])] = "*"
        elif found["kind"] == "VolumeAttachment":
            names[metadata["name"]] = found["spec"]["source"]["persistentVolumeName"]

        for volume in found["spec"].get("volumes", []) if found["kind"] == "Pod" else []:
            names[volume["name"]] = re.sub("kube-api-access-.*", "token", volume["name"])
    return names


def without_late_revisions(objects: list[Object], known: list[Object]) -> list[Object]:
    """Upstream creates the revision of a StatefulSet again while that is being deleted; see docs/compatibility.md."""
    going = {it["metadata"]["uid"] for it in known if it["kind"] == "StatefulSet" and "deletionTimestamp" in it["metadata"]}
    return [it for it in objects if it["kind"] != "ControllerRevision" or not any(owner["uid"] in going for owner in it["metadata"].get("ownerReferences", []))]


def drop_races_with_deletion(found: Object) -> None:
    status = found.get("status", {})
    if found["kind"] == "StatefulSet":
        # They name or count by the revision that only upstream creates again.
        for field in ("currentRevision", "updateRevision", "currentReplicas", "updatedReplicas"):
            status.pop(field, None)
    elif found["kind"] == "PersistentVolumeClaim":
        # Both sides leave it as it was when the deletion began, which may be just before or after that of the pod.
        status["conditions"] = [it for it in status.get("conditions", []) if it["type"] != "Unused"]


class Normaliser:
    """Of one side. A time becomes the number of the step in which it was written, so a time that changes in vain shows."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        #: The second in which each step began.
        self.steps: list[str] = []

    def step_of(self, time: str) -> str:
        return f"step {sum(began <= time for began in self.steps)}"

    def value(self, value: Any, names: re.Pattern[str], words: dict[str, str], has_times: bool, field: str = "") -> Any:
        if isinstance(value, dict):
            # The scheduler's message counts the nodes of all histories.
            dropped = DROPPED | {"message"} if value.get("reason") == "Unschedulable" else DROPPED
            # Whether a claim is seen as unused between a pod and its successor is a race.
            dropped = dropped | {"lastTransitionTime"} if value.get("type") == "Unused" else dropped
            kept = {key: self.value(own, names, words, has_times, key) for key, own in value.items() if key not in dropped}
            return {key: own for key, own in kept.items() if (key, own) != ("annotations", {})}
        if isinstance(value, list):
            items = [self.value(own, names, words, has_times) for own in value]
            return sorted(items, key=canonical) if field in UNORDERED else items
        if not isinstance(value, str):
            return value
        if TIME.fullmatch(value):
            return self.step_of(value) if has_times and field != "deletionTimestamp" else "some time"
        if ADDRESS.fullmatch(value):
            return "some address"
        # A budget names any one of the pods without a controller.
        value = re.sub("(found no controllers for pod) .*", r"\1", value)
        return UID.sub("uid", names.sub(lambda match: words[match[0]], value)).replace(self.namespace, "NS")

    def state(self, objects: list[Object], deleted: list[Object]) -> dict[str, list[Any]]:
        """By kind and name. Objects with generated names share an entry."""
        words = renamings(objects + deleted)
        objects, deleted = (without_late_revisions(own, objects + deleted) for own in (objects, deleted))
        names = re.compile(r"\b(" + "|".join(map(re.escape, sorted(words, key=len, reverse=True) or ["^$"])) + r")\b")

        state: dict[str, list[Any]] = {}
        for found in objects:
            # Of a ReplicaSet's or Job's pods, which one has stayed is the controller's choice.
            is_anonymous = found["kind"] == "Pod" and "statefulset.kubernetes.io/pod-name" not in found["metadata"].get("labels", {})
            own = self.value(found, names, words, not is_anonymous)
            # Their generation counts the controller's writes.
            if found["kind"] in ("EndpointSlice", "ReplicaSet"):
                del own["metadata"]["generation"]
                own.get("status", {}).pop("observedGeneration", None)
            if "deletionTimestamp" in own["metadata"]:
                drop_races_with_deletion(own)
            state.setdefault(f"{found['kind']} {own['metadata']['name']}", []).append(own)

        gone = Counter(f"{found['kind']} {self.value(found['metadata']['name'], names, words, False)}" for found in deleted)
        return {key: sorted(own, key=canonical) for key, own in state.items()} | {f"deleted {key}": [count] for key, count in gone.items()}


def canonical(value: Any) -> str:
    return json.dumps(value, sort_keys=True)


def differences(ours: Any, theirs: Any, place: str = "") -> Iterator[str]:
    """Lines of the form `PLACE: OURS, upstream THEIRS`."""
    if place.endswith(".status.conditions"):
        ours, theirs = ({it["type"]: it for it in side or []} for side in (ours, theirs))

    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in sorted(ours.keys() | theirs.keys()):
            yield from differences(ours.get(key), theirs.get(key), f"{place}.{key}" if place else key)
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for one, other in zip(ours, theirs, strict=True):
            yield from differences(one, other, place)
    elif ours != theirs:
        yield f"{place}: {brief(ours)}, upstream {brief(theirs)}"


def brief(value: Any) -> str:
    if isinstance(value, list) and value and isinstance(value[0], dict) and "kind" in value[0]:
        return f"{len(value)} objects"
    return "absent" if value is None else canonical(value)[:400]
