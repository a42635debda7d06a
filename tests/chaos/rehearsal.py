"""`--from-snapshot` with the snapshot of a small cluster. As root, in a network namespace: rehearsal.py PROGRAMS"""

import json
import subprocess
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.commands import run, succeeds
from harness.namespaces import loopback_up
from scenarios import CHAOS, EXAMPLES, run_tests, scenario, wait

QUORATE = CHAOS.with_name("quorate")
OBJECTS = """---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 6
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "shop/web:2", resources: {requests: {cpu: "2"}}}]}
"""
WEBHOOK = """---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: shop, name: policy}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, configmaps]}]
"""


def save_snapshot(folder):
    """Of six nodes with one pod each, which have room for no second one."""
    kubeconfig = f"--kubeconfig={folder}/kubeconfig"
    kubectl = partial(run, "kubectl", kubeconfig)

    with ExitStack() as processes:

        def start(*words):
            process = subprocess.Popen([QUORATE, *words, kubeconfig, "--log-level=error"])
            processes.callback(process.wait)
            processes.callback(process.kill)

        start("up", "--runtime=none", "--name=m", f"--data-dir={folder}/data", "--listen=127.0.0.1:6443")
        wait("the member", lambda: succeeds("kubectl", kubeconfig, "apply", "-f-", stdin=OBJECTS))
        start("node", "--simulated-nodes=6", "--name=worker", "--zone=a,b,c", "--system-reserved=cpu=61")
        kubectl("rollout", "status", "--namespace=shop", "deployment/web", "--timeout=2m")
        kubectl("label", "nodes", "--all", "node-restriction.kubernetes.io/pool=web")
        kubectl("apply", "-f-", stdin=WEBHOOK)
        subprocess.run([QUORATE, "snapshot", "save", folder / "snapshot", kubeconfig], check=True)
    return f"--from-snapshot={folder}/snapshot"


def a_copy_has_the_capacity_of_its_cluster():
    loopback_up()
    with tempfile.TemporaryDirectory() as name:
        folder, example = Path(name), (EXAMPLES / "rehearsal.yaml").read_text()
        snapshot, changed = save_snapshot(folder), folder / "changed.yaml"
        for old, new, refusal in [
            ("apiWrites: failover", 'tcp: "web:80"', "changed.yaml:8: the pods of a copy are simulated"),
            ("kill: zone/a", "fullDisk: leader", "cannot be simulated in a copy"),
            ("[a, b, c]", "[a, b, x]", 'of zone "c"; list every zone'),
            ("[shop]", "[shops]", 'the snapshot has no namespace "shops"'),
        ]:
            changed.write_text(example.replace(old, new))
            assert refusal in (output := scenario(changed, 1, snapshot)), output

        output = scenario(EXAMPLES / "rehearsal.yaml", 0, snapshot, f"--report={folder}/report.json")
        assert "node-1 simulates nodes: 2" in output and "webhookconfigurations/policy" in output, output
        [counts] = json.loads((folder / "report.json").read_text())["readyReplicas"].values()
        during = [count for time, count in counts if 5 < time < 40]
        assert set(during) <= {4} and counts[0][1] == counts[-1][1] == 6, counts

        changed.write_text(example.replace("{kill: zone/a, for: 40s}", "upgrade: all").replace("atLeast: 3", "atLeast: 5"))
        assert "drained in turn: 2" in scenario(changed, 0, snapshot, f"--upgrade-to={QUORATE}")


run_tests(a_copy_has_the_capacity_of_its_cluster)
