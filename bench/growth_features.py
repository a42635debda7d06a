"""The rows of growth.py. The docstring of each is its title: the interface, the work, and one change."""

import json
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import day_objects
from control_plane import ControlPlane, RealCluster, until_started
from day_objects import Object, new, service
from growth_trial import Trial

Run = Callable[[Trial, int], None]
#: A simulated node takes 110 pods.
PODS_PER_NODE = 100
READY = "{.status.readyReplicas}"
PHASE = "{.status.phase}"


@dataclass(frozen=True)
class Feature:
    run: Run
    title: str
    size: int
    has_upstream: bool
    has_controllers: bool
    flags: tuple[str, ...]
    plane: type[ControlPlane]


FEATURES: dict[str, Feature] = {}


def feature(size: int, *flags: str, has_upstream: bool = True, has_controllers: bool = True, plane: type[ControlPlane] = ControlPlane) -> Callable[[Run], Run]:
    def register(run: Run) -> Run:
        FEATURES[run.__name__.replace("_", "-")] = Feature(run, run.__doc__ or "", size, has_upstream, has_controllers, flags, plane)
        return run

    return register


def names(count: int) -> list[str]:
    return [f"app-{number}" for number in range(count)]


def template(name: str, **spec: Any) -> Object:
    container = {"name": "main", "image": "example.com/app:1", "ports": [{"name": "http", "containerPort": 8080}]}
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}


def workload(kind: str, name: str, **spec: Any) -> Object:
    return new("apps/v1", kind, name, spec={"selector": {"matchLabels": {"app": name}}, "template": template(name), **spec})


def job_spec(name: str, **spec: Any) -> Object:
    pod = template(name, restartPolicy="Never")
    pod["metadata"]["annotations"] = {"simulated.quorate.io/run-seconds": "1"}
    return {"template": pod, **spec}


def applications(all_names: Iterable[str], replicas: int = 1) -> list[Object]:
    def parts(name: str) -> list[Object]:
        budget = new("policy/v1", "PodDisruptionBudget", name, spec={"maxUnavailable": 1, "selector": {"matchLabels": {"app": name}}})
        return [workload("Deployment", name, replicas=replicas), service(name), budget]

    return [part for name in all_names for part in parts(name)]


def claim(name: str) -> Object:
    return new("v1", "PersistentVolumeClaim", name, spec={"accessModes": ["ReadWriteOnce"], "storageClassName": "disks", "resources": {"requests": {"storage": "1Gi"}}})


def volume(name: str) -> Object:
    source = {"driver": "disks.example.com", "volumeHandle": name}
    return new("v1", "PersistentVolume", name, spec={"accessModes": ["ReadWriteOnce"], "storageClassName": "disks", "capacity": {"storage": "1Gi"}, "csi": source})


def nodes_for(plane: ControlPlane, pods: int) -> None:
    plane.add_nodes(pods // PODS_PER_NODE + 2)


def pod_names(plane: ControlPlane) -> list[str]:
    return plane.kubectl("get", "pods", "-o=name").split()


def replace_pods(trial: Trial) -> None:
    pods = pod_names(trial.plane)
    for turn in trial.changes():
        trial.plane.kubectl("delete", pods[turn], "--wait=false")


def install_applications(plane: ControlPlane, count: int) -> None:
    plane.apply(applications(names(count)))
    plane.wait_for(count, "deployments", READY, 1)


# kubectl


@feature(50)
def deployments(trial: Trial, size: int) -> None:
    """kubectl: Deployments of one namespace, each with a Service and a budget; a pod is replaced"""
    nodes_for(trial.plane, size)
    with trial.work():
        install_applications(trial.plane, size)
    replace_pods(trial)


@feature(200)
def endpoints(trial: Trial, size: int) -> None:
    """kubectl: replicas of one Deployment, with its Service, budget and quota; a pod is replaced"""
    nodes_for(trial.plane, size)
    trial.plane.apply([new("v1", "ResourceQuota", "limits", spec={"hard": {"pods": str(2 * size)}})])
    with trial.work():
        trial.plane.apply(applications(["web"], replicas=size))
        trial.plane.wait_for(1, "deployments", READY, size)
    replace_pods(trial)


@feature(30)
def stateful_sets(trial: Trial, size: int) -> None:
    """kubectl: StatefulSets of one namespace; a pod is replaced"""
    nodes_for(trial.plane, size)
    with trial.work():
        trial.plane.apply(workload("StatefulSet", name, serviceName=name) for name in names(size))
        trial.plane.wait_for(size, "statefulsets", READY, 1)
    replace_pods(trial)


@feature(30)
def ordinals(trial: Trial, size: int) -> None:
    """kubectl: replicas of one StatefulSet, which start in order; a pod is replaced"""
    nodes_for(trial.plane, size)
    with trial.work():
        trial.plane.apply([workload("StatefulSet", "db", serviceName="db", replicas=size), service("db", clusterIP="None")])
        trial.plane.wait_for(1, "statefulsets", READY, size)
    replace_pods(trial)


@feature(30)
def daemon_nodes(trial: Trial, size: int) -> None:
    """kubectl: nodes, with three DaemonSets; a node gets a label"""
    trial.plane.add_nodes(size)
    with trial.work():
        trial.plane.apply(workload("DaemonSet", name) for name in names(3))
        trial.plane.wait_for(3, "daemonsets", "{.status.numberReady}", size)
    for turn in trial.changes():
        trial.plane.kubectl("label", "node/sim-0", f"label-{turn}=set")


@feature(10)
def daemon_sets(trial: Trial, size: int) -> None:
    """kubectl: DaemonSets, on three nodes; a pod is replaced"""
    trial.plane.add_nodes(3)
    with trial.work():
        trial.plane.apply(workload("DaemonSet", name) for name in names(size))
        trial.plane.wait_for(size, "daemonsets", "{.status.numberReady}", 3)
    replace_pods(trial)


@feature(50)
def jobs(trial: Trial, size: int) -> None:
    """kubectl: Jobs run; a finished one is deleted"""
    nodes_for(trial.plane, size)
    with trial.work():
        trial.plane.apply(new("batch/v1", "Job", name, spec=job_spec(name)) for name in names(size))
        trial.plane.wait_for(size, "jobs", "{.status.succeeded}", 1)
    for turn in trial.changes():
        trial.plane.kubectl("delete", f"job/app-{turn}")


@feature(100)
def completions(trial: Trial, size: int) -> None:
    """kubectl: completions of one indexed Job, 50 at a time"""
    nodes_for(trial.plane, 50)
    with trial.work():
        trial.plane.apply([new("batch/v1", "Job", "batch", spec=job_spec("batch", completions=size, parallelism=50, completionMode="Indexed"))])
        trial.plane.wait_for(1, "jobs", "{.status.succeeded}", size)


@feature(100)
def cron_jobs(trial: Trial, size: int) -> None:
    """kubectl: CronJobs that are not due; one is suspended"""
    with trial.work():
        trial.plane.apply(new("batch/v1", "CronJob", name, spec={"schedule": "0 0 29 2 *", "jobTemplate": {"spec": job_spec(name)}}) for name in names(size))
    for turn in trial.changes():
        trial.plane.kubectl("patch", f"cronjob/app-{turn}", '--patch={"spec": {"suspend": true}}')


@feature(50)
def free_volumes(trial: Trial, size: int) -> None:
    """kubectl: claims bind equal free volumes; one more claim"""
    trial.plane.apply(map(volume, names(2 * size)))
    with trial.work():
        trial.plane.apply(map(claim, names(size)))
        trial.plane.wait_for(size, "persistentvolumeclaims", PHASE, "Bound")
    for turn in trial.changes():
        trial.plane.apply([claim(f"more-{turn}")])


@feature(50)
def waiting_claims(trial: Trial, size: int) -> None:
    """kubectl: volumes come for half of the waiting claims; one more volume"""
    trial.plane.apply(map(claim, names(2 * size)))
    with trial.work():
        trial.plane.apply(map(volume, names(size)))
        trial.plane.wait_for(size, "persistentvolumes", PHASE, "Bound")
    for turn in trial.changes():
        trial.plane.apply([volume(f"more-{turn}")])


@feature(100)
def pending_pods(trial: Trial, size: int) -> None:
    """kubectl: pods that fit no node; a node gets a label that does not help"""
    trial.plane.add_nodes(3)
    with trial.work():
        trial.plane.apply([workload("Deployment", "web", replicas=size, template=template("web", nodeSelector={"disk": "ssd"}))])
        trial.plane.wait_for(size, "pods", "{.status.conditions[0].reason}", "Unschedulable")
    for turn in trial.changes():
        trial.plane.kubectl("label", "node/sim-0", f"label-{turn}=set")


@feature(50)
def namespaces(trial: Trial, size: int) -> None:
    """kubectl: namespaces with a RoleBinding; one is deleted"""
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"}
    binding = new("rbac.authorization.k8s.io/v1", "RoleBinding", "team", roleRef=role, subjects=[{"kind": "Group", "name": "team"}])
    with trial.work():
        trial.plane.apply(new("v1", "Namespace", name) for name in names(size))
        trial.plane.apply(binding | {"metadata": {"name": "team", "namespace": name}} for name in names(size))
    for turn in trial.changes():
        trial.plane.kubectl("delete", f"namespace/app-{turn}")


def definition(number: int) -> Object:
    group = f"group-{number}.example.com"
    found = day_objects.definition()
    return found | {"metadata": {"name": f"ranges.{group}"}, "spec": found["spec"] | {"group": group}}


@feature(20)
def definitions(trial: Trial, size: int) -> None:
    """kubectl: CustomResourceDefinitions; one more"""
    with trial.work():
        trial.plane.apply(map(definition, range(size)))
    for turn in trial.changes():
        trial.plane.apply([definition(size + turn)])


@feature(100)
def custom_resources(trial: Trial, size: int) -> None:
    """kubectl: custom resources with a CEL rule; one is patched"""
    trial.plane.apply([day_objects.definition()])
    until_started("the new kind", lambda: "ranges" in trial.plane.kubectl("api-resources", "--api-group=example.com"))
    with trial.work():
        trial.plane.apply(new("example.com/v1", "Range", name, spec={"least": 1, "most": 2}) for name in names(size))
    for turn in trial.changes():
        trial.plane.kubectl("patch", f"range/app-{turn}", "--type=merge", '--patch={"spec": {"most": 3}}')


# A real node


def real_pod(name: str, **labels: str) -> Object:
    spec = {"containers": [{"name": "main", "image": "quorate/probe:1"}], "terminationGracePeriodSeconds": 0}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": spec}


def policy(name: str, port: int) -> Object:
    rule = {"from": [{"podSelector": {"matchLabels": {"app": name}}}], "ports": [{"port": port}]}
    return new("networking.k8s.io/v1", "NetworkPolicy", name, spec={"podSelector": {"matchLabels": {"role": "server"}}, "ingress": [rule]})


@feature(50, has_upstream=False, plane=RealCluster)
def policies(trial: Trial, size: int) -> None:
    """a node: NetworkPolicies that select its pod; one gets another port"""
    trial.plane.apply([real_pod("server", role="server")])
    trial.plane.wait_for(1, "pods", PHASE, "Running")
    with trial.work():
        trial.plane.apply(policy(name, 80) for name in names(size))
    for turn in trial.changes():
        trial.plane.apply([policy("app-0", 1000 + turn)])


@feature(100, has_upstream=False, plane=RealCluster)
def services(trial: Trial, size: int) -> None:
    """a node: Services, for its proxy and its DNS; one more"""
    with trial.work():
        trial.plane.apply(map(service, names(size)))
    for turn in trial.changes():
        trial.plane.apply([service(f"more-{turn}")])


@feature(300, has_upstream=False, plane=RealCluster)
def dns_hosts(trial: Trial, size: int) -> None:
    """a node: lines of `hosts` in the DNS ConfigMap"""
    hosts = "".join(f"10.9.{number // 250}.{number % 250 + 1} host-{number}.example\n" for number in range(size))
    with trial.work():
        trial.plane.apply(in_namespace("kube-system", [new("v1", "ConfigMap", "quorate-dns", data={"hosts": hosts})]))
        trial.plane.wait_for(1, "events", "{.reason}", "DNSConfigApplied")


@feature(5, has_upstream=False, plane=RealCluster)
def static_pods(trial: Trial, size: int) -> None:
    """a node: static pods; one more"""
    plane = trial.plane
    assert isinstance(plane, RealCluster)

    def add(more: list[str], running: int) -> None:
        for name in more:
            (plane.manifests / f"{name}.json").write_text(json.dumps(real_pod(name)))
        plane.wait_for(running, "pods", PHASE, "Running")

    with trial.work():
        add(names(size), size)
    for turn in trial.changes():
        add([f"more-{turn}"], size + turn + 1)


# helm


@feature(5)
def releases(trial: Trial, size: int) -> None:
    """helm: releases of one namespace; one is upgraded"""
    chart = trial.plane.chart([new("v1", "ConfigMap", "{{ .Release.Name }}", data={"release": "v{{ .Release.Revision }}"}), service("{{ .Release.Name }}")])
    with trial.work():
        for name in names(size):
            trial.plane.helm("install", name, chart)
    for _ in trial.changes():
        trial.plane.helm("upgrade", "app-0", chart)


@feature(50)
def chart_objects(trial: Trial, size: int) -> None:
    """helm: objects of one chart, which is installed, upgraded and uninstalled"""
    chart = trial.plane.chart(new("v1", "ConfigMap", name, data={"release": "v{{ .Release.Revision }}"}) for name in names(size))
    with trial.work():
        trial.plane.helm("install", "large", chart)
        trial.plane.helm("upgrade", "large", chart)
        trial.plane.helm("uninstall", "large")


# client-go, on the API server and the store alone


@feature(1000, has_controllers=False)
def creates(trial: Trial, size: int) -> None:
    """client-go: pods are created; one more"""
    trial.plane.apply([new("v1", "ServiceAccount", "default")])
    with trial.work():
        trial.plane.client_go(f"-count={size}", "creates")
    for _ in trial.changes():
        trial.plane.client_go("creates")


@feature(2000, has_controllers=False)
def gets(trial: Trial, size: int) -> None:
    """client-go: GETs of pods"""
    trial.plane.apply([new("v1", "ServiceAccount", "default")])
    trial.plane.client_go("-count=100", "creates")
    with trial.work():
        trial.plane.client_go(f"-count={size}", "gets")


@feature(100, has_controllers=False)
def watchers(trial: Trial, size: int) -> None:
    """client-go: watchers, 50 on each connection, see 100 new objects"""
    with trial.work():
        trial.plane.client_go(f"-count={size}", "watchers")


# Our commands and the console, among as many applications as the size says


def populate(plane: ControlPlane, size: int) -> None:
    plane.add_nodes(size // 10 + 2)
    install_applications(plane, size)


@feature(50, has_upstream=False)
def reports(trial: Trial, size: int) -> None:
    """quorate: `status`, `status --can-lose`, `support-bundle` and `snapshot save`; `why` for one pod"""
    populate(trial.plane, size)
    with trial.work():
        trial.quorate("status")
        trial.quorate("status", "--can-lose=node/sim-0", "--allow-downtime")
        trial.quorate("support-bundle", f"--out={trial.plane.home / 'bundle'}")
        trial.quorate("snapshot", "save", trial.plane.home / "snapshot")

    pods = pod_names(trial.plane)
    for turn in trial.changes():
        trial.quorate("why", pods[turn])


@feature(100, has_upstream=False)
def undo(trial: Trial, size: int) -> None:
    """quorate: `restore` of deleted ConfigMaps; `history` of one"""
    trial.plane.apply(new("v1", "ConfigMap", name, data={"LOG_LEVEL": "info"}) for name in names(size))
    trial.settle()
    before = f"--to-time={datetime.now(UTC).isoformat()}"
    trial.settle()
    trial.plane.kubectl("delete", "configmaps", "-l=bench=day", "--wait=false")

    with trial.work():
        trial.quorate("restore", "--namespace=default", before, "--only-deleted", "--yes")
        trial.plane.wait_for(size, "configmaps", "{.data.LOG_LEVEL}", "info")
    for turn in trial.changes():
        trial.quorate("history", f"configmap/app-{turn}")


@feature(50, has_upstream=False)
def console(trial: Trial, size: int) -> None:
    """the console: it starts and serves a page; a pod is replaced, at the console's cost alone"""
    plane = trial.plane
    populate(plane, size)
    with trial.work():
        pid = plane.spawn("console.log", plane.quorate, "console", f"--kubeconfig={plane.kubeconfig}")
        plane.pids.append(pid)
        url = until_started("the console's URL", lambda: re.search(r"http://\S+/", (plane.home / "console.log").read_text()))[0]
        plane.spawn("page.log", "curl", "--silent", "--no-buffer", "--noproxy", "*", f"{url}stream")
        until_started("the last pod on the page", lambda: f"app-{size - 1}-" in (plane.home / "page.log").read_text())

    plane.pids = [pid]
    replace_pods(trial)


# A hub. Its clusters only store what they are sent, and are not measured.


def join_clusters(trial: Trial) -> list[ControlPlane]:
    clusters = [ControlPlane(trial.plane.stack, trial.plane.quorate, has_controllers=False) for _ in range(2)]
    for name, cluster in zip(["eu", "us"], clusters, strict=True):
        trial.quorate("federation", "join", name, f"--member-kubeconfig={cluster.kubeconfig}")
    return clusters


def in_namespace(namespace: str, objects: Iterable[Object]) -> list[Object]:
    return [own | {"metadata": own["metadata"] | {"namespace": namespace}} for own in objects]


def report_status(cluster: ControlPlane, namespace: str, name: str) -> None:
    status = json.dumps({"status": {"observedGeneration": 1, "replicas": 2, "updatedReplicas": 2}})
    cluster.kubectl("patch", f"--namespace={namespace}", f"deployment/{name}", "--subresource=status", "--type=merge", f"--patch={status}")


@feature(20, "--hub", has_upstream=False)
def hub_deployments(trial: Trial, size: int) -> None:
    """a hub: Deployments of one divided namespace, each with a Service and a budget; a copy's status changes"""
    clusters = join_clusters(trial)
    trial.plane.apply([new("v1", "Namespace", "shop")])
    trial.quorate("federation", "place", "shop", "--divide=eu=1,us=1")

    with trial.work():
        trial.plane.apply(in_namespace("shop", applications(names(size), replicas=4)))
        for cluster in clusters:
            cluster.wait_for(size, "poddisruptionbudgets", "{.metadata.namespace}", "shop")
    for turn in trial.changes():
        report_status(clusters[0], "shop", f"app-{turn}")


@feature(10, "--hub", has_upstream=False)
def hub_namespaces(trial: Trial, size: int) -> None:
    """a hub: namespaces are placed, each with an exported application; a copy's status changes"""
    clusters = join_clusters(trial)
    with trial.work():
        trial.plane.apply(new("v1", "Namespace", name) for name in names(size))
        trial.plane.apply(own for name in names(size) for own in in_namespace(name, applications(["web"], replicas=4)))
        for name in names(size):
            trial.quorate("federation", "place", name, "--divide=eu=1,us=1")
            trial.quorate("federation", "export", f"{name}/web")
        for cluster in clusters:
            cluster.wait_for(size, "deployments", "{.spec.replicas}", 2)
    for turn in trial.changes():
        report_status(clusters[0], f"app-{turn}", "web")
