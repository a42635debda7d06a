"""The objects of an ordinary day: small applications, and what usually surrounds them in a namespace."""

from typing import Any

Object = dict[str, Any]

APPLICATIONS = ("web", "api", "worker")
REPLICAS = 3
LABELS = {"bench": "day"}
QUOTA = {"pods": "50", "requests.cpu": "8", "requests.memory": "16Gi", "limits.memory": "32Gi", "services": "10", "configmaps": "20"}


def new(version: str, kind: str, name: str, **fields: Any) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": LABELS}, **fields}


def template(name: str, release: object, **spec: Any) -> Object:
    container = {
        "name": "main",
        "image": f"example.com/{name}:{release}",
        "ports": [{"name": "http", "containerPort": 8080}],
        "envFrom": [{"configMapRef": {"name": "settings"}}, {"secretRef": {"name": "credentials"}}],
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "64Mi"}},
    }
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}


def workload(kind: str, name: str, release: object, **spec: Any) -> Object:
    return new("apps/v1", kind, name, spec={"selector": {"matchLabels": {"app": name}}, "template": template(name, release), **spec})


def service(name: str, **spec: Any) -> Object:
    return new("v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80, "targetPort": "http"}], **spec})


def deployments(release: int) -> list[Object]:
    return [workload("Deployment", name, release, replicas=REPLICAS) for name in APPLICATIONS]


def surroundings() -> list[Object]:
    """What the pods need, and what limits them."""
    budgets = [new("policy/v1", "PodDisruptionBudget", name, spec={"maxUnavailable": 1, "selector": {"matchLabels": {"app": name}}}) for name in APPLICATIONS]
    return [
        new("v1", "ResourceQuota", "limits", spec={"hard": QUOTA}),
        new("v1", "ConfigMap", "settings", data={"LOG_LEVEL": "info"}),
        new("v1", "Secret", "credentials", stringData={"PASSWORD": "not a secret"}),
        new("networking.k8s.io/v1", "NetworkPolicy", "own-namespace", spec={"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}),
        *budgets,
        *map(service, APPLICATIONS),
        service("cache", clusterIP="None"),
    ]


def workloads() -> list[Object]:
    job = template("migration", 1, restartPolicy="Never")
    job["metadata"]["annotations"] = {"simulated.quorate.io/run-seconds": "1"}
    return [
        *deployments(1),
        workload("StatefulSet", "cache", 1, replicas=2, serviceName="cache"),
        new("batch/v1", "Job", "migration", spec={"template": job}),
    ]


def chart() -> list[Object]:
    """Without the label of the day, whose objects are counted."""
    objects = [workload("Deployment", "shop", "{{ .Values.release }}", replicas=2), service("shop"), new("v1", "ServiceAccount", "shop")]
    return [own | {"metadata": {"name": "shop"}} for own in objects]


def definition() -> Object:
    spec = {
        "type": "object",
        "properties": {"least": {"type": "integer"}, "most": {"type": "integer"}},
        "x-kubernetes-validations": [{"rule": "self.least <= self.most"}],
    }
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}
    names = {"plural": "ranges", "kind": "Range"}
    fields = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]}
    return new("apiextensions.k8s.io/v1", "CustomResourceDefinition", "ranges.example.com", spec=fields)


def custom_resources() -> list[Object]:
    return [new("example.com/v1", "Range", f"range-{number}", spec={"least": number, "most": 10}) for number in range(5)]
