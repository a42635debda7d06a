"""The differences that are meant. Each title heads an item with its reason in docs/compatibility.md."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from nodes import is_ready
from side import Object

#: Ours, from `Normaliser.state`, and the title of each step under `step N`.
State = dict[str, list[Object]]


@dataclass(frozen=True)
class Difference:
    #: For the lines of `normal.differences`.
    pattern: str
    #: What the objects that the line names must show.
    applies: Callable[[re.Match[str], State], bool] = lambda _line, _ours: True
    #: The sides may go separate ways after it, so it ends its history.
    is_final: bool = False


def is_terminating(pod: str, ours: State) -> bool:
    return any("deletionTimestamp" in it["metadata"] for it in ours.get(f"Pod {pod}", []))


def is_recreating(line: re.Match[str], ours: State) -> bool:
    """Ours must say that it is complete just when it is."""
    [found] = ours[f"Deployment {line['name']}"]
    counts = {found["status"].get(field, 0) for field in ("replicas", "updatedReplicas", "availableReplicas")}
    [progress] = [it for it in found["status"]["conditions"] if it["type"] == "Progressing"]
    is_complete = counts == {found["spec"]["replicas"]}
    return found["spec"]["strategy"]["type"] == "Recreate" and (not is_complete or progress["reason"] == "NewReplicaSetAvailable")


def keeps_attached(line: re.Match[str], ours: State) -> bool:
    """Each volume has the name of its pod, after `NS-`."""
    if line["nodes"]:
        own, theirs = (set(re.findall(r"\^NS-([\w-]+)", side)) for side in line["nodes"].split(", upstream "))
        return own > theirs and all(is_terminating(pod, ours) for pod in own - theirs)

    is_behind = not line["theirs"] or int(line["ours"] or 0) < int(line["theirs"])
    return is_behind and is_terminating(line["pod"] or line["former"], ours)


def waits_in_order(line: re.Match[str], ours: State) -> bool:
    """The claim's set deletes what it scales away, and is held up by a pod that is not available."""
    pods = [pod for key, found in ours.items() if key.startswith(f"Pod {line['set']}-") for pod in found]
    is_unhealthy = any("deletionTimestamp" in pod["metadata"] or not is_ready(pod) for pod in pods)

    for spec in (it["spec"] for it in ours.get(f"StatefulSet {line['set']}", [])):
        if spec["podManagementPolicy"] == "OrderedReady" and spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete":
            return is_unhealthy or bool(spec.get("minReadySeconds"))
    return False


def was_scaled(line: re.Match[str], ours: State) -> bool:
    """In the step of our transition. Until the surplus pods are deleted, they count as disruptions that are allowed."""
    [step] = ours[line["step"]]
    return re.search(rf'(patch \w+ {line["name"]} .*"replicas"|create HorizontalPodAutoscaler {line["name"]} )', step["title"]) is not None


def cannot_be_computed(line: re.Match[str], ours: State) -> bool:
    [budget] = ours[f"PodDisruptionBudget {line['name']}"]
    return any(it["reason"] == "SyncFailed" for it in budget["status"].get("conditions", []))


def updates_failed_node(line: re.Match[str], ours: State) -> bool:
    """`100%` leaves out a failed node, so upstream keeps any one of the old pods."""
    failed = {key.removeprefix("Node ") for key, [found, *_] in ours.items() if key.startswith("Node ") and not is_ready(found)}
    is_deleted = any("deletionTimestamp" in pod["metadata"] and pod["spec"].get("nodeName") in failed for pod in ours.get(f"Pod {line['name']}-*", []))
    return is_deleted and any("100%" in it["spec"]["updateStrategy"].get("rollingUpdate", {}).values() for it in ours.get(f"DaemonSet {line['name']}", []))


def last_step(ours: State) -> str:
    return str([found[0]["title"] for key, found in ours.items() if key.startswith("step ")][-1])


def chose_among_equals(line: re.Match[str], ours: State) -> bool:
    """If the sides deleted different numbers of pods, the Job's status would differ too."""
    pods = [found[0] for key, found in ours.items() if key.startswith(f"Pod {line['name']}-")]
    kept, deleted = ({(pod["status"]["phase"], is_ready(pod)) for pod in pods if ("deletionTimestamp" in pod["metadata"]) == goes} for goes in (False, True))
    # A pod without a node is gone at once.
    deleted |= {("Pending", False) for key in ours if key.startswith(f"deleted Pod {line['name']}-")}
    return f"patch Job {line['name']} " in last_step(ours) and "parallelism" in last_step(ours) and bool(kept & deleted)


def evicted_fewer(line: re.Match[str], ours: State) -> bool:
    """Of pods that leave a failed node at once."""
    pods = (pod for key, found in ours.items() if key.startswith(f"Pod {line['name']}-") for pod in found)
    is_impatient = any(it.get("tolerationSeconds") == 0 for pod in pods for it in pod["spec"]["tolerations"])
    return last_step(ours).endswith(" returns") and is_impatient and int(line["ours"]) < int(line["theirs"])


KNOWN = {
    "Nodes have no `node.alpha.kubernetes.io/ttl`.": Difference(r"Node .*\.node\.alpha\.kubernetes\.io/ttl: absent"),
    "A disruption budget that cannot be computed has an `observedGeneration`.": Difference(r"PodDisruptionBudget .*observedGeneration: \d+, upstream absent"),
    "A disruption budget follows its workload's scale at once.": Difference(
        r'PodDisruptionBudget (?P<name>\w+)\.status\.conditions\.DisruptionAllowed\.lastTransitionTime: "(?P<step>step \d+)"', was_scaled
    ),
    "A disruption budget that cannot be computed keeps its last counts.": Difference(
        r"PodDisruptionBudget (?P<name>\w+)\.status\.(desiredHealthy|expectedPods): ", cannot_be_computed
    ),
    "A failed node does not hold up a DaemonSet's rolling update.": Difference(r"\w+ (?P<name>w\d+)\b", updates_failed_node, is_final=True),
    "An indexed Job whose parallelism is lowered keeps any of its equal pods.": Difference(
        r"(deleted )?Pod (?P<name>w\d+)-\d+-\*(: |\.metadata\.(deletion|finalizers|generation))", chose_among_equals, is_final=True
    ),
    "A node that is ready again loses both of its taints at once.": Difference(
        r"\w+ (?P<name>w\d+)\S*?(\.status\.terminatingReplicas)?: (?P<ours>\d+)(?(2)| objects), upstream (?P<theirs>\d+)", evicted_fewer, is_final=True
    ),
    "An autoscaler words a missing metric differently.": Difference(r"HorizontalPodAutoscaler .*\.ScalingActive\.message: .*unable to compute"),
    "A `NoExecute` taint leaves finished and terminating pods alone.": Difference(
        r"Pod (?P<pod>\S+)\.status\.conditions\.DisruptionTarget"
        r"((: absent|\.message: .*|\.reason: .*), upstream .*Taint|\.observedGeneration: .*, upstream 2|\.lastTransitionTime)",
        lambda line, ours: is_terminating(line["pod"], ours),
    ),
    "After `Recreate`, a Deployment reports the progress of its new pods.": Difference(
        r"Deployment (?P<name>\w+)\..*\.Progressing\.(message|reason): .*, upstream .*(successfully progressed|NewReplicaSetAvailable)", is_recreating
    ),
    "A volume stays attached until its pod has finished or is gone.": Difference(
        r"Node .*\.volumesAttached: (?P<nodes>.*)|VolumeAttachment NS-(?P<pod>\S+): 1 objects, upstream absent"
        r"|deleted VolumeAttachment NS-(?P<former>\S+): (absent|(?P<ours>\d+)), upstream \[?(?P<theirs>\d+)",
        keeps_attached,
        is_final=True,
    ),
    "The owners of a StatefulSet's claims follow its replicas at once.": Difference(
        r"PersistentVolumeClaim data-(?P<set>\w+)-\d+\.metadata\.ownerReferences", waits_in_order, is_final=True
    ),
}


def check_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/compatibility.md").read_text()
    missing = [title for title in KNOWN if f"**{title}**" not in page]
    assert not missing, f"docs/compatibility.md lacks {missing}"


def unlisted(lines: Iterable[str], ours: State, *, is_final: bool) -> list[str]:
    """Those that no difference of this sort explains."""

    def explains(known: Difference, line: str) -> bool:
        match = re.match(known.pattern, line)
        return known.is_final == is_final and match is not None and known.applies(match, ours)

    return [line for line in lines if not any(explains(known, line) for known in KNOWN.values())]
