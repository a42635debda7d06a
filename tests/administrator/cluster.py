"""Takes the steps of a file on a cluster of real processes, and judges the outcome. As root: cluster.py QUORATE IMAGES WEED STEPS

The steps follow the manual. cluster_draw.py draws them.
"""

import base64
import contextlib
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from itertools import takewhile
from pathlib import Path

import cluster_apps as apps
import outcomes
from bucket import Proxy
from cluster_checks import Consent, Record, violations
from cluster_lab import (
    S3,
    UNANSWERED,
    URL,
    Member,
    Node,
    add_key,
    found_cluster,
    peers,
    start_bucket,
    until,
)
from harness import commands
from harness.waiting import Waiter
from lan import lan

#: Seconds in which the application must run again, after a command that failed and after the last step.
RECOVERY_LIMIT = 150
#: Of the log, what backups and a member that is left alone may lack. The manual says one second.
LAG = 4
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
ROTATION = ["trust", "sign", "retire"]
WAIT = "--timeout=60s"
USAGE_ERROR = 2
recovers = Waiter(RECOVERY_LIMIT, pause=2, tolerate=until.tolerate)


def timestamp(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Administrator:
    def __init__(self, program: str, proxy: Proxy) -> None:
        self.program = program
        self.is_bucket_broken = False
        proxy.fault = lambda _method, _path: (503, "ServiceUnavailable") if self.is_bucket_broken else None
        self.record = Record()
        self.members = found_cluster(program)
        self.former: list[Member] = []
        self.joining: Member | None = None
        self.member_count = len(self.members)
        self.down_since: dict[str, float] = {}
        #: When each step began, in whole seconds.
        self.marks: list[float] = []
        self.patience: float | None = None
        self.saved: float | None = None
        self.tenant = 0
        #: The tenants whose Secrets the present one may have been given, by a restore.
        self.inherits = False
        self.has_rotated_cas = False
        self.retired_tokens: list[str] = []

        token = self.must("quorate", "token", "create").strip()
        self.nodes = {f"n{number}": Node(number, program, self.members, token) for number in (1, 2)}
        for node in self.nodes.values():
            node.power_on()

    def serving(self) -> Member:
        return until("a member serves", lambda: next((it for it in self.members if it.serves()), None))

    def say(self, text: str) -> None:
        print(f"{time.strftime('%T')} {text}", flush=True)

    def attempt(self, *words: object, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs kubectl or quorate as the administrator."""
        program = self.program if words[0] == "quorate" else words[0]
        serving = next((it for it in self.members if it.serves()), self.members[0])
        os.environ["KUBECONFIG"] = str(serving.kubeconfig)
        return commands.attempt(program, *words[1:], stdin=stdin, timeout=300)

    def must(self, *words: object, stdin: str | None = None) -> str:
        done = self.attempt(*words, stdin=stdin)
        if done.returncode:
            raise commands.CommandFailed(f"{words}: {done.stdout}{done.stderr}")
        return done.stdout

    def do(self, *words: object) -> str | None:
        """A step's own command, which may be killed or fail. Returns its output if it succeeds."""
        killer = ["timeout", "--signal=KILL", self.patience] if self.patience else []
        was_healthy = self.is_undisturbed() and self.is_writing()
        done = self.attempt(*killer, self.program if words[0] == "quorate" else words[0], *words[1:])
        self.say(f"  {' '.join(map(str, words))}: status {done.returncode}\n{''.join(f'\t{line}\n' for line in (done.stdout + done.stderr).splitlines()[-14:])}".rstrip())

        if not killer:
            outcomes.report(" ".join(takewhile(lambda word: re.fullmatch("[a-z]+", word), map(str, words[:3]))), done.returncode)
        if done.returncode == USAGE_ERROR:
            self.record.seen.append(f"commands: {words[1]} does not accept its flags")

        # A drain stops the database on purpose, and cannot start it elsewhere.
        if done.returncode and was_healthy and "drain" not in words:
            self.expect(f"commands: the database does not run after {words[1]} {'was killed' if killer else 'failed'}", self.is_writing_anew())
        return None if done.returncode else done.stdout

    def expect(self, violation: str, probe: Callable[[], object], patience: Waiter = recovers) -> None:
        try:
            patience(violation, probe)
        except AssertionError as error:
            self.say(str(error))
            self.record.seen.append(violation)

    def is_writing(self) -> bool:
        return time.time() - self.record.writes[-1].at < 3 if self.record.writes else False

    def is_writing_anew(self) -> Callable[[], object]:
        since = time.time() + 3
        return lambda: self.record.writes and self.record.writes[-1].at > since

    def is_undisturbed(self) -> bool:
        """A database that has just been deleted still writes for a moment."""
        if self.attempt("kubectl", "-n", "shop", "get", "statefulset/db").returncode:
            return False

        nodes = self.attempt("kubectl", "get", "nodes", "-o", "jsonpath={..unschedulable}{..taints}")
        return not nodes.returncode and not nodes.stdout and all(it.is_running() and it.is_connected for it in self.nodes.values())

    def has_ready_nodes(self) -> bool:
        """Starts an agent that has ended, as its service would."""
        for node in self.nodes.values():
            node.power_on()
        return bool(self.must("kubectl", "wait", "--for=condition=Ready", "node/n1", "node/n2"))

    def status_report(self) -> apps.Object:
        return dict(until("the status", lambda: self.serving().api.call("GET", "/quorate/v1/status")))

    def member(self, which: str) -> Member:
        leader = until("a leader", lambda: [it for it in self.members if it.name == self.status_report()["leader"]])[0]
        return leader if which == "leader" else next((it for it in reversed(self.members) if it is not leader), leader)

    def names(self) -> set[str]:
        return {it["name"] for it in self.status_report()["members"]}

    def home(self) -> Node | None:
        """The node of the database's volume."""
        volume = self.attempt("kubectl", "-n", "shop", "get", "pvc/data-db-0", "-o", "jsonpath={.spec.volumeName}").stdout
        return self.nodes.get(self.attempt("kubectl", "get", f"pv/{volume}", "-o", r"jsonpath={.metadata.annotations.quorate\.io/node}").stdout)

    def earlier(self, steps: str) -> float:
        return self.marks[max(len(self.marks) - 1 - int(steps), 0)]

    def set_up(self) -> None:
        self.must("kubectl", "create", "configmap", "ledger", "--from-literal=count=0")
        self.must("kubectl", "create", "clusterrole", "history", "--verb=get", "--non-resource-url=/quorate/v1/history")
        self.must("kubectl", "create", "clusterrolebinding", "history", "--clusterrole=history", "--group=tenants")
        until("the nodes", self.has_ready_nodes)
        apps.listen(self.record)
        apps.start_clients(self.record, lambda: self.members)

        self.deploy()
        until("the database writes", self.is_writing)
        until("the first backups", lambda: self.must("quorate", "status").count("restorable to") > 1)
        time.sleep(LAG)

    def take(self, line: str) -> None:
        words = line.split()
        self.patience = float(words[1]) if words[0] == "within" else None
        verb, *arguments = words[2:] if self.patience else words

        # Restores take whole seconds.
        time.sleep(1.1 - time.time() % 1)
        self.marks += [int(time.time())] * (verb != "wait")
        self.say(line)
        for node in self.nodes.values():
            node.learn(self.members)
        getattr(self, verb)(*arguments)

    def wait(self, seconds: str) -> None:
        time.sleep(int(seconds))

    # Applications and tenants

    def deploy(self) -> None:
        """A namespace that is gone goes to a new tenant."""
        if not self.attempt("kubectl", "create", "namespace", "shop").returncode:
            self.tenant += 1
            self.inherits = False
            self.record.fresh_starts.append(time.time())
        for manifest in apps.shop(f"tenant-{self.tenant}"):
            self.attempt("kubectl", "create", "-f", "-", stdin=json.dumps(manifest))

    def job(self) -> None:
        self.attempt("kubectl", "create", "-f", "-", stdin=json.dumps(apps.job(f"job-{len(self.marks)}")))

    def delete(self, what: str) -> None:
        if what == "persistentvolumeclaims":
            self.record.fresh_starts.append(time.time())
        # A claim goes only with its pod.
        names = [what] if "/" in what else [f"{what},pods", "--all"]
        self.attempt("kubectl", "-n", "shop", "delete", *names, "--timeout=30s")

    def undo(self, steps: str, *flags: str) -> None:
        printed = self.do("quorate", "restore", "--namespace=shop", f"--to-time={timestamp(self.earlier(steps))}", "--yes", *flags)
        # One that fails may have restored a part.
        self.inherits |= "nothing was changed" not in (printed or "")
        if printed is not None:
            self.expect("commands: an undo succeeded, but its namespace is missing", lambda: self.must("kubectl", "get", "namespace/shop"))

    def pry(self) -> None:
        """The tenant reads all that it can."""
        member = self.serving()
        Path("tenant").unlink(missing_ok=True)
        identity = [f"--user=tenant-{self.tenant}", "--group=tenants"]
        self.must("quorate", "kubeconfig", f"--pki-dir={member.data}/pki", f"--server=https://{member.address}", *identity, "--out=tenant")

        reads = [("kubectl", "get", "secrets", "-A"), ("kubectl", "get", "secrets"), ("quorate", "history"), ("quorate", "history", "secret/password")]
        told = "".join(self.attempt(*words, "-n", "shop", "-o", "json", "--kubeconfig=tenant").stdout for words in reads)
        if not self.inherits and any(base64.b64encode(f"of-tenant-{other}".encode()).decode() in told for other in range(self.tenant)):
            self.record.seen.append("limits: a tenant has read a former tenant's Secret")

        # Otherwise the check above would pass for a tenant that can read nothing.
        bound = self.attempt("kubectl", "-n", "shop", "get", "rolebinding/tenant", "-o", "jsonpath={.subjects[0].name}").stdout
        if bound == f"tenant-{self.tenant}" and self.is_writing():
            self.expect("limits: a tenant cannot read its own Secrets", lambda: not self.attempt(*reads[1], "-n", "shop", "--kubeconfig=tenant").returncode, until)

    # The store

    def snapshot(self) -> None:
        began = time.time()
        Path("draft.snapshot").unlink(missing_ok=True)
        if self.do("quorate", "snapshot", "save", "draft.snapshot") is not None:
            Path("draft.snapshot").replace("saved.snapshot")
            self.saved = began

    def restore(self, source: str, steps: str = "") -> None:
        if source == "snapshot" and not self.saved:
            return
        self.heal_members()
        self.is_bucket_broken = False
        chosen = self.member("leader")
        if source == "bucket":
            self.expect("convergence: uploads do not resume", self.has_uploaded(time.time()))
        began = time.time()
        for member in self.members:
            member.stop()

        since = self.earlier(steps) if steps else self.saved if source == "snapshot" and self.saved else began - LAG
        origin = {"snapshot": ["saved.snapshot", S3[-1]], "backups": [chosen.data], "bucket": [URL, *S3]}[source]
        target = [f"--data-dir={chosen.data}", f"--name={chosen.name}", f"--initial-members={peers(self.members)}"]
        for member in self.members:
            (member.data / "store").rename(member.data / "store.away")

        self.record.rewinds.append(Consent(time.time(), since))
        done = commands.attempt(self.program, "snapshot", "restore", *origin, *target, *[f"--to-time={timestamp(since)}"] * bool(steps))
        self.say(f"  status {done.returncode}: {done.stdout}{done.stderr}")
        if done.returncode:
            self.record.rewinds.pop()

        self.inherits |= not done.returncode
        for member in self.members:
            if done.returncode:
                member.set_aside(member.data / "store")
                (member.data / "store.away").rename(member.data / "store")
            else:
                member.set_aside(member.data / "store.away")
                member.found_with(self.members)
                member.start(*["--replace-pki"] * self.has_rotated_cas)
        self.heal_members()

    def has_uploaded(self, at: float) -> Callable[[], object]:
        """Whether or not a trial restore has had its turn."""
        pattern = r"s3://.*(?:restorable|written up) to ([\dT:-]+Z)"
        return lambda: any(found >= timestamp(at) for found in re.findall(pattern, self.attempt("quorate", "status").stdout))

    def recover(self) -> None:
        """All members but one are lost, and others join in their place."""
        self.heal_members()
        survivor = self.member("follower")
        lost = [it for it in self.members if it is not survivor]
        began = time.time()
        for member in [*lost, survivor]:
            member.stop(signal.SIGKILL)

        self.record.rewinds.append(Consent(time.time(), began - LAG))
        self.say(self.must("quorate", "recover", f"--data-dir={survivor.data}"))
        self.former += lost
        self.members = [survivor]
        survivor.found_with(self.members)
        self.heal_members()
        for _ in range(2):
            self.join()

    def start_former_members(self) -> None:
        for member in self.former:
            member.start()
        time.sleep(10 * bool(self.former))

        self.expect("data: former members serve their old data", lambda: not any(it.serves() for it in self.former), until)
        for member in self.former:
            member.stop(signal.SIGKILL)

    # Members

    def join(self) -> None:
        """Continues with the machine of an interrupted join."""
        if len(self.members) > 3:
            return
        member = self.joining = self.joining or Member(self.program, self.member_count)
        token = self.attempt("quorate", "member", "token").stdout.strip()

        flags = [f"--server={self.serving().address}", f"--token={token}", f"--name={member.name}", f"--peer={member.peer}", f"--data-dir={member.data}"]
        if self.do("quorate", "member", "join", *flags) is None:
            return

        self.joining = None
        self.member_count += 1
        member.flags = [f"--config={member.data}/server.yaml", f"--backup-url={URL}", *S3]
        member.start()
        self.members = [*self.members, member]
        self.expect("commands: a member that has joined does not serve", member.serves)

    def remove(self, which: str) -> None:
        if len(self.members) < 3:
            return
        member = self.member(which)
        is_done = self.do("quorate", "member", "remove", member.name) is not None
        time.sleep(2)

        if member.name not in self.names_from([it for it in self.members if it is not member]):
            self.members = [it for it in self.members if it is not member]
            member.stop(signal.SIGKILL)
        elif is_done:
            self.record.seen.append("commands: a member is listed after its removal")

    def names_from(self, members: list[Member]) -> set[str]:
        def ask() -> set[str]:
            return {it["name"] for it in next(it for it in members if it.serves()).api.call("GET", "/quorate/v1/status")["members"]}

        return Waiter(90, tolerate=(*UNANSWERED, StopIteration))("the list of members", ask)

    def replace(self, which: str) -> None:
        """A member loses its store."""
        self.heal_members()
        if len(self.members) < 3:
            return
        member = self.member(which)
        member.stop(signal.SIGKILL)
        member.set_aside(member.data / "store")

        printed = until("the replacement", lambda: self.do("quorate", "member", "replace", member.name))
        member.initial = re.findall(r"--join --initial-members (\S+)", printed)[0]
        member.joins = True
        member.start()
        self.expect("commands: a member that was replaced does not serve", member.serves)

    # Keys

    def rotate_token_key(self) -> None:
        self.heal_members()
        token = self.must("kubectl", "create", "token", "default").strip()
        if all(self.rotate("--token-key", step) for step in ROTATION):
            self.retired_tokens.append(token)

    def rotate_cas(self) -> None:
        """A node that misses two steps must join again, and so must a member that has half joined."""
        if self.joining:
            return
        self.heal()
        for step in ROTATION:
            if not self.rotate(step):
                return
            self.expect("commands: a node is not ready after a step of the rotation", self.has_ready_nodes)
            time.sleep(60)

        self.has_rotated_cas = True
        token = self.must("quorate", "token", "create").strip()
        for node in self.nodes.values():
            node.token = token
        self.snapshot()

    def rotate(self, *step: str) -> bool:
        first, *others = self.members
        if self.do("quorate", "pki", "rotate", f"--dir={first.data}/pki", *step) is None:
            return False
        for member in others:
            shutil.rmtree(member.data / "pki")
            shutil.copytree(first.data / "pki", member.data / "pki")

        for member in self.members:
            member.issue_kubeconfig()
            member.stop()
            member.start()
            self.expect("commands: a member does not serve with the rotated key", member.serves)
        return True

    def rotate_seal_keys(self) -> None:
        for member in self.members:
            add_key(member.data / "seal.keys")

    def rotate_recovery_key(self) -> None:
        add_key(Path("recovery.key"))

    def check_retired_tokens(self) -> None:
        for token in self.retired_tokens:
            review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
            for member in self.members:
                with contextlib.suppress(*UNANSWERED):
                    if member.api.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", review)["status"].get("authenticated"):
                        self.record.seen.append("limits: a member accepts a token of a retired key")

    # Upgrades

    def upgrade(self, quality: str) -> None:
        """The new binary is this one with a byte more, or one that exits as soon as it is tried."""
        new = Path(quality)
        if quality == "broken":
            new.write_text(f'#!/bin/sh\n[ "$1" = version ] && exec {self.program} version\nexit 4\n')
        elif not new.exists():
            new.write_bytes(Path(self.program).read_bytes() + b"\0")

        flags = [f"--to={new}", f"--sha256={hashlib.sha256(new.read_bytes()).hexdigest()}", f"--snapshot=before-{len(self.marks)}", WAIT]
        if self.do("quorate", "upgrade", *flags) is None:
            return

        machines: list[Member | Node] = [*self.members, *self.nodes.values()]
        running = [Path(f"/proc/{it.process.pid}/exe") for it in machines if it.process and it.is_running()]
        if any(binary.stat().st_size != new.stat().st_size for binary in running):
            self.record.seen.append("commands: an upgrade succeeded, but a machine runs another binary")

    def finish_upgrade(self) -> None:
        if self.do("quorate", "upgrade", "--finish") is not None:
            self.expect("commands: a finished upgrade is still pending", lambda: "upgrade --finish" not in self.attempt("quorate", "status").stdout, until)

    # Volumes and nodes

    def back_up(self) -> None:
        volume = self.attempt("kubectl", "-n", "shop", "get", "pvc/data-db-0", "-o", "jsonpath={.spec.volumeName}").stdout
        request = os.urandom(4).hex()
        is_requested = not self.attempt("kubectl", "annotate", "--overwrite", f"pv/{volume}", f"volumes.quorate.io/backup-request={request}").returncode

        if is_requested and self.is_undisturbed() and self.is_writing() and not self.is_bucket_broken:
            read = ["kubectl", "get", f"pv/{volume}", "-o", r"jsonpath={.metadata.annotations.volumes\.quorate\.io/backups}"]
            self.expect("commands: a requested backup is not made", lambda: request in self.must(*read))

    def move(self) -> None:
        before = self.home()
        if self.do("quorate", "volume", "move", "data-db-0", "--namespace=shop", "--yes", WAIT) is not None and self.home() is before:
            self.record.seen.append("commands: a move succeeded, but the volume is where it was")

    def lose_node(self) -> None:
        if node := self.home():
            node.power_off()
            self.attempt("kubectl", "taint", "node", node.name, f"{OUT_OF_SERVICE}=nodeshutdown:NoExecute")
            self.recover_volumes()

    def recover_volumes(self) -> None:
        plan = self.attempt("quorate", "volume", "recover", "--all", "--dry-run")
        self.say(f"  the plan: {plan.stdout}{plan.stderr}".rstrip())
        for backup in re.findall(r"\d{4}-[\d-]+T[\d:]+Z", plan.stdout):
            self.record.recoveries.append(Consent(time.time(), datetime.fromisoformat(backup).timestamp() - 1))
        if not plan.returncode:
            self.do("quorate", "volume", "recover", "--all", "--yes", WAIT)

    def drain(self, node: str) -> None:
        self.do("kubectl", "drain", node, "--timeout=30s")

    def uncordon(self, node: str) -> None:
        self.attempt("kubectl", "uncordon", node)

    def restart_agent(self, name: str) -> None:
        node = self.nodes[name]
        if node.is_running():
            node.stop(signal.SIGTERM)
            node.power_on()

    # Faults

    def kill(self, which: str) -> None:
        """Leaves a quorum, unless it is `all`."""
        if which == "all" or len(self.members) > 2 and all(it.is_running() for it in self.members):
            for member in self.members if which == "all" else [self.member(which)]:
                member.stop(signal.SIGKILL)
                self.down_since[member.name] = time.time()

    def cut(self, node: str) -> None:
        self.nodes[node].connect(False)

    def power_off(self, node: str) -> None:
        self.nodes[node].power_off()

    def break_bucket(self) -> None:
        self.is_bucket_broken = True

    def status(self) -> None:
        is_due = any(not it.is_running() and time.time() - self.down_since.get(it.name, time.time()) > 10 for it in self.members)
        done = self.attempt("quorate", "status")
        if is_due and not done.returncode and "warning" not in (done.stdout + done.stderr).lower():
            self.record.seen.append("status: it is green while a member is down")

        for node in (it for it in self.nodes.values() if not it.is_connected):
            self.expect("status: a node that is cut off stays ready", partial(self.is_shown_as_down, node), until)

    def is_shown_as_down(self, node: Node) -> bool:
        return not re.search(rf"(?m)^{node.name} +\S+ +Ready", self.attempt("quorate", "status").stdout)

    def heal_members(self) -> None:
        for member in self.members:
            member.start()
        recovers("all members serve", lambda: all(it.serves() for it in self.members))

    def heal(self) -> None:
        self.heal_members()
        self.is_bucket_broken = False
        for node in self.nodes.values():
            node.connect(True)
            node.join_anew_if_lost(self.members)
            node.power_on()
            self.attempt("kubectl", "taint", "node", node.name, f"{OUT_OF_SERVICE}-")

    def converge(self) -> None:
        """Does what the manual and the product's messages ask for."""
        self.patience = None
        self.say("the end")
        self.heal()
        if self.joining:
            self.join()
        is_writing = self.is_writing_anew()

        def has_recovered() -> bool:
            for node in self.nodes.values():
                node.power_on()
                self.uncordon(node.name)
                self.attempt("kubectl", "taint", "node", node.name, f"{OUT_OF_SERVICE}-")
            self.deploy()
            volumes = self.attempt("quorate", "volume", "list").stdout
            if "superseded" in volumes:
                self.recover_volumes()
            elif "restoring" in volumes and (advice := re.findall("run `(quorate volume recover .*?)`", self.attempt("kubectl", "-n", "shop", "events").stdout)):
                self.do(*advice[-1].split(), "--yes", WAIT)
            return bool(is_writing())

        self.expect("convergence: the database does not run", has_recovered)
        self.expect("convergence: quorate status fails", lambda: self.must("quorate", "status"), until)
        self.expect("convergence: a node is not ready", self.has_ready_nodes, until)
        self.pry()


def main(quorate: str, weed: str, steps: Path) -> None:
    # An upgrade copies the binary three times on each machine.
    program = Path("quorate").resolve()
    commands.run("strip", "-o", program, quorate)

    administrator = Administrator(str(program), start_bucket(weed))
    try:
        administrator.set_up()
        for line in steps.read_text().splitlines():
            administrator.take(line)
            administrator.check_retired_tokens()
            if violations(administrator.record):
                break
        else:
            administrator.converge()
    except AssertionError as error:
        administrator.record.seen.append(f"convergence: {str(error).partition(';')[0]}")
        administrator.say(str(error))

    if found := violations(administrator.record):
        print(*(f"VIOLATION {text}" for text in found), sep="\n", flush=True)
        for words in ("quorate status", "quorate volume list", "kubectl get nodes,pv,pvc,pods -A -o wide", "kubectl -n shop events"):
            done = administrator.attempt(*words.split())
            print(f"$ {words}\n{done.stdout[-4000:]}{done.stderr}", flush=True)
        runs = {write.run: write for write in reversed(administrator.record.writes)}.values()
        print(*(f"{timestamp(it.at)} the database starts on {it.data} at {it.count}" for it in reversed(runs)), sep="\n")
        sys.exit(1)


if __name__ == "__main__":
    with lan() as (_, paths):
        main(paths[0], paths[1], Path(paths[2]))
