"""`cases.py QUORATE WEED [CASE...]`, as root, with absolute paths."""

import contextlib
import http.client
import itertools
import json
import os
import re
import select
import shutil
import signal
import socket
import statistics
import subprocess
import threading
import time
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import bucket
from harness.commands import run, spawn
from rig import (
    CHOSEN,
    ENDPOINT,
    KEY,
    MAPS,
    QUORATE,
    S3,
    SECRETS,
    Member,
    credentials,
    new_key,
    nodes,
    now,
    private,
    proxy,
    refused,
    restored_names,
    run_cases,
    said,
    until,
    up,
)

NODES, NAMESPACES = "/api/v1/nodes", "/api/v1/namespaces"
MARK = "q7Zk3xPv9WbY"
# The acknowledged writes of so many seconds may be lost.
LOSS_LIMIT = 2


def initial(base: int) -> str:
    return "--initial-members=" + ",".join(f"m{own}=127.0.0.1:{base + own}" for own in range(3))


def start_one_of_three(number: int, url: str, *flags: str) -> Member:
    own = [f"--name=m{number}", f"--data-dir=old{number}", f"--listen-peer=127.0.0.1:{2380 + number}", initial(2380)]
    shared = ["--pki-dir=pki", f"--backup-url={url}", KEY, *S3, *flags]
    return Member(6443 + number, "server", *own, *shared, *(["--kubeconfig=kc"] if number == 0 else []))


def restore_three(url: str, *flags: str) -> list[Member]:
    for number in range(3):
        told = said("snapshot", "restore", url, KEY, *S3, f"--name=m{number}", f"--data-dir=new{number}", initial(2480), *flags)
        assert f"quorate server --config {os.getcwd()}/new{number}/restored.yaml" in told, told
    return [member.ready() for member in [Member(6543 + own, "server", f"--config=new{own}/restored.yaml") for own in range(3)]]


def contents_of(member: Member) -> list[Any]:
    """Without resource versions, which a restore raises."""
    items = [item for path in (MAPS, SECRETS, NAMESPACES) for item in member.insist("GET", path)["items"]]
    for item in items:
        del item["metadata"]["resourceVersion"]
    return items


def total_loss() -> None:
    """The short form of `disaster`: three idle members are destroyed, and return with the snapshot's objects and the log's."""
    url = "s3://test/loss"
    said("pki", "create", "--dir=pki")
    started = [start_one_of_three(number, url, "--without=scheduler,controllers") for number in range(3)]
    old = [member.ready() for member in started]
    until("a snapshot", lambda: old[0].report().get("restorableTo"))

    for path, name in ((SECRETS, "secret"), (MAPS, "changed"), (MAPS, "deleted")):
        old[1].insist("POST", path, {"metadata": {"name": name}, "data": {"k": MARK}})
    old[2].insist("PUT", f"{MAPS}/changed", {"metadata": {"name": "changed"}, "data": {"k": "second"}})
    old[2].insist("DELETE", f"{MAPS}/deleted")
    before = contents_of(old[0])
    assert [item["data"]["k"] for item in before if "data" in item] == ["second", MARK], before

    # The bucket's time advances only with writes. This one is not compared, so it may be lost.
    written = datetime.now(UTC)
    old[0].insist("POST", f"{NAMESPACES}/kube-system/configmaps", {"metadata": {"name": "later"}})
    until("the upload", lambda: old[0].is_restorable_past(written))
    for member in old:
        member.kill()
    for path in ("old0", "old1", "old2", "pki"):
        shutil.rmtree(path)

    new = restore_three(url, "--force")
    for member in new:
        after = contents_of(member)
        assert after == before, f"{after} differs from {before}"
    versions = {member.insist("GET", f"{SECRETS}/secret")["metadata"]["resourceVersion"] for member in new}
    assert len(versions) == 1, f"members that were restored one after another differ: {versions}"
    print(f"ok: three restored members serve the same {len(before)} objects")


def disaster() -> None:
    """Three members are destroyed under load, after a change of the leader, and return from one URL and one key."""
    url = "s3://test/disaster"
    said("pki", "create", "--dir=pki")
    private("tokens.csv", "t0ken,ann,1\n")

    def start(number: int) -> Member:
        return start_one_of_three(number, url, "--service-cidr=10.50.0.0/16", "--token-auth-file=tokens.csv")

    old = [member.ready() for member in [start(number) for number in range(3)]]
    assert old[0].call("POST", SECRETS, {"metadata": {"name": "s"}, "data": {"k": MARK}})[0] == 201
    acknowledged: dict[str, float] = {}
    done = threading.Event()

    def write(writer: int) -> None:
        for count in itertools.takewhile(lambda _: not done.wait(0.01), itertools.count()):
            with contextlib.suppress(OSError, http.client.HTTPException, AssertionError):
                old[writer].create(f"w{writer}-{count}", MARK)
                acknowledged[f"w{writer}-{count}"] = time.monotonic()

    writers = [threading.Thread(target=write, args=(number,), daemon=True) for number in range(3)]
    for writer in writers:
        writer.start()
    old[0].await_health()
    until("the status shows the uploads", lambda: f"{url}: restorable to" in said("status", "--kubeconfig=kc"))
    leader = int(old[0].report()["member"][1])
    old[leader].kill()
    other = old[(leader + 1) % 3]
    until("the next leader uploads", lambda: other.report().get("member", f"m{leader}") != f"m{leader}")
    other.await_health()
    old[leader] = start(leader).ready()
    wanted = len(acknowledged) + 300
    until("more writes", lambda: len(acknowledged) > wanted)
    destroyed = time.monotonic()
    for member in old:
        member.process.kill()
    done.set()
    for writer, member in zip(writers, old, strict=True):
        writer.join()
        member.kill()
    for path in ("old0", "old1", "old2", "pki"):
        shutil.rmtree(path)
    os.remove("tokens.csv")
    names = bucket.objects("test/disaster")
    assert sum(name.endswith(".manifest") for name in names) == 1, "a change of the leader needs no snapshot"
    assert not any(word in bucket.filer("GET", name)[1] for name in names for word in (MARK.encode(), b"PRIVATE KEY", b"t0ken"))

    began = time.monotonic()
    new = restore_three(url)
    took, lost = time.monotonic() - began, acknowledged.keys() - new[2].names()
    window = max((destroyed - acknowledged[name] for name in lost), default=0)
    print(f"  lost {len(lost)} of {len(acknowledged)} acknowledged writes, of the last {window:.2f} s; served after {took:.1f} s")
    assert window <= LOSS_LIMIT
    assert new[0].call("GET", f"{SECRETS}/s")[1]["data"]["k"] == MARK
    review = new[1].call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": "t0ken"}})[1]
    assert review["status"]["user"]["username"] == "ann"
    assert new[0].call("GET", "/api/v1/namespaces/default/services/kubernetes")[1]["spec"]["clusterIP"] == "10.50.0.1"

    # The next disaster finds the new cluster under the same URL.
    new[0].save("second")
    for member in new:
        member.kill()
    assert len({row["clusterID"] for row in json.loads(said("snapshot", "list", url, *S3, "-o", "json"))}) == 2
    said("snapshot", "restore", url, KEY, *S3, "--name=m", "--data-dir=third")
    assert "second" in Member(6600, "server", "--config=third/restored.yaml").ready().names()


def faults() -> None:
    """Whatever the bucket does, the cluster serves, says why backups fail, prunes nothing, and catches up."""
    url, written = "s3://test/faults", set()
    member = up(url, "--backup-interval=4s", "--backup-keep=1")
    member.await_health()
    injected: dict[str, bucket.Fault] = {
        "the bucket is full": lambda method, _path: (403, "QuotaExceeded") if method == "PUT" else None,
        "the bucket does not exist": lambda _method, _path: (404, "NoSuchBucket"),
        "the bucket's server fails": lambda _method, _path: (503, "SlowDown"),
        "too slow": lambda _method, _path: "hang",
        "cannot remove old backups": lambda method, _path: (403, "AccessDenied") if method == "DELETE" else None,
        "cannot verify": lambda method, path: "cut" if method == "GET" and ".snapshot" in path else None,
    }
    for number, (problem, fault) in enumerate(injected.items()):
        proxy.fault = fault
        member.create(f"during-{number}")
        written.add(f"during-{number}")
        member.await_problem(problem)
        assert any(problem in warning for warning in member.call("GET", "/quorate/v1/status")[1]["warnings"])
        if problem == "cannot verify":
            before = {name for name in bucket.objects("test/faults") if name.endswith(".manifest")}
            until("more snapshots than are kept", lambda: sum(name.endswith(".manifest") for name in bucket.objects("test/faults")) > 3)
            assert before <= set(bucket.objects("test/faults")), "nothing is pruned while nothing newer is verified"
        proxy.heal()
        member.await_health()
    credentials("wrong")
    member.create("refused")
    member.await_problem("refuses the credentials")
    assert "quorate_backup_problems 1" in member.call("GET", "/metrics")[1]
    credentials()
    member.await_health()
    assert re.search(r'backup_verified_timestamp_seconds\{destination="s3://test/faults",member="a"\} [1-9]', member.call("GET", "/metrics")[1])
    events = member.call("GET", "/api/v1/namespaces/kube-system/events")[1]["items"]
    assert {"BackupFailing", "BackupRecovered"} <= {event["reason"] for event in events}
    assert bucket.filer("DELETE", "test/faults?recursive=true")[0] == 204
    until("new backups in the emptied bucket", lambda: any(name.endswith(".verified") for name in bucket.objects("test/faults")))
    member.save("last")
    member.kill()
    assert restored_names(url) == written | {"refused", "last"}


def bad_input() -> None:
    """A restore over TLS, through paged listings and a flaky server; and what it refuses."""
    url, tls = "s3://test/input", [f"--s3-endpoint=https://127.0.0.1:{bucket.TLS_PORT}", S3[1], "--s3-ca-file=s3.crt"]
    start = ["up", "--runtime=none", "--data-dir=none", "--listen=127.0.0.1:6443", f"--backup-url={url}"]
    refused("--recovery-key-file", *start, *S3)
    refused("not an IP address", *start, KEY, *S3, "--s3-addressing=virtual")
    refused("the bucket needs credentials", "snapshot", "list", url, ENDPOINT)
    assert not proxy.requests and not Path("none/store").exists()
    early, member = now(), up(url, s3=tls)
    member.save("first")
    between = now()
    member.save("second")
    member.kill()
    log = [name for name in bucket.objects("test/input") if name.endswith(".log")]
    # They sort between the log's first and last objects.
    for number in range(1100):
        assert bucket.filer("PUT", f"{log[-2]}.foreign{number}", b"x")[0] == 201
    count = itertools.count()
    proxy.fault = lambda _method, _path: {1: (500, "InternalError"), 3: "cut"}.get(next(count) % 7)
    assert restored_names(url) == {"first", "second"}
    assert any("continuation-token" in path for _method, path in proxy.requests)
    proxy.heal()
    assert restored_names(url, f"--to-time={between}") == {"first"}
    restore = ["snapshot", "restore", "--name=a", "--data-dir=none"]
    private("other", new_key())
    refused("wrong key", *restore, url, "--recovery-key-file=other", *S3)
    refused("need --recovery-key-file", *restore, url, *S3)
    refused("the backups begin at", *restore, url, KEY, *S3, f"--to-time={early}")
    refused("the backups end at", *restore, url, KEY, *S3, f"--to-time={now()}")
    refused("there are no backups there", *restore, "s3://test/nothing", KEY, *S3)
    refused("the bucket does not exist", *restore, "s3://missing/x", KEY, *S3)
    refused("if it is self-signed, name it in --s3-ca-file", *restore, url, KEY, *tls[:2])
    refused("Connection refused", *restore, url, KEY, "--s3-endpoint=http://127.0.0.1:9", S3[1])
    bucket.filer("PUT", log[-1], bucket.filer("GET", log[-1])[1][:-9])
    hint = refused("truncated or damaged", *restore, url, KEY, *S3).split()[-1]
    assert "first" in restored_names(url, f"--to-time={hint}")
    [snapshot] = [name for name in bucket.objects("test/input") if ".snapshot" in name]
    bucket.filer("PUT", snapshot, bucket.filer("GET", snapshot)[1][:-512])
    refused("is unusable", *restore, url, KEY, *S3)
    assert os.listdir("none") in ([], ["pki"]), "a refused restore leaves no store"


def key_rotation() -> None:
    """A new recovery key above the old one soon suffices; in the old one's place it is refused."""
    url, first, second = "s3://test/rotation", Path("key").read_text(), new_key()
    member = up(url)
    member.save("before")
    member.kill()
    private("key", second)
    member = up(url)
    member.await_problem("wrong recovery key")
    member.kill()
    private("key", second + first)
    member = up(url)
    until("a snapshot under the new key", lambda: sum(name.endswith(".manifest") for name in bucket.objects("test/rotation")) == 2)
    member.save("after")
    member.kill()
    private("key", second)
    assert restored_names(url) == {"before", "after"}


def small_disk() -> None:
    """Local backups stay within their share, and take nothing of a disk that is small or nearly full."""
    os.mkdir("disk")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=900m", "tmpfs", "disk"], check=True)
    member = up("", "--backup-disk-percent=2", "--backup-interval=20s", directory="disk/data")
    member.await_problem("paused for lack of disk space", "/")
    assert not Path("disk/data/backups").exists()

    def resize(megabytes: int) -> None:
        subprocess.run(["mount", "-o", f"remount,size={megabytes}m", "disk"], check=True)

    def used() -> int:
        return int(subprocess.run(["du", "-sb", "disk/data/backups"], capture_output=True, check=False).stdout.split()[0])

    def snapshots() -> list[dict[str, Any]]:
        return list(json.loads(said("snapshot", "list", "disk/data", "-o", "json")))

    resize(3000)
    member.await_health("/")
    budget, most = 3000 * 2**20 // 50, 0
    member.create("churn")
    for count in range(200):
        body = {"metadata": {"name": "churn"}, "data": {"k": f"{count}" + "x" * 500_000}}
        assert member.call("PUT", f"{MAPS}/churn", body)[0] == 200
        most = max(most, used())
        assert any(row["verifiedAt"] for row in snapshots())
    print(f"  100 MB of writes: the backups took at most {most >> 20} of {budget >> 20} MiB")
    assert most <= budget
    member.await_health("/")
    resize(1000)
    member.create("on-a-full-disk")
    member.await_problem("paused for lack of disk space", "/")
    until("one verified backup is left", lambda: sum(bool(row["verifiedAt"]) for row in snapshots()) == 1)
    resize(3000)
    member.await_health("/")
    member.kill()
    subprocess.run(["umount", "--lazy", "disk"], check=True)


def stored(url: str, ending: str) -> list[str]:
    return [name for name in bucket.objects(url.removeprefix("s3://")) if name.endswith(ending)]


def listed(url: str) -> list[dict[str, Any]]:
    return list(json.loads(said("snapshot", "list", url, *S3, "-o", "json")))


def joined_leader() -> None:
    """Members without flags upload, follow new credentials and keys, and stop when the flags are removed."""
    url = "s3://test/joined"
    own = ["server", "--name=m0", "--data-dir=m0", "--listen-peer=127.0.0.1:2380", "--initial-members=m0=127.0.0.1:2380", "--kubeconfig=kc"]
    uploads = [f"--backup-url={url}", KEY, *S3, "--backup-keep-weekly=9"]
    first = Member(6443, *own, *uploads).ready()
    first.save("early")
    for number in (1, 2):
        token = said("member", "token", "--kubeconfig=kc").strip()
        place = [f"--name=m{number}", f"--data-dir=m{number}", f"--peer=127.0.0.1:{2380 + number}"]
        said("member", "join", "--server=127.0.0.1:6443", f"--token={token}", *place)
        joined = Member(6443 + number, "server", f"--config=m{number}/server.yaml").ready()
        until("its vote", lambda: all(member["role"] == "voter" for member in first.call("GET", "/quorate/v1/status")[1]["members"]))

    first.kill()
    refused("no quorum", "status", "--can-lose=m1", "--kubeconfig", kubeconfig_of(joined))
    until("another leader uploads", lambda: joined.report().get("member", "m0") != "m0")
    joined.ready().save("late")

    first = Member(6443, *own, *uploads).ready()
    credentials("wrong")
    joined.await_problem("refuses the credentials")
    credentials()
    joined.save("accepted")

    snapshots = len(stored(url, ".manifest"))
    successor = new_key()
    private("key", successor + Path("key").read_text())
    until("a snapshot under the new key", lambda: len(stored(url, ".manifest")) > snapshots)
    private("key", successor)
    joined.save("rotated")
    assert restored_names(url) == {"early", "late", "accepted", "rotated"}
    assert 'backup-keep-weekly: "9"' in next(Path().glob("*/restored.yaml")).read_text()

    said("snapshot", "save", "saved", "--kubeconfig=kc")
    assert bucket.SECRET.encode() not in Path("saved").read_bytes()
    said("snapshot", "restore", "saved", "--name=c", "--data-dir=copy", KEY)
    Member(6500, "server", "--name=c", "--data-dir=copy", "--pki-dir=m0/pki").ready().await_problem("has no bucket")

    first.kill()
    Member(6443, *own).ready()
    until("the end of the uploads", lambda: not joined.report())


def kubeconfig_of(member: Member) -> str:
    Path("other.kc").write_text(Path("kc").read_text().replace(":6443", f":{member.port}"))
    return "other.kc"


def bad_files() -> None:
    """A member serves whatever has happened to the bucket's files, and an outage's age survives a restart."""
    url = "s3://test/files"
    os.rename("key", "away")
    os.chmod("credentials", 0o644)
    member = up(url, "--backup-interval=2s")
    member.await_problem("--recovery-key-file")
    os.rename("away", "key")
    member.await_problem("chmod 600")
    credentials()
    member.await_health()

    member.kill()
    os.remove("credentials")
    member = up(url, "--backup-interval=2s")
    member.await_problem("last usable settings")
    member.save("meanwhile")
    credentials()

    proxy.fault = lambda _method, _path: (403, "AccessDenied")
    member.await_problem("no upload has been verified since")
    since = member.report()["problem"].split(";")[0]
    member.kill()
    member = up(url, "--backup-interval=2s")
    member.await_problem(since)
    age, limit = re.findall(r"^quorate_backup_upload_\w+ (\S+)", member.call("GET", "/metrics")[1], re.MULTILINE)
    assert float(age) > float(limit) > 0

    proxy.heal()
    member.await_health()


def providers() -> None:
    """Host-style addressing, Object Lock, a server without checksums, a policy, another region, and a replica."""
    url = "s3://test/providers"
    Path("hosts").write_text(f"127.0.0.1 localhost test.{bucket.DOMAIN}\n")
    run("mount", "--bind", "hosts", "/etc/hosts")
    by_host = [f"--s3-endpoint=http://{bucket.DOMAIN}:{bucket.PROXY_PORT}", "--s3-addressing=virtual", S3[1]]
    proxy.policy = lambda headers: (501, "NotImplemented", "") if "x-amz-checksum-sha256" in headers else None
    member = up(url, "--backup-upload-interval=2s", s3=by_host)
    member.save("plain")
    assert not any(path.startswith("/test") for _method, path in proxy.requests)

    proxy.policy = lambda headers: None if "x-amz-checksum-sha256" in headers else (400, "InvalidRequest", "Content-MD5 is required")
    member.save("locked")
    member.kill()

    sse = "x-amz-server-side-encryption"
    proxy.policy = lambda headers: (403, "AccessDenied", f"got {headers[sse]} {headers[f'{sse}-aws-kms-key-id']}")
    member = up(url, "--s3-sse=aws:kms", "--s3-sse-kms-key-id=k1")
    member.await_problem("(AccessDenied: got aws:kms k1)")
    member.kill()

    restore = ["snapshot", "restore", "--name=a", "--data-dir=new", KEY, *S3]
    proxy.fault = lambda _method, _path: (301, "PermanentRedirect")
    refused("pass --s3-region eu-north-1", *restore, url)
    proxy.fault = lambda _method, path: (403, "InvalidObjectState") if ".snapshot" in path else None
    refused("archive storage class", *restore, url)
    proxy.heal()

    for name in stored(url, ""):
        bucket.filer("PUT", name.replace("providers", "replica"), bucket.filer("GET", name)[1])
    said(*restore, "s3://test/replica")
    assert bucket.DOMAIN not in Path("new/restored.yaml").read_text()
    member = Member(6443, "up", "--config=new/restored.yaml").ready()
    member.save("moved")
    assert member.report()["destination"] == "s3://test/replica" and member.names() == {"plain", "locked", "moved"}
    run("umount", "/etc/hosts")


def retention() -> None:
    """Unscheduled snapshots displace none, a vanished log is reported, and pruning needs no sorted listing."""
    url = "s3://test/retention"
    proxy.reverses_listings = True
    for number in range(3):
        member = up(url, "--backup-keep=2", f"--tls-san=m{number}.test")
        member.save(f"c{number}")
        until("a snapshot with the new flags", partial(lambda count: len(listed(url)) > count, number))
        member.kill()
    early = stored(url, ".log")
    after_first = int(Path(stored(url, ".manifest")[0]).name[:20])
    bucket.filer("DELETE", next(name for name in early if int(Path(name).name[:20]) > after_first))

    member = up(url, "--backup-keep=2")
    member.await_problem("has vanished")
    assert len(listed(url)) == 4 and listed(url)[0]["logUntil"] is None
    member.kill()

    member = up(url, "--backup-keep=2", "--backup-interval=2s")
    until("the expired log is removed", lambda: not set(early) & set(stored(url, ".log")))
    member.await_health()


def choice() -> None:
    """A reinstalled machine's new cluster does not hide the real one, and a restore brings back no CA that has been replaced."""
    url = "s3://test/choice"
    member = up(url)
    member.save("precious")
    before_rotation = now()
    member.save("later")
    member.kill()
    shutil.rmtree("data/pki")
    os.remove("kc")
    member = up(url, "--replace-pki")
    until("a snapshot with the new CAs", lambda: len(listed(url)) == 2)
    member.kill()
    real = listed(url)[0]["clusterID"][:12]

    os.rename("kc", "real.kc")
    member = up(url, directory="reinstalled")
    member.save("nothing")
    member.kill()
    restore = ["snapshot", "restore", url, "--name=a", "--data-dir=new", KEY, *S3]
    table = re.findall(r"^(\w{12}) .* ago +\d+ +\d+$", refused("choose one with --cluster", *restore), re.MULTILINE)
    assert len(table) == 2 and real in table
    assert restored_names(url, f"--cluster={real}") == {"precious", "later"}

    assert "add --replace-pki" in said(*restore, f"--to-time={before_rotation}")
    assert Member(6443, "up", "--config=new/restored.yaml", "--replace-pki", kubeconfig="real.kc").ready().names() == {"precious"}


def copied() -> None:
    """In a copy whose older series was stored last, the later one wins; and one that cannot be restored is not passed over."""
    url, copy = "s3://test/original", "s3://test/copy"
    member = up(url)
    member.save("early")
    member.kill()
    # A log that ends with another entry than the store's cannot be resumed.
    last = stored(url, ".log")[-1]
    bucket.filer("PUT", f"{last[:-20]}{'0' * 16}.log", bucket.filer("GET", last)[1])
    bucket.filer("DELETE", last)
    member = up(url)
    member.save("late")
    member.kill()
    bucket.filer("PUT", last, bucket.filer("GET", f"{last[:-20]}{'0' * 16}.log")[1])
    bucket.filer("DELETE", f"{last[:-20]}{'0' * 16}.log")

    def duplicate(series: str) -> None:
        for name in stored(url, ""):
            if f"/{series}-" in name:
                bucket.filer("PUT", name.replace("original", "copy"), bucket.filer("GET", name)[1])

    duplicate("000002")
    second = int(time.time())
    until("a later time in the bucket", lambda: time.time() > second + 2)
    duplicate("000001")
    assert restored_names(copy) == {"early", "late"}
    assert [(row["time"], row["logUntil"]) for row in listed(copy)] == [(row["time"], row["logUntil"]) for row in listed(url)]

    bucket.filer("DELETE", stored(copy, ".manifest")[-1])
    hint = refused("has no complete snapshot", "snapshot", "restore", copy, "--data-dir=new", KEY, *S3).split()[-1]
    assert restored_names(copy, f"--to-time={hint}") == {"early"}


def versioning() -> None:
    """Delete markers hide nothing from a restore. Without the rights to versions it says so, and uploads go on."""
    url = "s3://marked/p"
    bucket.as_owner("PUT", "marked")
    bucket.as_owner("PUT", "marked?versioning=", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")

    def forbid(word: str) -> None:
        proxy.fault = lambda _method, path: (403, "AccessDenied") if word in path else None

    def written() -> list[str]:
        return [path[1:] for method, path in proxy.requests if method == "PUT"]

    forbid("version")
    member = up(url)
    member.save("first")
    earlier = len(written())
    member.save("second")
    member.kill()
    for name in written()[earlier:]:
        bucket.as_owner("DELETE", name)

    restore = ["snapshot", "restore", url, "--name=a", "--data-dir=new", "--force", KEY, *S3]
    for name in {name for name in written() if "/heartbeat/" in name}:
        bucket.as_owner("DELETE", name)
    hint = refused("s3:ListBucketVersions", *restore).split()[-1]
    assert restored_names(url, f"--to-time={hint}") == {"first"}
    forbid("versionId")
    hint = refused("s3:GetObjectVersion", *restore).split()[-1]
    assert restored_names(url, f"--to-time={hint}") == {"first"}
    proxy.heal()
    assert restored_names(url) == {"first", "second"}

    # More than a page of versions before the log's last object.
    log = [name for name in written() if name.endswith(".log")]
    bucket.as_owner("PUT", f"{log[-2][:-4]}-foreign[1-1100]")
    for name in set(written()):
        bucket.as_owner("DELETE", name)
    assert not listed(url) and "behind delete markers" in said(*restore)
    assert any("version-id-marker" in path for _method, path in proxy.requests)
    assert Member(6443, "up", "--config=new/restored.yaml").ready().names() == {"first", "second"}


def running_source() -> None:
    """A cluster that writes nothing to its store is noticed, also with the longest time between uploads."""
    url = "s3://test/running"
    member = up(url, "--backup-upload-interval=1m")
    until("a snapshot", lambda: member.report().get("restorableTo") and member.report("/").get("restorableTo"))
    sources = [["data"], [url, KEY, *S3]]
    for number, source in enumerate(sources):
        refused("pass --force", "snapshot", "restore", *source, f"--data-dir=new{number}")
        assert not os.listdir(f"new{number}")
        said("snapshot", "restore", *source, f"--data-dir=forced{number}", "--force")

    member.kill()
    for number, source in enumerate(sources):
        said("snapshot", "restore", *source, f"--data-dir=new{number}")


def node_words(name: str, member: Member) -> list[str]:
    return ["node", f"--name={name}", f"--data-dir={name}", "--runtime=simulated", f"--join=127.0.0.1:{member.port}", "--balancer-listen=127.0.0.1:0"]


def join_node(name: str, member: Member) -> subprocess.Popen[bytes]:
    token = said("token", "create", f"--kubeconfig={member.kubeconfig}").strip()
    nodes.append(spawn("log", QUORATE, *node_words(name, member), f"--token={token}", append=True))
    ready_node(name, member)
    return nodes[-1]


def ready_node(name: str, member: Member) -> Any:
    def conditions() -> list[tuple[str, str]]:
        status = member.items(NODES).get(name, {}).get("status", {})
        return [(condition["type"], condition["status"]) for condition in status.get("conditions", [])]

    until(f"node {name} is ready", lambda: ("Ready", "True") in conditions())
    return member.items(NODES)[name]


def rehearsal() -> None:
    """Beside production, a rehearsal takes no address, writes no object, accepts no old node, and runs only chosen pods."""
    url = "s3://test/rehearsal"
    run("sh", "-ec", "ip link add lan type veth peer name far; ip address add 192.0.2.1/24 dev lan; ip link set lan up; ip link set far up")
    flags = ["--name=a", "--runtime=simulated", "--data-dir=data", "--kubeconfig=kc", "--virtual-ip=192.0.2.100"]
    production = Member(6443, "up", *flags, f"--backup-url={url}", KEY, *S3).ready()
    pod = {"containers": [{"name": "c", "image": "web"}]}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": pod}}
    for name, labels in (("shop", {}), ("mailer", {"quorate.io/rehearsal": "run"})):
        production.post(NAMESPACES, name, metadata={"name": name, "labels": labels})
        production.post(f"/apis/apps/v1/namespaces/{name}/deployments", "web", spec=spec)

    def running(member: Member) -> set[str]:
        return {pod["metadata"]["namespace"] for pod in member.items("/api/v1/pods").values() if pod["status"]["phase"] == "Running"}

    until("production's pods", lambda: running(production) == {"shop", "mailer"})
    worker = join_node("worker", production)
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["pods", "nodes"]}
    hook = {"name": "a.b.test", "clientConfig": {"url": "https://127.0.0.1:9"}, "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"]}
    production.post("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", "outside", webhooks=[hook])
    apis = "/apis/apiregistration.k8s.io/v1/apiservices"
    priorities = {"groupPriorityMinimum": 1, "versionPriority": 1}
    for name in ("shop", "mailer"):
        production.post(apis, f"v1.{name}.test", spec={"group": f"{name}.test", "version": "v1", "service": {"namespace": name, "name": "api"}, **priorities})
    versions = [{"name": name, "served": True, "storage": name == "v1", "schema": {"openAPIV3Schema": {"type": "object"}}} for name in ("v1", "v2")]
    conversion = {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": hook["clientConfig"]}}
    orders = {"group": "sales.test", "scope": "Cluster", "names": {"kind": "Order", "plural": "orders"}, "versions": versions, "conversion": conversion}
    production.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "orders.sales.test", spec=orders)
    order = {"apiVersion": "sales.test/v1", "kind": "Order", "metadata": {"name": "first"}}
    until("an order", lambda: production.call("POST", "/apis/sales.test/v1/orders", order)[0] == 201)
    production.save("kept")

    restore = ["snapshot", "restore", url, "--name=a", KEY, *S3]
    refused("is another cluster's", *restore, "--rehearsal", "--data-dir=data")
    assert "leaves out --virtual-ip" in said(*restore, "--rehearsal", "--rehearsal-namespaces=shop", "--data-dir=copy")
    start = ["up", "--config=copy/restored.yaml", "--backup-interval=2s"]
    refused("takes no address", *start, "--virtual-ip=192.0.2.100")
    refused("CAs of its own", *start, "--pki-dir=data/pki")

    copy = Member(6500, *start, kubeconfig="copy/kubeconfig").ready()
    until("the chosen pods", lambda: running(copy) == {"shop"})
    until("the refusal of the others", lambda: "is a rehearsal" in str(copy.items(f"{NAMESPACES}/mailer/events")))
    assert not copy.items(f"{NAMESPACES}/mailer/pods") and copy.items(NODES).keys() == {"a"} and copy.names() == {"kept"}
    assert [name for name in copy.items(apis) if name.endswith(("shop.test", "mailer.test"))] == ["v1.shop.test"]
    assert copy.call("GET", "/apis/sales.test/v1/orders/first")[0] == 200
    assert "a-rehearsal-calls-no-webhook" in copy.call("GET", "/apis/sales.test/v2/orders/first")[1]["message"]
    copy.await_health("/")
    assert "is a rehearsal" in copy.warnings() and len({name.split("/")[2] for name in stored(url, "")}) == 1

    production.kill()
    worker.kill()
    worker.wait()
    refused("cluster", *node_words("worker", copy))
    refused("certificate", "status", "--kubeconfig", kubeconfig_of(copy))

    join_node("own", copy)
    uid = copy.items(NODES)["own"]["metadata"]["uid"]
    copy.kill()
    assert Member(6500, *start, kubeconfig="copy/kubeconfig").ready().items(NODES)["own"]["metadata"]["uid"] == uid
    run("ip", "link", "delete", "lan")


def rehearsed_hub() -> None:
    """The rehearsal of a hub opens no connection to a member cluster."""
    hub = Member(6443, "up", "--hub", "--name=a", "--data-dir=hub", "--kubeconfig=kc").ready()
    cluster = Member(6450, "up", "--name=eu", "--runtime=none", "--data-dir=eu", "--kubeconfig=eu.kc", kubeconfig="eu.kc").ready()
    said("federation", "join", "eu", "--member-kubeconfig=eu.kc", "--kubeconfig=kc")
    said("snapshot", "save", "saved", "--kubeconfig=kc")
    hub.kill()
    cluster.kill()

    with socket.create_server(("127.0.0.1", cluster.port)) as listener:
        said("snapshot", "restore", "saved", "--rehearsal", "--name=a", "--data-dir=copy")
        copy = Member(6500, "up", "--hub", "--name=a", "--data-dir=copy", "--backup-interval=20s", kubeconfig="copy/kubeconfig")
        copy.ready().await_health("/")
        assert not select.select([listener], [], [], 0)[0]

        Member(6443, "up", "--hub", "--name=a", "--data-dir=hub")
        until("the real hub connects", lambda: select.select([listener], [], [], 0)[0])


def range_taken() -> None:
    """A node that the restored cluster does not know gets a new pod range if its own is taken, and keeps its files."""
    start = ["server", "--name=a", "--data-dir=data", "--kubeconfig=kc"]
    member = Member(6443, *start).ready()
    said("snapshot", "save", "saved", "--kubeconfig=kc")
    late = join_node("late", member)
    former = ready_node("late", member)["spec"]["podCIDR"]
    volume = Path("late/node/volumes/pvc-1/rows")
    volume.parent.mkdir(parents=True)
    volume.write_text(MARK)

    late.send_signal(signal.SIGSTOP)
    member.kill()
    shutil.rmtree("data/store")
    said("snapshot", "restore", "saved", "--name=a", "--data-dir=data")
    member = Member(6443, *start).ready()
    join_node("new", member)
    assert ready_node("new", member)["spec"]["podCIDR"] == former

    late.send_signal(signal.SIGCONT)
    assert ready_node("late", member)["spec"]["podCIDR"] != former
    assert late.poll() is None and volume.read_text() == MARK


def released() -> None:
    """The backups of the binary in QUORATE_RELEASED restore, and go on after an upgrade."""
    url = "s3://test/released"
    flags = ["up", "--name=a", "--runtime=none", "--data-dir=data", "--kubeconfig=kc", f"--backup-url={url}", KEY, *S3]
    member = Member(6443, *flags, binary=os.environ["QUORATE_RELEASED"]).ready()
    member.save("old")
    before = now()
    member.save("last")
    member.kill()
    assert restored_names(url) == {"old", "last"}

    member = Member(6443, *flags).ready()
    member.save("new")
    member.await_health()
    assert len(listed(url)) == 1 and restored_names(url) == {"old", "last", "new"}

    said("snapshot", "restore", "data", "--rehearsal", "--name=a", "--data-dir=local", f"--to-time={before}")
    assert Member(6500, "up", "--name=a", "--runtime=none", "--data-dir=local", kubeconfig="local/kubeconfig").ready().names() == {"old"}


def bench(*words: str) -> str:
    program = Path(QUORATE).with_name("quorate-bench")
    return run(program, *words, "--kubeconfig=kc")


def restore_figure() -> None:
    """From the bucket to a member that serves 50,000 pods."""
    member = up("s3://test/pods")
    bench("pods", "--pods=50000")
    member.save("last")
    member.kill()
    began = time.monotonic()
    said("snapshot", "restore", "s3://test/pods", "--name=a", "--data-dir=new", KEY, *S3)
    member = Member(6443, "up", "--config=new/restored.yaml").ready()
    rest = member.call("GET", "/api/v1/pods?limit=1")[1]["metadata"]["remainingItemCount"]
    print(f"  {rest + 1} pods are served after {time.monotonic() - began:.1f} s")
    assert rest + 1 == 50_000 and "last" in member.names()


def undo_figure() -> None:
    """A deleted namespace of 1,000 ConfigMaps, Secrets, Services and Deployments."""
    member = Member(6443, "up", "--name=a", "--runtime=none", "--data-dir=data", "--kubeconfig=kc").ready()
    member.await_health("/")
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "web"}]}}
    kinds: dict[str, dict[str, Any]] = {
        "/api/v1/namespaces/shop/configmaps": {"data": {"k": "v" * 256}},
        "/api/v1/namespaces/shop/secrets": {"data": {"k": MARK}},
        "/api/v1/namespaces/shop/services": {"spec": {"ports": [{"port": 80}]}},
        "/apis/apps/v1/namespaces/shop/deployments": {"spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}},
    }

    def contents() -> list[Any]:
        items = [item for path in kinds for item in member.call("GET", path)[1]["items"] if item["metadata"]["name"].startswith("o")]
        return [(item["metadata"]["name"], item["metadata"]["labels"], item.get("data"), item.get("spec")) for item in items]

    assert member.call("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})[0] == 201
    for (path, fields), number in itertools.product(kinds.items(), range(250)):
        assert member.call("POST", path, {"metadata": {"name": f"o{number}", "labels": {"n": str(number)}}, **fields})[0] == 201
    before, moment = contents(), now()
    # The log's times have whole milliseconds, and the deletion can arrive within this one.
    time.sleep(0.002)
    member.call("DELETE", "/api/v1/namespaces/shop")
    until("the namespace's end", lambda: member.call("GET", "/api/v1/namespaces/shop")[0] == 404)
    began = time.monotonic()
    said("restore", "--namespace=shop", f"--to-time={moment}", "--yes", "--kubeconfig=kc")
    print(f"  {len(before)} objects are back after {time.monotonic() - began:.1f} s")
    assert contents() == before


#: Each order of the three sides twice.
COST_ROUNDS = 12


def creates_with_backups(percent: int) -> tuple[float, float]:
    """A new member's ConfigMap creates a second, and its CPU milliseconds for each."""
    member = up("", f"--backup-disk-percent={percent}")
    report = bench("creates", "--duration=10", f"--pid={member.process.pid}")
    member.kill()
    shutil.rmtree("data")
    os.remove("kc")
    return float(re.findall(r"\| ([\d.]+) */s", report)[0]), float(re.findall(r"server CPU for each \| ([\d.]+)", report)[0])


def cost_figure() -> None:
    """What archiving the log takes from creates, without snapshots and trial restores. The control has no backups either, and shows the noise."""
    percents = {"without": 0, "backups": 10, "control": 0}
    orders = itertools.islice(itertools.cycle(itertools.permutations(percents)), COST_ROUNDS)
    rounds = [{side: creates_with_backups(percents[side]) for side in order} for order in orders]

    for side, (index, figure) in itertools.product(("backups", "control"), enumerate(("creates a second", "CPU for each"))):
        changes = sorted(100 * (one[side][index] / one["without"][index] - 1) for one in rounds)
        print(f"  {side}, {figure}: median {statistics.median(changes):+.1f} %, from {changes[0]:+.1f} to {changes[-1]:+.1f} %")


CASES = {case.__name__: case for case in (total_loss, disaster, faults, bad_input, key_rotation, small_disk)}
CASES |= {case.__name__: case for case in (joined_leader, bad_files, providers, retention, choice, copied, versioning, running_source)}
CASES |= {case.__name__: case for case in (rehearsal, rehearsed_hub, range_taken)}
NAMES = CHOSEN or list(CASES)
CASES |= {case.__name__: case for case in (released, restore_figure, undo_figure, cost_figure)}

assert set(NAMES) <= CASES.keys(), f"the cases are {list(CASES)}"
run_cases([CASES[name] for name in NAMES])
