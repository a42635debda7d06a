"""Scenarios with --kubeconfig: quorate-cluster --nodes 2 -- python3 -B tests/chaos/existing.py PROGRAMS"""

import json
import os
import signal
from functools import partial
from pathlib import Path

from harness.commands import attempt, run
from scenarios import EXAMPLES, finish, read_until, run_tests, start, wait

KUBECONFIG = Path(os.environ["KUBECONFIG"])
LABEL = "chaos.quorate.io/run"

kubectl = partial(run, "kubectl")


def pods(namespace):
    return kubectl("get", "pods", "-n", namespace, "-o", "name").split()


def marked():
    return sorted(kubectl("get", "nodes,networkpolicies,configmaps", "-A", "-l", LABEL, "-o", "name").split())


def cordoned():
    return kubectl("get", "nodes", "--field-selector=spec.unschedulable=true", "-o", "name").split()


def begin(faults, *flags, **more):
    file = KUBECONFIG.with_name("scenario.yaml")
    file.write_text(json.dumps({"namespaces": ["shop"], "faults": faults, **more}))
    return start("scenario", file, "--kubeconfig", KUBECONFIG, *flags)


def nothing_happens_without_consent():
    before, kill = pods("shop"), [{"kill": "pods/app=web"}]
    assert "can hit: shop/web-" in finish(begin(kill, "--dry-run"), 0)
    for typed in ["", "no\n"]:
        assert "not confirmed" in finish(begin(kill), 1, typed)
    assert "--allow-cluster-faults" in finish(begin([{"drain": "node/node-1", "for": "1s"}], "--yes"), 1)
    assert "no running pod in shop matches app=db" in finish(begin([*kill, {"kill": "pod/app=db"}], "--yes"), 1)
    assert pods("shop") == before


def isolation_is_refused_beside_a_policy_that_admits():
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "open"}, "spec": {"podSelector": {}, "ingress": [{}]}}
    kubectl("create", "-n", "shop", "-f", "-", stdin=json.dumps(policy))
    assert "NetworkPolicy open admits traffic of shop/web-" in finish(begin([{"isolate": "pods/app=web", "for": "1s"}], "--yes"), 1)
    kubectl("delete", "-n", "shop", "networkpolicy", "open")


def faults_stay_in_their_namespace():
    others, before = pods("other"), pods("shop")
    faults = [{"kill": "pods/app=web"}, {"stop": "pod/app=web"}, {"isolate": "pods/app=web", "for": "5s"}, {"drain": "node/node-1", "for": "1s"}]
    load = [{"http": "http://web/", "rate": 5}, {"apiWrites": "failover", "rate": 2}]
    finish(begin(faults, "--allow-cluster-faults", load=load, expect=["noAcknowledgedWriteLost"]), 0, "yes\n")
    assert not set(pods("shop")) & set(before)
    assert (pods("other"), marked(), cordoned()) == (others, [], [])


def cordons_and_policies_are_removed_after_a_signal():
    kubectl("cordon", "node-2")
    for number in [signal.SIGINT, signal.SIGKILL]:
        faults = [{"parallel": [{"isolate": "pods/app=web", "for": "10m"}, {"drain": "node/node-1", "for": "10m"}, {"drain": "node/node-2", "for": "10m"}]}]
        process = begin(faults, "--allow-cluster-faults", "--yes")
        read_until(process, "run id")
        wait("a cordon and a policy", lambda: len(marked()) == 2)
        process.send_signal(number)
        finish(process, 1 if number == signal.SIGINT else -number)
        if number == signal.SIGKILL:
            assert "uncordoned node node-1" in finish(start("clean", "--kubeconfig", KUBECONFIG), 0)
        assert (marked(), cordoned()) == ([], ["node/node-2"]), "the cordon of node-2 was not the run's"
    kubectl("uncordon", "node-2")


def a_lost_write_is_found():
    process = begin([{"wait": "5s"}], "--yes", load=[{"apiWrites": "failover", "timeout": "5s"}], expect=["noAcknowledgedWriteLost"])
    lost = wait("a write", marked)[0]
    kubectl("delete", "-n", "shop", lost)
    assert f"ConfigMap {lost.removeprefix('configmap/')} was acknowledged" in finish(process, 1)


def a_run_stops_when_the_application_does_not_recover() -> None:
    for number in range(5):
        kubectl("run", "-n", "shop", f"bare-{number}", "--image=busybox:1", "-l", "app=bare", "--", "sleep", "3600")
    kubectl("wait", "-n", "shop", "pods", "--all", "--for=condition=Ready", "--timeout=2m")
    for flags, left in [([], 4), (["--continue-on-failure"], 2)]:
        output = finish(begin([{"kill": "pod/app=bare"}] * 2, "--yes", *flags, settleTimeout="2s"), 1)
        assert "has not recovered from fault 1 within `settleTimeout`" in output, output
        assert sum("bare" in name for name in pods("shop")) == left, output
    kubectl("delete", "-n", "shop", "pods", "-l", "app=bare", "--grace-period=1")


def a_failed_expectation_heals_the_active_faults() -> None:
    branches = [{"isolate": "pods/app=web", "for": "10m"}, {"sequence": [{"wait": "10m"}, {"kill": "pods/app=web"}]}]
    before = pods("shop")
    output = finish(begin([{"parallel": branches}], "--yes", load=[{"http": "http://web/", "rate": 2.5}], expect=[{"errorRate": {"load": "http", "atMost": "0%"}}]), 1)
    assert 'stopping: "http: at most 0.00% of requests fail" has failed' in output, output
    assert (pods("shop"), marked()) == (before, [])


def leadership_moves():
    def status():
        return json.loads(kubectl("get", "--raw", "/quorate/v1/status"))

    first, move = status()["leader"], [{"moveLeader": "follower"}]
    follower = next(member for member in status()["members"] if member["name"] != first)
    words = ["kubectl", f"--server=https://{follower['apiAddress']}", "create", "--raw", "/quorate/v1/members", "-f", "-"]
    refused = attempt(*words, stdin=json.dumps({"action": "transfer", "name": follower["name"]}))
    assert "is not the leader" in refused.stderr, refused
    assert "--allow-cluster-faults" in finish(begin(move, "--yes"), 1)
    output = finish(begin(move, "--allow-cluster-faults", "--yes", load=[{"apiWrites": "failover"}], expect=["noAcknowledgedWriteLost"]), 0)
    assert f"took over from {first}" in output, output


for name in ["shop", "other"]:
    kubectl("create", "namespace", name)
    kubectl("apply", "-n", name, "-f", EXAMPLES / "app/web.yaml")
for name in ["shop", "other"]:
    kubectl("rollout", "status", "-n", name, "deployment/web", "--timeout=3m")
run_tests(
    nothing_happens_without_consent,
    isolation_is_refused_beside_a_policy_that_admits,
    faults_stay_in_their_namespace,
    cordons_and_policies_are_removed_after_a_signal,
    a_lost_write_is_found,
    a_failed_expectation_heals_the_active_faults,
    a_run_stops_when_the_application_does_not_recover,
    leadership_moves,
)
