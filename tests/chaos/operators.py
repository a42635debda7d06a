"""Steps, API faults and `explore`. As root: operators.py PROGRAMS [TEST...]

The first three tests need nothing else. The others build examples/operator, and `in_pods` needs Helm.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from xml.etree import ElementTree

from scenarios import (
    CHAOS,
    HERE,
    ROOT,
    build_images,
    finish,
    leftovers,
    read_until,
    run_tests,
    start,
    wait,
)

NOBODY = 65534
GO = {"CGO_ENABLED": "0", "GOFLAGS": "-trimpath -ldflags=-s", "GOTOOLCHAIN": "local"}
#: Long enough for every trial on a busy machine.
BUDGET = "--budget=3h"
SEEDED_BUGS = {
    "missing services/orders-internal in default",
    "doubled secrets/orders-password-* in default",
    "wrongly deleted persistentvolumeclaims/orders-data-2 in default",
    "wrongly deleted configmaps/orders.default in kube-public",
    "leaked persistentvolumeclaims/orders-data-2 in default",
    "leaked services/orders-public in default",
}
WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: label}
webhooks:
- name: label.example.test
  admissionReviewVersions: [v1]
  sideEffects: None
  objectSelector: {matchLabels: {app: shop}}
  clientConfig: {service: {namespace: system, name: operator, path: /label}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
"""
EVERY_FAULT = """
settleTimeout: 3m
steps:
- killOperator: {atWrite: 2, to: configmaps}
  during: [apply: orders.yaml, {expect: database/orders, has: {status: {replicas: 3}}}]
- loseReply: {to: persistentvolumeclaims}
  during: [{patch: database/orders, with: {spec: {replicas: 2}}}, {expect: pvc, count: 2}]
- conflict: {}
  during: [{patch: database/orders, with: {spec: {replicas: 1}}}, {expect: pvc, count: 1}]
- throttle: {}
  during: [{patch: database/orders, with: {spec: {replicas: 2}}}, {expect: pvc, count: 2}]
- breakWatches: {}
  during: [{patch: database/orders, with: {spec: {replicas: 3}}}, {expect: database/orders, has: {status: {replicas: 3}}}]
- stallWatches: {}
  during: [{patch: database/orders, with: {spec: {replicas: 2}}}, {expect: pvc, count: 3}]
- {expect: database/orders, has: {status: {replicas: 2}}}
- relist: {}
  during: [{patch: database/orders, with: {spec: {replicas: 1}}}, {patch: database/orders, with: {spec: {replicas: 2}}}]
- {expect: pvc/orders-data-1, deletedAtMost: 1}
- staleReads: {}
  during: [{patch: database/orders, with: {spec: {replicas: 3}}}]
- {expect: pvc/orders-data-2, deletedAtMost: 2}
- {patch: database/orders, with: {spec: {replicas: 2}}}
- {expect: pvc, count: 2}
- stallWatches: {for: 10s}
  during: [{patch: database/orders, with: {spec: {replicas: 3}}}, {patch: pvc/orders-data-2, with: {metadata: {labels: {late: "yes"}}}}]
"""
CHART = """
apiVersion: v1
kind: ServiceAccount
metadata: {name: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, namespace: system, name: operator}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator}
spec:
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec:
      serviceAccountName: operator
      volumes: [{name: program, hostPath: {path: "{{ .Values.program }}"}}]
      containers: [{name: main, image: "quorate/probe:1", command: [/manager], volumeMounts: [{name: program, mountPath: /manager}]}]
"""


def processes_in(folder):
    return [link.parent.name for link in Path("/proc").glob("[0-9]*/cwd") if working_directory(link).startswith(str(folder))]


def working_directory(link):
    try:
        return str(link.readlink())
    except OSError:
        return ""


@contextmanager
def sample(build=True):
    """A copy of examples/operator, in which no process may be left."""
    with tempfile.TemporaryDirectory() as top:
        Path(top).chmod(0o755)
        folder = shutil.copytree(ROOT / "examples/operator", Path(top, "examples/operator"), ignore=shutil.ignore_patterns("findings"))
        if build:
            subprocess.run(["go", "build"], cwd=folder, env=os.environ | GO, check=True)

        yield folder
        wait("the end of all processes", lambda: not processes_in(top))


def chaos(folder, code, *words, **variables):
    """Returns the failures of the JUnit report, by name."""
    report = folder / "report.xml"
    report.unlink(missing_ok=True)

    process = start(*words, "--report", report, cwd=folder, env=os.environ | variables)
    output = finish(process, code)
    assert leftovers(process.pid) == [], output

    return {case.get("name"): case.findtext("failure") for case in ElementTree.parse(report).findall(".//testcase[failure]")}


def python_operator(*arguments):
    return "operator: " + json.dumps({"command": [sys.executable, str(HERE / "webhook_operator.py"), *arguments], "quietPeriod": "100ms"})


def local_webhook():
    """The custom resource precedes its definition, and the operator exits when it loses a reply."""
    with sample(build=False) as folder:
        (folder / "webhook.yaml").write_text(WEBHOOK)
        for name in "ab":
            (folder / f"{name}.yaml").write_text(f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{app: shop}}}}")
        (folder / "s.yaml").write_text(f"""
            manifests: [webhook.yaml, orders.yaml, crd.yaml]
            settleTimeout: 3m
            {python_operator()}
            steps:
            - {{killOperator: {{}}, during: [apply: a.yaml, expect: secret/a]}}
            - {{loseReply: {{}}, during: [apply: b.yaml, expect: secret/b]}}
            - {{expect: cm, labels: admitted=yes, count: 2}}
            - delete: database/orders
        """)

        assert chaos(folder, 0, "scenario", "s.yaml") == {}


def bad_input():
    operator = python_operator()
    detached = f"operator: {{command: setsid -f {sys.executable} {HERE}/webhook_operator.py; sleep 999}}"
    with sample(build=False) as folder:
        (folder / "shop.yaml").write_text("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, labels: {admitted: a}}")
        for command, head, step, message in [
            ("scenario", operator, "aply: a.yaml", 's.yaml:2: unknown fault "aply"'),
            ("explore", operator, "apply: a.yaml", "s.yaml:2: there is no file a.yaml"),
            ("explore", "operator: {command: [./none]}", "expect: ns", "s.yaml:3: there is no file ./none"),
            ("scenario", "operator: {command: echo broken; exit 3}", "expect: ns", "the operator has exited (exit status: 3)\nbroken"),
            ("scenario", "operator: {command: sleep 999, serviceAccount: a}", "expect: ns", "cannot use the ServiceAccount default/a"),
            ("scenario", python_operator("restless") + "\nsettleTimeout: 15s", "expect: ns", "the operator has not settled within 15s: its last request was `list"),
            ("scenario", operator, "{run: sleep 999 & timeout 999 sleep 999; true, timeout: 1s}", "not within 1s: it was killed"),
            ("scenario", operator, "{expect: pods, labels: a=b, deletedAtMost: 0}", "s.yaml:2: `deletedAtMost` counts by name"),
            ("scenario", operator, "{expect: wigdets, timeout: 1s}", 'the cluster serves no kind "wigdets"'),
            ("scenario", operator, "{conflict: {}, during: [expect: ns]}", "its write never came"),
            ("scenario", operator, "{relist: {}, during: [expect: ns]}", "watches whose events were skipped: 0"),
            ("scenario", python_operator("listing"), "apply: shop.yaml\n- {staleReads: {}, during: [expect: ns]}", "lacked a change: 0"),
            ("scenario", detached, "{killOperator: {}, during: [apply: shop.yaml]}", "the operator has survived SIGKILL"),
            ("explore", operator, "{delete: pods, labels: a=b}", "s.yaml:2: the step fails without any fault: no Pod matches"),
            ("explore", operator, "expect: ns", "the operator wrote nothing"),
        ]:
            (folder / "s.yaml").write_text(f"steps:\n- {step}\n{head}")
            failures = chaos(folder, 1, command, "s.yaml")
            assert any(message in failure for failure in failures.values()), (message, failures)

    assert "quorate-chaos scenario FILE" in finish(start("run", "s.yaml"), 2)


def interrupted():
    with sample(build=False) as folder, tempfile.TemporaryDirectory() as scratch:
        (folder / "s.yaml").write_text(f"{python_operator()}\nsteps: [run: touch began; sleep 999]")
        options = {"cwd": folder, "env": os.environ | {"TMPDIR": scratch}}

        process = start("explore", "s.yaml", **options)
        wait("the step", (folder / "began").exists)
        process.terminate()
        assert "interrupted" in finish(process, 1)
        assert list(Path(scratch).iterdir()) == []

        process = start("scenario", "s.yaml", **options)
        read_until(process, "s  run: ")
        process.kill()
        finish(process, -signal.SIGKILL)
        wait("the end of the cluster and the operator", lambda: not processes_in(folder))


def continued():
    """A killed exploration goes on where it stopped, unless the operator has changed. Only the whole passes."""
    with sample() as folder, tempfile.TemporaryDirectory() as scratch:
        words, progress = ["explore", "lifecycle.yaml", BUDGET, "--faults=killOperator"], folder / "findings/progress.jsonl"
        process = start(*words, "--jobs=2", cwd=folder, env=os.environ | {"TMPDIR": scratch})
        wait("three trials", lambda: progress.exists() and progress.read_text().count('"trial"') >= 3)
        process.kill()
        finish(process, -signal.SIGKILL)
        wait("the end of its trials", lambda: not processes_in(folder))
        done = progress.read_text().count('"trial"')

        program = folder / "database-operator"
        built = program.read_bytes()
        program.write_bytes(built + b"\0")
        assert "lifecycle.yaml:2: ./database-operator has changed" in chaos(folder, 1, *words, "--continue")["the run completes"]
        program.write_bytes(built)
        assert "the settings have changed" in chaos(folder, 1, *words, "--continue", "--faults=throttle")["the run completes"]

        output = finish(start(*words, "--continue", cwd=folder), 0)
        total = int(re.search(r"PASS  faults are explored: (\d+) of \1 trials", output)[1])
        assert f"trials left for this run: {total - done}\n" in output and not progress.exists(), output

        assert chaos(folder, 0, *words, "--part=1/3") == {}
        assert re.search(rf'<skipped message="incomplete: (\d+) of {total} .* part 1/3 has \1 ', (folder / "report.xml").read_text())


def without_root():
    with sample() as folder:
        for program in [CHAOS, CHAOS.with_name("quorate")]:
            shutil.copy(program, folder)
        (folder / "s.yaml").write_text("manifests: [crd.yaml]\noperator: {command: [./database-operator]}" + EVERY_FAULT)

        words = ["./quorate-chaos", "scenario", "s.yaml"]
        done = subprocess.run(words, cwd=folder, user=NOBODY, env={}, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr


def in_pods():
    build_images()
    helm = Path(subprocess.check_output([ROOT / "tests/tool", "helm-4"], text=True).strip())
    os.environ["PATH"] = f"{helm.parent}:{os.environ['PATH']}"

    with sample() as folder:
        (folder / "chart/templates").mkdir(parents=True)
        (folder / "chart/Chart.yaml").write_text("apiVersion: v2\nname: operator\nversion: 1.0.0")
        (folder / "chart/templates/all.yaml").write_text(CHART)
        (folder / "values.yaml").write_text(f"program: {folder}/database-operator")
        (folder / "s.yaml").write_text(
            "topology: {members: 1, nodes: 1}\n"
            f"manifests: [orders.yaml, crd.yaml, {ROOT}/examples/chaos/app/web.yaml]\n"
            "setup: [delete: database/orders, {chart: ./chart, release: shop, namespace: system, values: [values.yaml]}]\n"
            "operator: {serviceAccount: system/operator}" + EVERY_FAULT
        )

        assert chaos(folder, 0, "scenario", "s.yaml") == {}


def page():
    """Each `sh` block prints the `text` block after it, in which `...` stands for any lines."""
    blocks = re.findall(r"```sh\n(.*?)```\n```text\n(.*?)```", (ROOT / "docs/testing/test-your-operator.md").read_text(), re.DOTALL)
    script = "".join(f"{commands}echo ===\n" for commands, _ in blocks).replace(" explore ", f" explore {BUDGET} ")

    with sample(build=False) as folder:
        variables = os.environ | GO | {"PATH": f"{CHAOS.parent}:{os.environ['PATH']}"}
        done = subprocess.run(["sh", "-ec", script], cwd=folder.parents[1], env=variables, stdout=subprocess.PIPE, text=True, check=False)

    assert blocks and done.returncode == 0, done.stdout
    for (commands, expected), printed in zip(blocks, done.stdout.split("===\n")[:-1], strict=True):
        assert re.fullmatch(".*".join(map(re.escape, expected.split("...\n"))), printed, re.DOTALL), commands + printed


def seeded_bugs():
    with sample() as folder:
        found = chaos(folder, 1, "explore", "lifecycle.yaml", BUDGET, BUGS="all")
        assert found.keys() >= SEEDED_BUGS, found

        for title in SEEDED_BUGS:
            file = found[title].rpartition("see ")[2]
            assert any("expect: " in name for name in chaos(folder, 1, "scenario", file, BUGS="all")), file
            assert chaos(folder, 0, "scenario", file) == {}


def correct_operator():
    with sample() as folder:
        assert chaos(folder, 0, "explore", "lifecycle.yaml", BUDGET) == {}
        assert "bootstrap-token" not in (folder / "report.xml").read_text()


run_tests(local_webhook, bad_input, interrupted, continued, without_root, in_pods, page, seeded_bugs, correct_operator)
