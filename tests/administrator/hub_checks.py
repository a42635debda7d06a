"""What a user could state about a hub. Each check is a pure function that yields its counterexamples."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator

from hub_draw import CLUSTERS, FINAL_IMAGE, FINAL_REPLICAS, NAMESPACES, QUOTA
from hub_record import Item, Record, Sample

#: Seconds after the end of a cut in which the hub may still act on it.
AFTERMATH = 10
USAGE_ERROR = 2


def gave_up(record: Record, namespace: str, until: float) -> bool:
    return bool(record.said(rf"delete namespace {namespace}|leave \w+ --delete-copies", until))


def may_delete_claims(record: Record, namespace: str, cluster: str, at: float) -> bool:
    """A leave has done its work once the cluster has joined again."""
    leaves = record.said(f"leave {cluster} --delete-copies", at)
    joins = [it for it in record.said(f"^quorate federation join {cluster}", at - AFTERMATH) if it.status == 0]
    is_leaving = bool(leaves) and all(it.began < leaves[-1].began for it in joins)
    return is_leaving or bool(record.said(f"delete namespace {namespace}", at))


def was_cut(record: Record, at: float) -> bool:
    cuts = record.said("^cut", at)
    return bool(cuts) and all(it.began < cuts[-1].began for it in record.said("^healed", at - AFTERMATH))


def lost_claims(record: Record) -> Iterator[str]:
    known: dict[str, Item] = {}
    for sample in record.samples:
        present = {it.uid: it for it in sample.of("PersistentVolumeClaim") if it.is_active}
        for gone in (known[uid] for uid in known.keys() - present.keys()):
            if gone.name == "own" or not may_delete_claims(record, gone.namespace, gone.cluster, sample.at):
                yield f"the claim {gone.namespace}/{gone.name} in {gone.cluster} was deleted"
        known = present


def overwritten_secrets(record: Record) -> Iterator[str]:
    own: set[str] = set()
    for secret in (it for sample in record.samples for it in sample.of("Secret")):
        if secret.value == "own":
            own.add(secret.uid)
        elif secret.uid in own:
            yield f"the Secret that {secret.cluster} had in {secret.namespace} was overwritten"


def wrong_data(record: Record) -> Iterator[str]:
    """A database writes to whatever claim it runs on, so each start elsewhere outdates the earlier claims."""
    used: dict[str, list[str]] = defaultdict(list)
    started: set[str] = set()
    for sample in record.samples:
        claims = {(it.cluster, it.namespace, it.name): it.uid for it in sample.of("PersistentVolumeClaim")}
        for pod in sample.of("Pod", value="db"):
            claim = claims.get((pod.cluster, pod.namespace, f"data-{pod.name}"))
            if not pod.is_active or pod.uid in started or not claim:
                continue

            started.add(pod.uid)
            earlier = used[pod.namespace]
            if claim in earlier and claim != earlier[-1]:
                yield f"{pod.namespace}/db went back to its outdated claim in {pod.cluster}"
            is_allowed = record.said(rf"place {pod.namespace} .*--move-claims", sample.at) or gave_up(record, pod.namespace, sample.at)
            if earlier and claim not in earlier and not is_allowed:
                yield f"{pod.namespace}/db started without its data in {pod.cluster}"
            earlier.append(claim)


def doubled(sample: Sample) -> set[str]:
    places = defaultdict(set)
    for it in sample.items:
        is_single = it.kind == "CronJob" or it.kind == "Pod" and it.value.startswith(("job", "db"))
        if is_single and it.is_active and it.is_steady:
            # Of a StatefulSet, it is each ordinal that runs once.
            places[f"{it.namespace}/{it.value if it.value.startswith('job') else it.name}"].add(it.cluster)
    return {name for name, clusters in places.items() if len(clusters) > 1}


def may_move_duplicate(record: Record, at: float) -> bool:
    """An adopted namespace is not divided. Its StatefulSet has the same ordinals everywhere, and is replaced before it stops."""
    is_divided = any(it.status == 0 for it in record.said("place legacy --divide", at - AFTERMATH))
    return not is_divided and bool(record.said("place legacy .*--move-claims", at))


def running_twice(record: Record) -> Iterator[str]:
    """An overlap that begins while a cluster is cut off may last, as a failover's does."""
    before: set[str] = set()
    for sample in record.samples:
        now = doubled(sample)
        moving = {"legacy/db-0"} if may_move_duplicate(record, sample.at) else set()
        yield from (f"{name} runs in two clusters" for name in now - before - moving if not was_cut(record, sample.at))
        before = now


def exceeded_limits(record: Record) -> Iterator[str]:
    for sample in record.samples:
        pods = [it for it in sample.of("Pod", "shop") if it.is_steady]
        # As the manual says, both clusters have their part of the quota during a move.
        may_move = len(record.said(r"place shop|drain|rebalance|leave|^cut", sample.at)) > 1
        if len(pods) > QUOTA * (1 + may_move):
            yield f"shop has more pods than its quota of {QUOTA}{', even doubled for a move' * may_move}"
        yield from (f"a privileged pod of shop is in {it.cluster}" for it in pods if it.value == "privileged")


def was_undone(record: Record, namespace: str, value: int, at: float) -> bool:
    """Whether a rollout was undone after the edit that set this value."""
    edits = record.said(f'-n {namespace} patch .*"{value}"', at)
    return any(undo.began > edit.began for undo in record.said(f"rollout undo -n {namespace}", at) for edit in edits)


def returned_rights(record: Record) -> Iterator[str]:
    latest: dict[tuple[str, str, str], int] = defaultdict(int)
    for sample in record.samples:
        for it in (it for it in sample.of("Secret") + sample.of("RoleBinding") if it.value.isdigit()):
            key = (it.kind, it.namespace, it.cluster)
            if int(it.value) < latest[key] and not was_undone(record, it.namespace, latest[key], sample.at):
                yield f"the {it.kind} of {it.namespace} in {it.cluster} went back"
            latest[key] = int(it.value)


def leaked_secrets(record: Record) -> Iterator[str]:
    """A namespace that was only ever placed in eu does not reach us."""
    for sample in record.samples:
        for secret in (it for it in sample.of("Secret") if it.cluster == "us" and it.value != "own"):
            places = record.said(f"place {secret.namespace} ", sample.at)
            is_everywhere = any(it.text.startswith("quorate") and "--clusters" not in it.text for it in places)
            if not is_everywhere and not any(re.search(r"\bus\b", it.text) for it in places):
                yield f"the Secret of {secret.namespace} reached us, which no command named"


def outages(record: Record) -> Iterator[str]:
    has_served: set[str] = set()
    for sample in record.samples:
        serving = {it.namespace for it in sample.of("Pod", value="web") if it.is_ready}
        yield from (f"{namespace}/web has no ready pod" for namespace in has_served - serving if not gave_up(record, namespace, sample.at))
        has_served |= serving


def false_successes(record: Record) -> Iterator[str]:
    for command in (it for it in record.commands if it.status == 0 and it.after):
        assert command.after
        match re.findall(r"federation (\w+(?: --undo)?) (eu|us|shop|legacy)", command.text):
            case [("place", namespace)] if f"Placement/{namespace}/{namespace}" not in command.hub:
                if not record.said(f"delete namespace {namespace}", command.ended):
                    yield f"place {namespace} succeeded, but there is no Placement"
            case [("pause", cluster)] if f"Cluster//{cluster}" in command.hub and f"paused {cluster}" not in command.hub:
                yield f"pause {cluster} succeeded, but the cluster is not paused"
            case [("pause --undo", cluster)] if f"paused {cluster}" in command.hub:
                yield f"pause --undo {cluster} succeeded, but the cluster is paused"
            case [("drain --undo", cluster)] if f"drained {cluster}" in command.hub:
                yield f"drain --undo {cluster} succeeded, but the cluster is tainted"
            case [("drain", cluster)]:
                placed = [name for name in NAMESPACES if f"Placement/{name}/{name}" in command.hub]
                left = [it for it in command.after.of("Pod", value="web") if it.cluster == cluster and it.namespace in placed and it.is_ready]
                # A cluster that does not answer cannot be emptied.
                if left and not was_cut(record, command.ended):
                    yield f"drain {cluster} succeeded while {left[0].namespace}/web serves there"
            case [("leave", cluster)] if f"Cluster//{cluster}" in command.hub:
                yield f"leave {cluster} succeeded, but the Cluster is there"
            case [("join", cluster)] if f"Cluster//{cluster}" not in command.hub:
                yield f"join {cluster} succeeded, but there is no Cluster"
            case [("adopt", _)]:
                # The deletion of the namespace, after an earlier adoption, has deleted the Deployment in its cluster.
                is_gone = record.said("delete namespace legacy", command.began) and not any(it.is_ready for it in command.after.of("Pod", "legacy", "web"))
                if "Placement/legacy/legacy" not in command.hub or "Deployment/legacy/web" not in command.hub and not is_gone:
                    yield "adopt succeeded, but the hub lacks the application"


def usage_errors(record: Record) -> Iterator[str]:
    """Such a step has tested nothing."""
    return (f"`{it.text}` is not accepted" for it in record.commands if it.status == USAGE_ERROR and it.after)


def unconverged(record: Record, sample: Sample, hub: list[str]) -> Iterator[str]:
    """Of the final state."""
    for namespace in NAMESPACES:
        pods = sample.of("Pod", namespace, "web")
        if f"Placement/{namespace}/{namespace}" in hub and f"Deployment/{namespace}/web" in hub:
            if [(it.image, it.is_ready) for it in pods] != [(FINAL_IMAGE, True)] * FINAL_REPLICAS:
                yield f"{namespace}/web does not have just its {FINAL_REPLICAS} new pods"
            continue

        # A cluster that leaves keeps its copies, and only what has been adopted is the hub's to delete.
        deletions = [it for it in record.said(f"delete namespace {namespace}", sample.at) if it.status == 0]
        adoptions = [it for it in record.said("adopt", deletions[-1].began if deletions else 0) if it.status == 0]
        is_kept = record.said("leave", sample.at) or namespace == "legacy" and (not adoptions or record.said("adopt", sample.at)[-1] not in adoptions)
        if deletions and pods and not is_kept:
            yield f"{namespace}/web runs after its namespace was deleted"

    # The overlap of a move or a failover must end. A cluster that leaves keeps its copies.
    if not record.said("leave", sample.at):
        yield from (f"{name} still runs in two clusters" for name in doubled(sample))
    yield from (f"{cluster} has not joined again" for cluster in CLUSTERS if f"Cluster//{cluster}" not in hub)


#: By the promise that they hold the product to.
CHECKS: dict[str, list[Callable[[Record], Iterator[str]]]] = {
    "data": [lost_claims, overwritten_secrets, wrong_data],
    "once": [running_twice],
    "limits": [exceeded_limits, returned_rights, leaked_secrets],
    "commands": [false_successes, usage_errors, outages],
}


def violations(record: Record) -> list[str]:
    found = (f"{promise}: {text}" for promise, checks in CHECKS.items() for check in checks for text in check(record))
    return list(dict.fromkeys(found))
