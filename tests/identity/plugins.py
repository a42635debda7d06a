"""Scenes of the admission plugins that are off by default."""

import json

from stage import say, until, write
from what import grant, rule

NAMES = "ImagePolicyWebhook,NamespaceAutoProvision,OwnerReferencesPermissionEnforcement,PodNodeSelector,PodTolerationRestriction,EventRateLimit"
MAPS = "/api/v1/~/configmaps"


def configuration(outside):
    of_kind = lambda group, **fields: {"apiVersion": f"{group}.admission.k8s.io/v1alpha1", "kind": "Configuration", **fields}
    settings = {
        "ImagePolicyWebhook": {"imagePolicy": {"kubeConfigFile": outside.kubeconfig, "denyTTL": -1}},
        "PodNodeSelector": {"podNodeSelectorPluginConfig": {"clusterDefaultNodeSelector": "pool=all", "own": "pool=own,disk=ssd"}},
        "PodTolerationRestriction": of_kind("podtolerationrestriction", default=[{"key": "all", "operator": "Exists"}]),
        "EventRateLimit": of_kind("eventratelimit", limits=[{"type": "User", "qps": 1, "burst": 2}]),
    }
    plugins = [{"name": name, "configuration": one} for name, one in settings.items()]
    return write("admission.yaml", {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins})


def pod(api, namespace, shown, image="good", requests=None, annotations=None, **spec):
    """A field of the spec that it would get, or the refusal."""
    spec["containers"] = [{"name": "c", "image": image, "resources": {"requests": requests}}]
    code, answer = api.ask(f"POST /api/v1/namespaces/{namespace}/pods?dryRun=All", {"metadata": {"name": "p", "annotations": annotations}, "spec": spec})
    return answer["spec"].get(shown) if code == 201 else [code, answer.get("reason"), answer["message"]]


def images(api, outside):
    outside.statuses.update(good={"allowed": True}, kept={"allowed": True}, old={"reason": "too old"})
    more = {"annotations": {"a.image-policy.k8s.io/ticket": "1", "b": "2"}, "initContainers": [{"name": "i", "image": "first"}]}
    for image in ["kept", "old", "unknown"]:
        say(f"image {image}", [pod(api, "default", "restartPolicy", image, **more) for _ in range(2)][-1])
    say("image, the reviews of a yes", [review for review in outside.reviews if '"image": "kept"' in json.dumps(review)])
    say("image, a no is not remembered", len(outside.asked_about("old")))
    say("image, no review in answer", pod(api, "default", "restartPolicy", "garbled")[:2])
    api.create("/api/v1/~/pods", "debugged", spec={"containers": [{"name": "c", "image": "good"}]})
    say("image, added later", api.outcome("PATCH /api/v1/~/pods/debugged/ephemeralcontainers", {"spec": {"ephemeralContainers": [{"name": "e", "image": "old"}]}}))


def placement(api):
    equal, brief = {"key": "own", "operator": "Equal", "value": "1"}, {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
    for name, annotations in {
        "own": {"node-selector": "pool = own", "defaultTolerations": json.dumps([equal]), "tolerationsWhitelist": json.dumps([equal, brief])},
        "free": {"node-selector": "", "defaultTolerations": ""},
        "faulty": {"node-selector": "a==b"},
    }.items():
        api.create("/api/v1/namespaces", name, metadata={"annotations": {f"scheduler.alpha.kubernetes.io/{key}": text for key, text in annotations.items()}})
        api.ask(f"POST /api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}})
    say("selector, faulty", pod(api, "faulty", "nodeSelector"))
    for name in ["default", "own", "free"]:
        say(f"selectors in {name}", [pod(api, name, "nodeSelector", nodeSelector=one) for one in [{}, {"disk": "ssd"}, {"disk": "x"}, {"pool": "x"}]])
        say(f"tolerations in {name}, with requests", pod(api, name, "tolerations", requests={"cpu": "1"}, tolerations=[brief]))
        for given in [[{**equal, "effect": "NoSchedule"}, brief, brief], [{**brief, "tolerationSeconds": 301}], [equal, {"operator": "Exists"}]]:
            say(f"tolerations in {name}", pod(api, name, "tolerations", tolerations=given))


def owners(api):
    ann = grant(api, "adopter", rule("create patch", "", "configmaps"), rule("delete", "", "configmaps", "held"), rule("update", "apps", "deployments/finalizers", "hers"))
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "his", "uid": "1", "blockOwnerDeletion": True}
    for change in [{}, {"name": "hers"}, {"blockOwnerDeletion": False}, {"kind": "None"}]:
        body = {"metadata": {"name": "owned", "ownerReferences": [{**owner, **change}]}}
        say(f"owner, {change}", [api.outcome(f"POST {MAPS}?dryRun=All", body, by=by) for by in [ann, None]])
    owner.update(apiVersion="v1", kind="ConfigMap", name="loose", uid=api.create(MAPS, "loose")["metadata"]["uid"])
    api.create(MAPS, "held", metadata={"ownerReferences": [owner]})
    for name in ["loose", "held"]:
        changes = [{"labels": {"a": "b"}}, {"ownerReferences": [{**owner, "controller": True}]}]
        say(f"owners of {name}", [api.outcome(f"PATCH {MAPS}/{name}?dryRun=All", {"metadata": one}, by=ann) for one in changes])


def provision(api):
    for path in ["new/configmaps?dryRun=All", "new/configmaps", "a.b/configmaps"]:
        say(f"a namespace for {path}", api.outcome(f"POST /api/v1/namespaces/{path}", {"metadata": {"name": "m"}}))


def events(api):
    send = lambda: api.ask("POST /api/v1/~/events", {"metadata": {"generateName": "e"}, "involvedObject": {"namespace": "default"}})[1]
    say("too many events", until(lambda: (answer := send())["kind"] == "Status" and answer))
