"""Scenes of authorization."""

import contextlib
import http.client

from stage import certificate, read, say, until, write
from who import SECRETS, issue

RBAC, AUTHENTICATION = "/apis/rbac.authorization.k8s.io/v1", "authentication.k8s.io"
PODS = "/api/v1/~/pods"


def configuration(outside, failure="Deny"):
    conditions = ["has(request.resourceAttributes)", "request.resourceAttributes.resource == 'configmaps'", "request.user == 'hooked'"]
    webhook = {
        "timeout": "1s", "failurePolicy": failure, "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": outside.kubeconfig},
        "matchConditions": [{"expression": one} for one in conditions],
    }
    authorizers = [{"type": "Webhook", "name": "outside", "webhook": webhook}, {"type": "Node", "name": "node"}, {"type": "RBAC", "name": "rbac"}]
    return write("authorization.yaml", {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers})


def rule(verbs, group, resources, names=""):
    return {"verbs": verbs.split(), "apiGroups": [group], "resources": resources.split(), "resourceNames": names.split()}


def binding(role, user):
    return {"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "User", "name": user}]}


def grant(api, user, *rules):
    """The certificate of a user who holds the rules."""
    api.create(f"{RBAC}/clusterroles", user, rules=[*rules, rule("be", "", "granted")])
    api.create(f"{RBAC}/clusterrolebindings", user, **binding(user, user))
    until(lambda: api.may(user, [], verb="be", resource="granted")["allowed"])
    return certificate(f"/CN={user}")


def roles(api):
    ann = grant(api, "granter", rule("create", "*", "roles rolebindings clusterroles"), rule("get", "", "pods"), rule("bind", "*", "clusterroles", "view"))
    api.create(f"{RBAC}/clusterroles", "part", rules=[rule("get", "x", "widgets")], metadata={"labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}})
    for name, (path, body) in {
        "held": ("~/roles", {"rules": [rule("get", "", "pods")]}),
        "more": ("~/roles", {"rules": [rule("*", "", "pods")]}),
        "gathering": ("clusterroles", {"aggregationRule": {"clusterRoleSelectors": [{}]}}),
        **{f"to-{role}": ("~/rolebindings", binding(role, "bob")) for role in ["view", "part", "absent"]},
    }.items():
        say(f"granting {name}", api.outcome(f"POST {RBAC}/{path}", {"metadata": {"name": name}, **body}, by=ann))
    widgets = lambda: api.may("bob", [], verb="get", group="x", resource="widgets", namespace="default")
    until(lambda: widgets()["allowed"] and "widgets" in str(api.must(f"GET {RBAC}/clusterroles/admin")["rules"]))
    say("gathered", widgets())
    api.must(f"DELETE {RBAC}/clusterroles/part")
    until(lambda: not widgets()["allowed"])


def nodes(api):
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "own"}}]
    for name, node, more in [("own", "n1", {"volumes": volumes, "resourceClaims": [{"name": "c", "resourceClaimName": "own"}]}), ("other", "n2", {})]:
        api.create("/api/v1/nodes", node)
        api.create(PODS, name, spec={"nodeName": node, "containers": [{"name": "c", "image": "i"}], **more})
        here = {"namespace": "default", "name": name}
        csi = {"driver": "d.io", "volumeHandle": name, "nodeStageSecretRef": here, "controllerPublishSecretRef": {**here, "name": "other"}}
        api.create("/api/v1/persistentvolumes", name, spec={"capacity": {"storage": 1}, "accessModes": ["ReadWriteOnce"], "claimRef": here, "csi": csi})
        api.create("/apis/storage.k8s.io/v1/volumeattachments", name, spec={"attacher": "d.io", "nodeName": node, "source": {"persistentVolumeName": name}})
        api.create("/apis/resource.k8s.io/v1/resourceslices", name, spec={"driver": "d.io", "nodeName": node, "pool": {"name": "p", "resourceSliceCount": 1}})
    for group, resource, namespace in [
        ("", "pods", "default"), ("", "secrets", "default"), ("", "persistentvolumeclaims", "default"), ("", "persistentvolumes", ""),
        ("storage.k8s.io", "volumeattachments", ""), ("resource.k8s.io", "resourceslices", ""), ("resource.k8s.io", "resourceclaims", "default"),
    ]:
        may = lambda **more: api.may("system:node:n1", ["system:nodes"], group=group, resource=resource, namespace=namespace, **more)
        until(lambda: may(verb="get", name="own")["allowed"])
        answers = [may(verb="get", name="other"), may(verb="list"), may(verb="list", fieldSelector={"rawSelector": "spec.nodeName=n1"})]
        say(f"a node and {resource}", [answer.get("reason", answer["allowed"]) for answer in answers])
    node = certificate("/CN=system:node:n1/O=system:nodes")
    for line in [f"PATCH {PODS}/other/status", f"DELETE {PODS}/other", f"DELETE {PODS}/gone", "PATCH /api/v1/nodes/n2/status",
                 f"GET {PODS}?fieldSelector=status.phase!=x%5C,spec.nodeName=n1"]:
        say(f"a node, {line}", api.outcome(line, {}, by=node))
    api.must("PATCH /api/v1/persistentvolumes/own", {"spec": {"claimRef": None}})
    until(lambda: api.ask(f"GET {SECRETS}/own", by=node)[0] == 403)


def impersonation(api):
    robot = "system:serviceaccount:default:default"
    on = lambda *modes: rule(" ".join(f"impersonate-on:{mode}:create" for mode in modes), AUTHENTICATION, "selfsubjectreviews")
    grant(api, robot, on("associated-node"), rule("impersonate:associated-node", AUTHENTICATION, "nodes"))
    modes = ["user-info", "serviceaccount", "arbitrary-node"]
    callers = {
        "nobody": certificate("/CN=nobody"),
        "whole": grant(api, "whole", rule("impersonate", "", "users groups serviceaccounts", "bob g default")),
        "deputy": grant(api, "deputy", on(*modes), *[rule(f"impersonate:{mode}", AUTHENTICATION, "*", "bob g default n1 system:masters") for mode in modes]),
        "pod": issue(api, boundObjectRef={"apiVersion": "v1", "kind": "Pod", "name": "own"}),
    }
    bob, of_nodes = {"user": "bob"}, [{"user": "system:node:n1"}, {"user": "system:node:n2"}]
    many = [{**bob, "group": "g"}, {"user": "eve"}, {**bob, "group": "system:masters"}, {**bob, "uid": "1"}, {**bob, "extra-x": "g"},
            {**bob, "extra-a.io%2Fb": "g"}, {"user": robot}, {"user": robot, "group": "g"}, *of_nodes]
    for caller, wishes in {"nobody": [bob, {"group": "g", "extra-x": "y"}], "whole": many, "deputy": many, "pod": of_nodes}.items():
        for wish in wishes:
            say(f"{caller} as {wish}", api.who(callers[caller], {f"impersonate-{part}": value for part, value in wish.items()}))
    say("deputy, beyond the constraint", api.outcome(f"GET {PODS}", by=callers["deputy"], headers={"impersonate-user": "bob"}))


def webhook(api, outside):
    outside.statuses.update(yes={"allowed": True, "reason": "fine"}, no={"denied": True, "reason": "never"}, shrug={"reason": "unknown"})
    outside.statuses["both"] = {"allowed": True, "denied": True}
    hooked = grant(api, "hooked", rule("get", "", "configmaps", "no both slow garbled later"))
    ask = lambda rest: api.outcome(f"GET /api/v1/~/configmaps{rest}", by=hooked)
    for name in ["yes", "no", "shrug", "later", "both"]:
        say(f"webhook, {name}", [ask(f"/{name}"), api.may("hooked", [], verb="get", resource="configmaps", name=name)])
    say("webhook, slow and garbled", [ask("/slow")[:3], ask("/garbled")[:3]])
    say("webhook, not matched", api.outcome(f"GET {SECRETS}/yes", by=hooked))
    for _ in range(2):
        ask("?labelSelector=colour!=red&fieldSelector=metadata.name=x")
    say("webhook, asked once", outside.asked_about("colour"))
    rules = api.must("POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews", {"spec": {"namespace": "a"}}, by=hooked)["status"]
    say("webhook, rules", [rules["incomplete"], rules["evaluationError"], len(rules["resourceRules"])])
    configuration(outside, "NoOpinion")
    until(lambda: api.reloads("authorization", "success"))
    say("webhook, passed over when it fails", ask("/garbled"))


def tricks(api):
    narrow = grant(api, "narrow", rule("get list", "", "secrets", "one"), rule("get", "", "configmaps"))
    for path in [
        "/api/v1/~/configmaps/../secrets/bond", "/api/v1/~/configmaps/..%2Fsecrets%2Fbond", f"{SECRETS}/one/../bond", f"{SECRETS}/one%2F..%2Fbond",
        "/api/v1/~/%73ecrets/bond", f"/{SECRETS}/bond", "/api//v1/~/secrets/bond", "/api/v1//~/secrets/bond", f"/healthz/..{SECRETS}",
        "/api/../metrics", "/apis//v1/~/secrets", "/api/v1/~/SECRETS/bond", f"{SECRETS}/one%00", "/%3Cscript%3E",
        f"{SECRETS}?fieldSelector=type!=x%5C,metadata.name=one", f"{SECRETS}?fieldSelector=&fieldSelector=metadata.name=one",
    ]:
        say(f"path {path}", api.outcome(f"GET {path}", by=narrow))
    smuggled = "DELETE /api/v1/namespaces/default/secrets/bond HTTP/1.1\r\nHost: a\r\n\r\n"
    for framing in ["Content-Length: 0\r\nContent-Length: 69", "Content-Length: +0", "Content-Length : 69", "Transfer-Encoding : chunked", "X: a\rContent-Length: 69"]:
        with api.connect(api.admin) as connection:
            connection.send(f"GET /version HTTP/1.1\r\nHost: a\r\n{framing}\r\n\r\n{smuggled}".encode())
            answer = http.client.HTTPResponse(connection.sock)
            answer.begin()
            say(f"framing {framing!r}", [answer.status, answer.will_close, api.outcome(f"GET {SECRETS}/bond")])
    with api.connect(api.admin) as connection:
        # By its length the body would end before the smuggled request.
        body = f"{len(smuggled):x}\r\n{smuggled}\r\n0\r\n\r\n"
        connection.request("GET", "/version", body, {"Content-Length": "4", "Transfer-Encoding": "chunked"})
        with contextlib.suppress(OSError):
            connection.sock.sendall(b"GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            connection.sock.makefile("rb").read()
        say("framing by length and by chunks", api.outcome(f"GET {SECRETS}/bond"))
    for _ in range(3):
        api.ask("GET /again", by=narrow)
    if api.is_ours:
        for reason in ["/again", "service account token has expired", "not among the allowed names", "invalid content-length"]:
            assert until(lambda: read("log").count(reason)) == 1, reason
        assert "eyJ" not in read("log"), "a token is in the log"


def by_flags(api, outside):
    say("webhook by flags", [api.may("late", ["g"], verb="get", resource="pods", name="yes"), outside.asked_about("late")])
    page = lambda kind, version: api.must(f"GET /{kind.lower()}", headers={"accept": f"application/json;g=config.k8s.io;v={version};as={kind}"})
    status, flags = page("Statusz", "v1beta1"), page("Flagz", "v1alpha1")["flags"]
    say("flagz", [api.warning, flags["oidc-client-id"], flags["oidc-signing-algs"], api.must("GET /flagz").split("\n")[:3]])
    say("statusz", [status[field] for field in ["apiVersion", "kind", "metadata", "emulationVersion", "paths"]])
    say("statusz as no object", api.ask("GET /statusz", headers={"accept": "application/json"})[0])
