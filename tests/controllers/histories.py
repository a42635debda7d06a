"""From a seed to a history: the steps that users and nodes take. No step depends on a controller's free choice."""

import json
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any

import nodes
from side import Object, Side, path

MAX = 2**31 - 1
STEPS = 14
NODES = ["a", "b"]
WORKLOADS = ["Deployment", "Deployment", "StatefulSet", "StatefulSet", "DaemonSet", "Job"]
AMOUNTS: list[int | str] = [0, 1, 2, MAX, "1%", "50%", "100%"]
HUGE_SURGES: list[int | str] = [MAX - 10, "1000000%"]


@dataclass
class Step:
    title: str
    #: Takes the side and the history's namespace. Both sides must return the same.
    act: Callable[[Side, str], object]
    #: It is repeated until it returns nothing.
    repeats: bool = False
    #: What shows that controllers which work by a timer have acted.
    is_done: Callable[[Side, str], bool] = lambda side, namespace: True
    #: Seconds that they may take.
    timer: float = 0


def fill(value: object, namespace: str) -> Any:
    """`NS` in a name stands for the history's namespace, which differs with each run."""
    return json.loads(json.dumps(value).replace("NS", namespace))


def create(kind: str, name: str, **fields: Any) -> Step:
    return Step(f"create {kind} {name} {json.dumps(fields)}", lambda side, namespace: side.create(kind, namespace, fill(name, namespace), **fill(fields, namespace)))


def patch(kind: str, name: str, body: Object, below: str = "") -> Step:
    def act(side: Side, namespace: str) -> int:
        return side.request("PATCH", path(kind, namespace, fill(name, namespace)) + below, fill(body, namespace))

    return Step(f"patch {kind} {name} {json.dumps(body)}", act)


def delete(kind: str, name: str, policy: str = "Background") -> Step:
    def act(side: Side, namespace: str) -> int:
        return side.request("DELETE", path(kind, namespace, fill(name, namespace)), {"propagationPolicy": policy})

    return Step(f"delete {kind} {name} in the {policy}", act)


def delete_with_pods(node: str) -> Step:
    def is_done(side: Side, namespace: str) -> bool:
        return all(pod["spec"].get("nodeName") != f"{namespace}-{node}" for pod in side.all("Pod", namespace))

    # Upstream looks every 20 s, and then waits 40 s more.
    return replace(delete("Node", f"NS-{node}"), title=f"node {node} is deleted, and its pods are collected", is_done=is_done, timer=80)


def on_pod(title: str, app: str, act: Callable[[Side, Object], object]) -> Step:
    """Acts on one running pod. Those that tie are interchangeable."""

    def choose(side: Side, namespace: str) -> object:
        def rank(pod: Object) -> tuple[object, ...]:
            labels = pod["metadata"]["labels"]
            index = labels.get("apps.kubernetes.io/pod-index") or labels.get("batch.kubernetes.io/job-completion-index", "")
            return index, pod["spec"]["nodeName"], pod["spec"]["containers"][0]["image"], nodes.is_ready(pod)

        pods = [pod for pod in nodes.pods_on_ready_nodes(side, namespace) if pod["metadata"]["labels"].get("app") == app]
        running = [pod for pod in pods if pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]]
        return act(side, min(running, key=rank)) if running else None

    return Step(f"{title} a pod of {app}", choose)


def evict(side: Side, pod: Object) -> int:
    metadata = {name: pod["metadata"][name] for name in ("namespace", "name")}
    return side.request("POST", path("Pod", **metadata) + "/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata})


def set_ready(node: str, is_ready: bool) -> Step:
    def has_taints(side: Side, namespace: str) -> bool:
        [found] = [it for it in side.all("Node", namespace) if it["metadata"]["name"] == f"{namespace}-{node}"]
        taints = [taint for taint in found["spec"].get("taints", []) if taint["key"] == "node.kubernetes.io/not-ready"]
        return len(taints) == (0 if is_ready else 2)

    def act(side: Side, namespace: str) -> int:
        if not is_ready:
            # Only upstream evicts them; see docs/compatibility.md.
            for phase in ("Succeeded", "Failed"):
                side.request("DELETE", f"{path('Pod', namespace)}?fieldSelector=status.phase={phase},spec.nodeName={namespace}-{node}")
        return side.request("PATCH", path("Node", name=f"{namespace}-{node}") + "/status", {"status": nodes.node_status(is_ready)})

    return Step(f"node {node} {'returns' if is_ready else 'fails'}", act, is_done=has_taints)


def add_node(node: str) -> Step:
    return Step(f"node {node} joins", lambda side, namespace: nodes.add(side, f"{namespace}-{node}"), is_done=set_ready(node, True).is_done)


def run_nodes(side: Side, namespace: str) -> int:
    """One kind of change at a time, since controllers may see two in either order."""
    return nodes.mount_volumes(side, namespace) or nodes.stop_pods(side, namespace) or nodes.start_pods(side, namespace)


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.workloads: dict[str, str] = {}
        #: Deployments whose surge upstream would fill with pods if they were scaled or paused during a rollout.
        self.unscalable: set[str] = set()
        self.in_foreground: set[str] = set()
        self.containers: dict[str, Object] = {}
        self.nodes = list(NODES)
        self.images = (f"v{number}" for number in range(1, STEPS * 2))

    def template(self, kind: str, name: str) -> Object:
        place = {"history": "NS"} if kind == "DaemonSet" else {"kubernetes.io/hostname": f"NS-{self.pick(self.nodes)}"}
        container = {"name": "main", "image": "v0", "resources": {"requests": {"cpu": self.pick(["1m"] * 9 + ["1000000"])}}}
        self.containers[name] = container
        spec: Object = {"nodeSelector": place, "containers": [container]}
        if self.random.random() < 0.3:
            spec["tolerations"] = [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute", "operator": "Exists", "tolerationSeconds": 0}]
        return {"metadata": {"labels": {"app": name}}, "spec": spec}

    def spec(self, kind: str, name: str) -> Object:
        pick, template = self.pick, self.template(kind, name)
        if kind == "Job":
            template["spec"]["restartPolicy"] = "Never"
            # A failure ends the Job or the index at once, so no back-off runs between steps.
            mode = pick([{"backoffLimit": 0}, {"backoffLimit": 0, "completionMode": "Indexed"}, {"backoffLimitPerIndex": 0, "completionMode": "Indexed"}])
            return {"template": template, "completions": pick([1, 2, 3]), "parallelism": pick([0, 1, 2, 100000]), **mode}

        spec = {"selector": {"matchLabels": {"app": name}}, "template": template, "revisionHistoryLimit": pick([0, 1, 10, MAX])}
        spec["minReadySeconds"] = pick([0] * 7 + [MAX - 1])
        if kind == "DaemonSet":
            # Upstream allocates memory for as many pods as these allow, and dies of the largest number.
            rolling = pick([{"maxUnavailable": pick([100000, "100%"])}, {"maxSurge": pick([100000, "100%"]), "maxUnavailable": 0}])
            return spec | {"updateStrategy": pick([{"rollingUpdate": rolling}, {"type": "OnDelete"}])}

        spec["replicas"] = pick([0, 1, 2, 3, 4])
        if kind == "Deployment":
            # Upstream's sum of replicas and surge overflows.
            rolling = {"maxSurge": pick([0, 1, "1%", "50%", "100%", *HUGE_SURGES]), "maxUnavailable": pick(AMOUNTS)}
            if rolling["maxSurge"] in HUGE_SURGES:
                self.unscalable.add(name)
            strategy = {"type": "Recreate"} if self.random.random() < 0.2 else {"rollingUpdate": rolling}
            return spec | {"strategy": strategy, "progressDeadlineSeconds": MAX if spec["minReadySeconds"] else pick([100000, MAX])}

        spec |= {"podManagementPolicy": pick(["OrderedReady", "Parallel"]), "ordinals": {"start": pick([0, 0, 0, 5, MAX - 10])}}
        rolling = {"partition": pick([0, 0, 1, MAX]), "maxUnavailable": pick([1, 1, 2, MAX, "50%"])}
        return spec | {"updateStrategy": pick([{"rollingUpdate": rolling}] * 3 + [{"type": "OnDelete"}])}

    def new_workload(self) -> Iterator[Step]:
        kind, name = self.pick(WORKLOADS), f"w{len(self.workloads)}"
        spec = self.spec(kind, name)
        self.workloads[name] = kind
        if kind == "StatefulSet" and self.random.random() < 0.6:
            yield from self.add_claims(name, spec)
        yield create(kind, name, spec=spec)

    def add_claims(self, name: str, spec: Object) -> Iterator[Step]:
        """The first two ordinals have a volume waiting for them."""
        size = {"storage": "1Gi"}
        claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "disks", "resources": {"requests": size}}
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
        spec["persistentVolumeClaimRetentionPolicy"] = {when: self.pick(["Retain", "Delete"]) for when in ("whenDeleted", "whenScaled")}

        for ordinal in range(spec["ordinals"]["start"], spec["ordinals"]["start"] + 2):
            volume = f"NS-{name}-{ordinal}"
            own = {"capacity": size, "csi": {"driver": nodes.DRIVER, "volumeHandle": volume}, "claimRef": {"namespace": "NS", "name": f"data-{name}-{ordinal}"}}
            yield create("PersistentVolume", volume, spec={"accessModes": ["ReadWriteOnce"], "storageClassName": "disks", **own})

    def can_scale(self, name: str) -> bool:
        return self.workloads[name] in ("Deployment", "StatefulSet") and name not in self.unscalable

    def edit(self, kind: str, name: str) -> Step:
        pick = self.pick
        if kind == "Job":
            finish = on_pod("complete", name, lambda side, pod: nodes.report(side, pod, "Succeeded", False))
            fail = on_pod("fail", name, lambda side, pod: nodes.report(side, pod, "Failed", False))
            return pick([finish, finish, fail, patch(kind, name, {"spec": pick([{"suspend": True}, {"suspend": False}, {"parallelism": pick([1, 3])}])})])

        container = self.containers[name] | {"image": pick([next(self.images), next(self.images), "v0", nodes.BAD_IMAGE])}
        edits = [{"template": {"spec": {"containers": [container]}}}] * 3
        edits += [{"replicas": pick([0, 1, 2, 3, 5])}] * 2 * self.can_scale(name)
        edits += [{"paused": pick([True, False])}] * (kind == "Deployment" and self.can_scale(name))
        unready = on_pod("make unready", name, lambda side, pod: nodes.report(side, pod, "Running", False))
        return pick([patch(kind, name, {"spec": pick(edits)})] * 5 + [unready, on_pod("evict", name, evict)])

    def dependent(self, kind: str, name: str) -> Step:
        pick, selector = self.pick, {"app": name}
        service = {"selector": selector, "ports": [{"port": 80}], "publishNotReadyAddresses": pick([False, False, True])}
        budget = {"selector": {"matchLabels": selector}, pick(["minAvailable", "maxUnavailable"]): pick(AMOUNTS)}
        steps = [create("Service", name, spec=service | pick([{}, {"clusterIP": "None"}])), create("PodDisruptionBudget", name, spec=budget)]

        if self.can_scale(name):
            least = pick([1, 2])
            target = {"apiVersion": "apps/v1", "kind": kind, "name": name}
            steps.append(create("HorizontalPodAutoscaler", name, spec={"scaleTargetRef": target, "minReplicas": least, "maxReplicas": pick([least, MAX])}))
        return pick(steps)

    def deletion(self, kind: str, name: str) -> Step:
        policy = self.pick(["Background", "Foreground", "Orphan"])
        # Upstream would orphan the revision that it has created again; see docs/compatibility.md.
        if kind == "StatefulSet" and policy == "Orphan" and name in self.in_foreground:
            policy = "Foreground"
        if policy == "Foreground":
            self.in_foreground.add(name)
        return delete(kind, name, policy)

    def node_step(self) -> Step:
        node = self.pick(self.nodes)
        if len(self.nodes) == len(NODES) and self.random.random() < 0.2:
            self.nodes.append("c")
            return add_node("c")
        return self.pick([set_ready(node, False), set_ready(node, False), set_ready(node, True), patch("Node", f"NS-{node}", {"spec": {"unschedulable": self.pick([True, False])}})])

    def steps(self) -> Iterator[Step]:
        run = Step("the nodes catch up", run_nodes, repeats=True)
        yield from map(add_node, NODES)
        yield from self.new_workload()

        for _ in range(STEPS):
            name, kind = self.pick(list(self.workloads.items()))
            match self.random.choices(["edit", "run", "step", "dependent", "node", "new", "delete"], [8, 6, 3, 3, 2, 1, 0.7])[0]:
                case "edit":
                    yield self.edit(kind, name)
                case "run":
                    yield run
                case "step":
                    yield Step("the nodes take one step", run_nodes)
                case "dependent":
                    yield self.dependent(kind, name)
                case "node":
                    yield self.node_step()
                case "new":
                    yield from self.new_workload()
                case _:
                    yield self.deletion(kind, name)

        yield run
        # Last, because its pods are collected by a timer. Only some histories wait for that.
        node = self.pick(self.nodes)
        yield delete("Node", f"NS-{node}") if self.random.random() < 0.8 else delete_with_pods(node)


def history(seed: int) -> list[Step]:
    return list(Generator(seed).steps())
