"""From a seed to a script for the federation's lab: what an administrator and tenants might do on a hub, among faults.

Any step may be left out, so none relies on another. A command that makes no sense then simply fails.
"""

import json
import random
import shlex
from collections.abc import Callable
from typing import Any

import outcomes

CLUSTERS = ["eu", "us"]
#: `shop` is created on the hub. `legacy` runs in eu until it is adopted.
NAMESPACES = ["shop", "legacy"]
QUOTA = 8
JOBS = 2
#: What `web` is set to after the last step.
FINAL_IMAGE, FINAL_REPLICAS = "web:final", 2
STEPS = 12
WAIT = "--timeout 15s"

Object = dict[str, Any]


def do(command: str, *flags: str) -> str:
    return f"$ {' '.join(['witness', 'run', *flags, shlex.quote(command)])}"


def note(*words: str) -> str:
    return f"$ witness note {' '.join(words)}"


def pod(app: str, restart: str = "Always", **container: Any) -> Object:
    main = {"name": "main", "image": f"{app}:1", "command": ["sleep", "9999"], **container}
    return {"metadata": {"labels": {"app": app}}, "spec": {"restartPolicy": restart, "containers": [main]}}


def deployment(name: str, replicas: int, **container: Any) -> Object:
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": pod(name, **container)}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def claim(name: str) -> Object:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def database() -> Object:
    template = pod("db", volumeMounts=[{"name": "data", "mountPath": "/data"}])
    spec = {"selector": {"matchLabels": {"app": "db"}}, "template": template, "volumeClaimTemplates": [claim("data")]}
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}


def job(name: str) -> Object:
    """Its init container keeps it unready for a while, as a move may wait for that."""
    template = pod(name, "Never")
    template["spec"]["initContainers"] = [{"name": "prepare", "image": "job:1", "command": ["sleep", "4"]}]
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": template}}


def cron_job(name: str) -> Object:
    spec = {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": pod(name, "Never")}}}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}


def manifests() -> dict[str, Object]:
    """By file name."""
    own = claim("own")
    own["metadata"]["labels"] = {"federation.quorate.io/local": "true"}
    files = {"web": deployment("web", 2), "db": database(), "own": own}
    files["privileged"] = deployment("privileged", 1, securityContext={"privileged": True})
    files |= {f"job-{number}": job(f"job-{number}") for number in range(JOBS)}
    return files | {f"cron-{number}": cron_job(f"cron-{number}") for number in range(JOBS)}


def application(kubectl: str) -> str:
    """Passwords and the users that are bound count up, so that a step back shows."""
    return " && ".join([
        f"{kubectl} create -f web.json",
        f"{kubectl} create secret generic db --from-literal=password=0",
        f"{kubectl} create rolebinding readers --clusterrole=view --user=0",
    ])


PROLOGUE = f"""! hub
! clusters {" ".join(CLUSTERS)}
! join {" ".join(CLUSTERS)}
$ witness prepare
$ (kubectl create namespace shop && kubectl label namespace shop pod-security.kubernetes.io/enforce=baseline
> kubectl -n shop create quota pods --hard=pods={QUOTA} && {application("kubectl -n shop")}
> on eu create namespace legacy && {application("on eu -n legacy")}
> on eu -n legacy create -f db.json -f cron-0.json -f cron-1.json && on eu -n legacy rollout status deployment/web
> on eu -n legacy rollout status statefulset/db) >/dev/null
& witness witness watch
"""


def epilogue(drawn: list[str]) -> str:
    lines = ["! heal", note("healed")]
    for cluster in CLUSTERS:
        lines.append(do(f"quorate federation pause --undo {cluster}"))
        # The leave of a command that was killed may still be under way.
        lines.append(do(f"quorate federation drain --undo {cluster} || kubectl wait --for=delete cluster/{cluster} --timeout=90s"))

    if any("leave eu --delete-copies" in step for step in drawn):
        # That hands adopted objects back, and they would be in the way of the hub's copies.
        handed_back = "deployments,statefulsets,cronjobs,secrets,rolebindings -l '!federation.quorate.io/managed'"
        lines.append(do(f"kubectl -n legacy get placement/legacy deployment/web && on eu -n legacy delete {handed_back}"))

    lines += [do(f"kubectl get cluster {cluster} || {join(cluster)}") for cluster in CLUSTERS]
    for namespace in NAMESPACES:
        lines.append(do(f"kubectl -n {namespace} delete deployment/privileged"))
        lines.append(do(f"kubectl -n {namespace} scale deployment/web --replicas={FINAL_REPLICAS}"))
        lines.append(do(f"kubectl -n {namespace} set image deployment/web main={FINAL_IMAGE}"))

    # The lab passes no variables on to a script.
    return "\n".join([*lines, f"$ {outcomes.VARIABLE}={shlex.quote(outcomes.file_name())} witness verdict", ""])


def join(cluster: str) -> str:
    return f"quorate federation join {cluster} --member-kubeconfig {cluster}.kc {WAIT}"


class Administrator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.count = 0
        # Steps that concern the same objects find more than the same number that are spread.
        self.namespaces = self.pick([["shop"], ["shop"], ["legacy"], NAMESPACES])

    def number(self) -> int:
        self.count += 1
        return self.count

    def federation(self, arguments: str, condition: str = "") -> str:
        """Sometimes killed on its way, and then mostly repeated."""
        command = f"{condition}quorate federation {arguments}"
        if self.random.random() < 0.8:
            return self.pick([do(command)] * 9 + [f"{do(command)}\n{do(command)}"])

        interrupted = do(command, f"--kill-after={self.pick([0.1, 0.2, 0.4, 1])}")
        return self.pick([f"{interrupted}\n{do(command)}"] * 3 + [interrupted])

    def weights(self) -> str:
        return self.pick(["eu=100,us=1", "eu=1,us=100", "eu=1,us=1"])

    def place(self, namespace: str) -> str:
        if namespace == "legacy":
            return self.federation("adopt eu/legacy")
        where = self.pick(["", self.weights(), "--clusters eu", "--prefer eu"])
        return self.federation(f"place shop --divide {where} {self.pick(['', '--move-claims', '--move-claims --failover-after 6s'])}")

    def place_again(self, namespace: str) -> str:
        flags = [f"--divide {self.weights()}", "--clusters eu", "--clusters us", "--clusters eu,us", "--failover-after 6s", "--move-claims"]
        flags += [f"--divide {it}" for it in flags[1:]]
        # An adopted namespace has the strategy Duplicate, so this would ask for everything to run twice.
        if namespace == "legacy":
            flags.remove("--clusters eu,us")
        return self.federation(f"place {namespace} {self.pick(flags)}", f"kubectl -n {namespace} get placement {namespace} && ")

    def move(self, _: str) -> str:
        cluster = self.pick(CLUSTERS)
        commands = [f"drain {cluster} {WAIT}"] * 3 + [f"drain --undo {cluster}", f"rebalance {WAIT}"] * 2
        return self.federation(self.pick([*commands, f"pause {cluster}", f"pause --undo {cluster}"]))

    def membership(self, _: str) -> str:
        cluster = self.pick(CLUSTERS)
        interrupted = do(join(cluster), f"--kill-after={self.pick([0.1, 0.2, 0.4])}")
        joins = self.pick([do(join(cluster)), f"{interrupted}\n{do(join(cluster))}"])
        return self.pick([self.federation(f"leave {cluster} {WAIT}"), self.federation(f"leave {cluster} --delete-copies {WAIT}"), joins])

    def deploy(self, namespace: str) -> str:
        number = self.random.randrange(JOBS)
        return do(f"kubectl -n {namespace} create -f {self.pick(['db', 'db', f'job-{number}', f'job-{number}', f'cron-{number}', 'privileged'])}.json")

    def edit(self, namespace: str) -> str:
        number = self.number()
        secret = json.dumps({"stringData": {"password": str(number)}})
        binding = json.dumps({"subjects": [{"kind": "User", "name": str(number)}]})
        edits = [
            f"scale deployment/web --replicas={self.pick([1, 3])}",
            "scale deployment/web --replicas=20",
            f"set image deployment/web main={self.pick(['web', 'missing'])}:{number}",
            f"patch secret db --type=merge -p '{secret}'",
            f"patch rolebinding readers --type=merge -p '{binding}'",
        ]
        return do(f"kubectl -n {namespace} {self.pick(edits)}")

    def roll_out(self, namespace: str) -> str:
        stages = [{"name": cluster, "clusters": {"names": [cluster]}} for cluster in CLUSTERS]
        staged = json.dumps({"spec": {"rollout": {"stages": stages, "deadline": "6s"}}})
        stage = do(f"kubectl -n {namespace} patch placement {namespace} --type=merge -p '{staged}'")
        update = do(f"kubectl -n {namespace} set image deployment/web main=web:staged-{self.number()}")
        undo = self.federation(f"rollout undo -n {namespace}")

        # Without an earlier complete revision, an undo is only refused.
        wait = do(f"quorate federation rollout status -n {namespace} {WAIT}")
        whole = [stage, wait, update, wait, undo]
        return self.pick([stage, undo, "\n$ sleep 3\n".join(whole)])

    def member_team(self, namespace: str) -> str:
        """What the people of us do there without the hub."""
        return self.pick([
            do(f"on us create namespace {namespace}; on us -n {namespace} create -f own.json"),
            do(f"on us create namespace {namespace}; on us -n {namespace} create secret generic db --from-literal=password=own"),
        ])

    def delete(self, namespace: str) -> str:
        return do(f"kubectl delete namespace {namespace} --wait=false")

    def fault(self, _: str) -> str:
        cluster = self.pick(CLUSTERS)
        cut = f"{note('cut', cluster)}\n! cut hub {cluster}"
        heal = f"! heal\n{note('healed')}"
        return self.pick([cut, heal, heal, f"{cut}\n$ sleep 12\n{heal}", f"{cut}\n$ sleep 12\n{heal}", "! kill hub\n! start hub"])

    def steps(self) -> list[str]:
        weights: dict[Callable[[str], str], float] = {
            self.move: 4, self.edit: 4, self.deploy: 2, self.fault: 3, self.roll_out: 2,
            self.membership: 1.5, self.member_team: 1.5, self.place: 0.5, self.delete: 1,
        }
        # Swarm testing: with half of the kinds left out, the others meet more often.
        kinds = {kind: weight for kind, weight in weights.items() if self.random.random() < 0.5} | {self.place_again: 3}

        opening = []
        for namespace in self.namespaces:
            others = [kind(namespace) for kind in (self.deploy, self.deploy, self.deploy, self.edit, self.member_team)]
            self.random.shuffle(others)
            # Until its adoption, `legacy` is not on the hub.
            others.insert(0 if namespace == "legacy" else self.random.randint(0, len(others)), self.place(namespace))
            opening += others

        drawn = [kind(self.pick(self.namespaces)) for kind in self.random.choices(list(kinds), list(kinds.values()), k=STEPS)]
        return [step + self.pick(["", "\n$ sleep 1", "\n$ sleep 3"]) for step in opening + drawn]


def steps(seed: int) -> list[str]:
    return Administrator(seed).steps()


def script(drawn: list[str]) -> str:
    return "\n".join([PROLOGUE, *drawn, "", epilogue(drawn)])
