"""The applications of the random administrator's cluster, which record what they were told is stored and what they ran."""

import contextlib
import random
import socketserver
import threading
import time
from collections.abc import Callable
from typing import Any

from cluster_checks import Entry, Record, Write
from cluster_lab import UNANSWERED, Member

Object = dict[str, Any]
WITNESS = ("172.30.0.1", 9999)
REPORT = f'report() {{ echo "$*" >/dev/tcp/{WITNESS[0]}/{WITNESS[1]}; }}; random() {{ cat /proc/sys/kernel/random/uuid; }}'
DATABASE = f"""{REPORT}
trap exit TERM
run=$(random)
[ -e /data/state ] || echo "$(random) 0" >/data/state
read -r data count </data/state
while true; do
  count=$((count + 1))
  echo "$data $count" >/data/draft && sync /data/draft && mv /data/draft /data/state && report write $run $data $count
  sleep 0.5
done
"""
LEDGER = "/api/v1/namespaces/default/configmaps/ledger"


def manifest(version: str, kind: str, name: str, **fields: Any) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}, **fields}


def pod(app: str, script: str, restart: str = "Always", **container: Any) -> Object:
    main = {"name": "main", "image": "busybox:1", "command": ["sh", "-c", script], **container}
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": [main], "restartPolicy": restart, "terminationGracePeriodSeconds": 3}}


def shop(tenant: str) -> list[Object]:
    """The namespace as this tenant fills it."""
    claim = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}}
    template = pod("db", DATABASE, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"}
    return [
        manifest("v1", "LimitRange", "limits", spec={"limits": [{"type": "Container", "default": {"memory": "64Mi"}}]}),
        manifest("v1", "Secret", "password", stringData={"password": f"of-{tenant}"}),
        manifest("rbac.authorization.k8s.io/v1", "RoleBinding", "tenant", roleRef=role, subjects=[{"kind": "User", "name": tenant}]),
        manifest("apps/v1", "StatefulSet", "db", spec={"selector": {"matchLabels": {"app": "db"}}, "template": template, "volumeClaimTemplates": [claim]}),
    ]


def job(name: str) -> Object:
    return manifest("batch/v1", "Job", name, spec={"template": pod("job", f"{REPORT}; report start {name}; sleep 2", "Never")})


def listen(record: Record) -> None:
    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            match self.rfile.readline().decode().split():
                case ["write", run, data, count]:
                    record.writes.append(Write(time.time(), run, data, int(count)))
                case ["start", name]:
                    record.starts.setdefault(name, []).append(time.time())

    threading.Thread(target=socketserver.ThreadingTCPServer(WITNESS, Handler).serve_forever, daemon=True).start()


def keep_ledger(record: Record, member: Member) -> None:
    api = member.api
    ledger = api.call("GET", LEDGER)
    count = int(ledger["data"]["count"])
    record.entries.append(Entry(time.time(), count))

    written = api.call("PUT", LEDGER, ledger | {"data": {"count": str(count + 1)}})
    record.entries.append(Entry(time.time(), count, count + 1, int(written["metadata"]["resourceVersion"])))


def look_around(record: Record, member: Member) -> None:
    api = member.api
    for found in api.call("GET", "/apis/batch/v1/namespaces/shop/jobs")["items"]:
        if found["status"].get("completionTime"):
            record.completions.setdefault(found["metadata"]["name"], time.time())

    for found in api.call("GET", "/api/v1/namespaces/shop/pods")["items"]:
        if not found["spec"]["containers"][0]["resources"].get("limits"):
            record.seen.append("limits: a pod lacks the limits of its namespace")

    privileged = pod("root", "true", securityContext={"privileged": True}) | {"metadata": {"name": "root"}}
    api.call("POST", "/api/v1/namespaces/default/pods?dryRun=All", privileged)
    record.seen.append("limits: a member admits a privileged pod")


def start_clients(record: Record, members: Callable[[], list[Member]]) -> None:
    """Each asks another member every time, and takes a failure as no answer."""

    def repeat(work: Callable[[Record, Member], None], pause: float) -> None:
        while True:
            time.sleep(pause)
            with contextlib.suppress(*UNANSWERED, IndexError):
                work(record, random.choice([it for it in members() if it.is_running() and it.kubeconfig.exists()]))

    for work, pause in [(keep_ledger, 0.3), (look_around, 1)]:
        threading.Thread(target=repeat, args=[work, pause], daemon=True).start()
