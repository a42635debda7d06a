"""Uses the `kubernetes` package as its users do, and prints what it is told; scripts/python.txt judges that."""

import concurrent.futures
import itertools
import json
import os
import re
import sys
import time

import urllib3
from kubernetes import client, config, dynamic, stream, utils, watch

PACE_SECONDS = 0.05

config.load_kube_config()
NAMESPACE = config.list_kube_config_contexts()[1]["context"]["namespace"]
core = client.CoreV1Api()


def refused(call, *arguments):
    try:
        call(*arguments)
    except client.ApiException as error:
        print("refused:", error.status, json.loads(error.body)["reason"])


def secret(name):
    return client.V1Secret(metadata=client.V1ObjectMeta(name=name), string_data={"a": "1"})


def verbs():
    print("version:", client.VersionApi().get_code().minor)
    before = core.list_namespaced_secret(NAMESPACE).metadata.resource_version
    first = core.create_namespaced_secret(NAMESPACE, secret("first"))
    refused(core.create_namespaced_secret, NAMESPACE, secret("first"))
    first.data["b"] = "Mg=="
    core.replace_namespaced_secret("first", NAMESPACE, first)
    refused(core.replace_namespaced_secret, "first", NAMESPACE, first)
    core.patch_namespaced_secret("first", NAMESPACE, {"data": {"c": "Mw=="}})
    core.patch_namespaced_secret("first", NAMESPACE, [{"op": "remove", "path": "/data/b"}])
    secrets = dynamic.DynamicClient(client.ApiClient(), cache_file="discovery.json").resources.get(api_version="v1", kind="Secret")
    applied = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "first"}, "data": {"d": "NA=="}}
    secrets.server_side_apply(body=applied, namespace=NAMESPACE, field_manager="operator")
    print(core.read_namespaced_secret("first", NAMESPACE).data)
    core.create_namespaced_secret(NAMESPACE, secret("second"))
    page = core.list_namespaced_secret(NAMESPACE, limit=1)
    rest = core.list_namespaced_secret(NAMESPACE, _continue=page.metadata._continue)
    print("pages:", [[item.metadata.name for item in part.items] for part in (page, rest)])
    core.delete_namespaced_secret("first", NAMESPACE)
    refused(core.read_namespaced_secret, "first", NAMESPACE)
    core.delete_collection_namespaced_secret(NAMESPACE)
    events = watch.Watch().stream(core.list_namespaced_secret, NAMESPACE, resource_version=before)
    print("events:", *(event["type"] for event in itertools.islice(events, 8)))


def streams():
    container = {
        "name": "web", "image": "busybox:1", "command": ["probe", "serve", "80", "page"],
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
    }
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}
    for version, kind, spec in [
        ("v1", "Service", {"selector": labels, "ports": [{"port": 80}]}),
        ("apps/v1", "Deployment", {"selector": {"matchLabels": labels}, "template": template}),
    ]:
        manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, "spec": spec}
        utils.create_from_dict(client.ApiClient(), manifest, namespace=NAMESPACE)
    pods = (event["object"] for event in watch.Watch().stream(core.list_namespaced_pod, NAMESPACE))
    name = next(pod.metadata.name for pod in pods if any(status.ready for status in pod.status.container_statuses or []))
    print("log:", next(watch.Watch().stream(core.read_namespaced_pod_log, name, NAMESPACE)))
    process = stream.stream(
        core.connect_get_namespaced_pod_exec, name, NAMESPACE, command=["sh", "-c", "read word; echo got $word; exit 3"],
        stdin=True, stdout=True, _preload_content=False,
    )
    process.write_stdin("it\n")
    process.run_forever()
    print("exec:", process.read_stdout().strip(), process.returncode)
    connection = stream.portforward(core.connect_get_namespaced_pod_portforward, name, NAMESPACE, ports="80").socket(80)
    connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
    print("forwarded:", b"".join(iter(lambda: connection.recv(4096), b"")).decode().splitlines()[-1])


def models():
    """The models refuse an object that lacks a required field, so everything in the cluster is read into them."""
    kinds = set()
    # That of events.k8s.io requires `eventTime`, which is null in an Event of the core group, on kube-apiserver too.
    for name in filter(re.compile(r"(?!Events).*V\dApi").fullmatch, dir(client)):
        api = getattr(client, name)()
        api.get_api_resources()
        for method in filter(re.compile(r"list_(?!namespaced_|.*_with)").match, dir(api)):
            kinds.update(type(item).__name__ for item in getattr(api, method)().items)
    print(*sorted(kinds), sep="\n")


def despite_outages(attempt):
    while True:
        time.sleep(PACE_SECONDS)
        try:
            return attempt()
        except (urllib3.exceptions.HTTPError, client.ApiException) as error:
            # Without an answer there is no status, or 0.
            if 0 < getattr(error, "status", 0) < 429:
                raise


def failover():
    """Writes until there is a file `stop`, while a watch follows that is resumed wherever it breaks."""
    version = core.list_namespaced_secret(NAMESPACE).metadata.resource_version
    written, seen = [], []

    def follow():
        nonlocal version
        for event in watch.Watch().stream(core.list_namespaced_secret, NAMESPACE, resource_version=version):
            version = event["object"].metadata.resource_version
            seen.append(event["object"].metadata.name)
            if seen[-1] == "last":
                return

    def write():
        try:
            core.create_namespaced_secret(NAMESPACE, secret(written[-1]))
        except client.ApiException as error:
            if error.status != 409:
                raise

    follower = concurrent.futures.ThreadPoolExecutor().submit(despite_outages, follow)
    while written[-1:] != ["last"]:
        written.append("last" if os.path.exists("stop") else f"write-{len(written)}")
        despite_outages(write)
    follower.result()
    assert seen == written, (seen, written)
    print("the watch saw each write once, in order")


def kinds():
    resources = dynamic.DynamicClient(client.ApiClient(), cache_file="discovery.json").resources
    print("by kind:", *(resources.get(kind=kind).group_version for kind in ("Deployment", "CronJob", "Ingress", "Role")))


for part in sys.argv[1:]:
    {"verbs": verbs, "kinds": kinds, "streams": streams, "models": models, "failover": failover}[part]()
