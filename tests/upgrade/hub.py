"""A hub is upgraded while the feature level is held: hub.py RELEASED QUORATE. Run it in a network namespace.

No pod restarts, and the fields of level 9 work at once. A release of that level can take the hub back.
"""

import contextlib
import json
import os
import sys
import tempfile
from collections.abc import Iterator

from harness.commands import attempt, run, running, succeeds
from harness.namespaces import loopback_up
from harness.waiting import Waiter

until = Waiter(120, pause=0.5)

DATABASE = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]
"""
NEW_FIELDS: list[tuple[str, dict[str, object]]] = [
    ("cluster/eu", {"paused": True}),
    ("placement/shop", {"clusterGroups": [{"names": ["eu"]}]}),
    ("placement/shop", {"placeByFit": True}),
    ("placement/shop", {"moveClaims": True, "reuseClaims": True}),
    ("placement/shop", {"imageRegistries": [{"to": "mirror.example"}]}),
    ("placement/shop", {"healthCheckExprs": [{"apiVersion": "v1", "kind": "Secret", "current": "true"}]}),
]
HUB = ("kubectl", "--kubeconfig=hub.kc", "--namespace=shop")
EU = ("kubectl", "--kubeconfig=eu.kc", "--namespace=shop")


@contextlib.contextmanager
def up(binary: str, name: str, port: int, flag: str) -> Iterator[None]:
    kubeconfig = f"--kubeconfig={name}.kc"
    with running("log", binary, "up", flag, f"--data-dir={name}", f"--listen=127.0.0.1:{port}", kubeconfig, append=True):
        until(name, lambda: succeeds("kubectl", kubeconfig, "get", "--raw=/readyz"))
        yield


def refusals() -> list[str]:
    patches = (attempt(*HUB, "patch", name, "--dry-run=server", "--type=merge", "-p", json.dumps({"spec": spec})) for name, spec in NEW_FIELDS)
    return [patch.stderr for patch in patches]


def pods_after_change(mark: str) -> str:
    run(*HUB, "label", "--overwrite", "statefulset/db", f"leader={mark}")
    until("the change", lambda: attempt(*EU, "get", "statefulsets", f"--selector=leader={mark}", "-oname").stdout)
    run(*HUB, "rollout", "status", "statefulset/db", "--timeout=120s")
    return run(*EU, "get", "pod/db-0", "pvc/data-db-0", "-ojsonpath={..uid}{..deletionTimestamp}")


def alternate(released: str, current: str) -> None:
    with up(released, "hub", 7000, "--hub"):
        run(released, "federation", "join", "eu", "--member-kubeconfig=eu.kc", "--timeout=120s")
        run(*HUB, "create", "namespace", "shop")
        run(released, "federation", "place", "shop", "--divide")
        run(*HUB, "create", "-f-", stdin=DATABASE)
        pods = pods_after_change("first")
        run(released, "upgrade", "--hold")

    with up(current, "hub", 7000, "--hub"):
        assert not any(refusals()), refusals()
        assert pods_after_change("upgraded") == pods

    if "feature level: 9" in run(released, "version"):
        with up(released, "hub", 7000, "--hub"):
            assert pods_after_change("rolled-back") == pods

    with up(current, "hub", 7000, "--hub"):
        assert pods_after_change("upgraded-again") == pods
        run(current, "upgrade", "--finish")
        assert pods_after_change("finished") == pods


def main(released: str, current: str) -> None:
    loopback_up()
    with tempfile.TemporaryDirectory() as home, contextlib.chdir(home):
        os.environ.update(HOME=home, KUBECACHEDIR=f"{home}/cache", KUBECONFIG=f"{home}/hub.kc")
        try:
            with up(released, "eu", 7001, "--runtime=simulated"):
                alternate(released, current)
        except AssertionError:
            print(run("tail", "-n30", "log"), file=sys.stderr)
            raise
    print("upgrade: a hub was upgraded, and no pod restarted")


if __name__ == "__main__":
    main(*map(os.path.abspath, sys.argv[1:]))
