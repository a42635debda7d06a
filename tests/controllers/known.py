"""The differences that are meant. Each title heads an item with its reason in docs/compatibility.md."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from nodes import is_ready
from side import Object


@dataclass(frozen=True)
class Difference:
    #: For the lines of `normal.differences`.
    pattern: str
    #: What our objects must show.
    applies: Callable[[list[Object]], bool] = lambda _: True
    #: The sides may go separate ways after it, so it ends its history.
    is_final: bool = False


def of_kind(objects: list[Object], kind: str) -> list[Object]:
    return [it for it in objects if it["kind"] == kind]


def has_terminating_pod(objects: list[Object]) -> bool:
    return any("deletionTimestamp" in pod["metadata"] for pod in of_kind(objects, "Pod"))


def has_waiting_set(objects: list[Object]) -> bool:
    """An ordered StatefulSet has a pod that is not available."""
    pods = of_kind(objects, "Pod")
    for found in of_kind(objects, "StatefulSet"):
        own = [pod for pod in pods if pod["metadata"]["labels"]["app"] == found["metadata"]["name"]]
        is_waiting = found["spec"].get("minReadySeconds") or any("deletionTimestamp" in pod["metadata"] or not is_ready(pod) for pod in own)
        if is_waiting and found["spec"]["podManagementPolicy"] == "OrderedReady":
            return True
    return False


def has_recreating_deployment(objects: list[Object]) -> bool:
    return any(found["spec"]["strategy"]["type"] == "Recreate" for found in of_kind(objects, "Deployment"))


KNOWN = {
    "Nodes have no `node.alpha.kubernetes.io/ttl`.": Difference(r"^Node .*\.node\.alpha\.kubernetes\.io/ttl: absent"),
    "A disruption budget that cannot be computed has an `observedGeneration`.": Difference(r"^PodDisruptionBudget .*observedGeneration: \d+, upstream absent"),
    "An autoscaler words a missing metric differently.": Difference(r"^HorizontalPodAutoscaler .*\.ScalingActive\.message: .*unable to compute"),
    "A `NoExecute` taint leaves finished and terminating pods alone.": Difference(
        r"^Pod .*\.DisruptionTarget(: absent, upstream .*Taint|\.(message|reason): .*, upstream .*Taint|\.observedGeneration: .*, upstream 2|\.lastTransitionTime)",
        has_terminating_pod,
    ),
    "After `Recreate`, a Deployment reports the progress of its new pods.": Difference(
        r"^Deployment .*\.Progressing\.(message|reason): .*, upstream .*(successfully progressed|NewReplicaSetAvailable)", has_recreating_deployment
    ),
    "A volume stays attached until its pod has finished or is gone.": Difference(
        r"^Node .*\.volumesAttached: \[|^VolumeAttachment .*upstream absent|^deleted VolumeAttachment .*upstream [\[\d]", has_terminating_pod, is_final=True
    ),
    "The owners of a StatefulSet's claims follow its replicas at once.": Difference(
        r"^PersistentVolumeClaim .*\.ownerReferences", has_waiting_set, is_final=True
    ),
}


def check_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/compatibility.md").read_text()
    missing = [title for title in KNOWN if f"**{title}**" not in page]
    assert not missing, f"docs/compatibility.md lacks {missing}"


def unlisted(lines: Iterable[str], ours: list[Object], *, is_final: bool) -> list[str]:
    """Those that no difference of this sort explains."""
    patterns = [it.pattern for it in KNOWN.values() if it.is_final == is_final and it.applies(ours)]
    return [line for line in lines if not any(re.search(pattern, line) for pattern in patterns)]
