"""`quorate console` in headless Chromium, in front of real members. `run` gives it a network namespace.

    console.py QUORATE CASE...

QUORATE_SERVER names another binary for the members and nodes, and QUORATE_SCREENSHOTS a directory for pictures.
"""

import itertools
import os
import re
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from clusters import Client, Cluster
from harness.commands import run
from processes import DEADLINE, Processes, wait
from webdriver import DOWN, END, ENTER, ESCAPE, TAB, Browser

QUORATE = sys.argv[1]
SERVER = os.environ.get("QUORATE_SERVER", QUORATE)
ZONES = ["eu-1a", "eu-1b", "eu-1c"]
MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>'
CHURN_PERIOD = 0.05
CONSOLES = itertools.count()
# Records when the page first shows a member as down beside another as the leader.
STOPWATCH = """
const state = (selector) => document.querySelector(`${selector} .badge`)?.textContent;
const shown = () => ['unreachable', 'dead'].includes(state(`[data-member=${arguments[0]}]`)) && state('.member.lead');
window.shownAt = null;
const observer = new MutationObserver(() => shown() && (observer.disconnect(), (window.shownAt = Date.now())));
observer.observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true });
"""
ARE_ON_SCREEN = """
const all = [...document.querySelectorAll(arguments[0])];
const isWhole = (it) => it.getBoundingClientRect().right <= innerWidth && it.scrollHeight <= it.clientHeight + 1;
return all.length > 0 && all.every(isWhole);
"""


def open_console(processes: Processes, browser: Browser, kubeconfig: Path, *flags: str) -> str:
    name = f"console{next(CONSOLES)}"
    processes.start(name, QUORATE, "console", "--kubeconfig", kubeconfig, *flags)
    url = wait("the console's URL", lambda: re.search(r"^http://127\.0\.0\.1:\d+/\w{32}/$", processes.log(name), re.MULTILINE))[0]
    browser.open(url)
    return url


def shop(processes: Processes) -> Cluster:
    cluster = Cluster(SERVER, processes, "m", ZONES)
    cluster.simulate_nodes(6)
    cluster.api.create("v1", "Namespace", "", "shop")
    cluster.api.workload("Deployment", "shop", "web", 12, cpu=8)
    cluster.api.workload("StatefulSet", "shop", "db", 3, cpu=16)
    return cluster


def lose_leader(cluster: Cluster, browser: Browser, fault: signal.Signals) -> str:
    browser.shows("#verdict", "Quorum is healthy")
    [leader] = browser.texts("#leader")
    browser.script(STOPWATCH, leader)
    began = time.time()
    cluster.members[leader].send_signal(fault)
    took = wait("a new leader on the page", lambda: browser.script("return window.shownAt")) / 1000 - began
    print(f"  {fault.name} of the leader, and its successor, on the page after {took * 1000:.0f} ms")
    assert took < 1 or fault != signal.SIGKILL
    return leader


def objects(processes: Processes, browser: Browser) -> None:
    """Zones, nodes, workloads, events and a pending pod, by keyboard alone; both themes; markup stays text."""
    cluster = shop(processes)
    api = cluster.api
    url = open_console(processes, browser, cluster.admin)
    browser.shows("#ready-pods", "^15 / 15$")
    assert browser.texts(".zone h2") == [f"Zone {zone}" for zone in ZONES]
    status = cluster.status()
    browser.shows("#leader", f"^{status['leader']}$")
    browser.shows("#term", f"^{status['term']}$")
    browser.shows(f"[data-member={status['leader']}]", "leader Lag 0 ")

    browser.press("2")
    browser.shows("[role=grid] .row", r"^node-0 Ready eu-1a \d+% \d+% [1-9]")
    browser.press("/node-4")
    browser.shows("#tally", "^1 of 6$")
    browser.press(ENTER + ENTER)
    browser.shows("#panel", "^Node node-4 Ready .* of 64 .* topology.kubernetes.io/zone=eu-1b")
    browser.shows("#pods", r"(web|db)-\S+ shop Running")
    browser.has_focus("panel")
    browser.screenshot("node")
    browser.press(ESCAPE)
    browser.has_focus("focus")

    browser.press("3")
    browser.shows(".row", "^web Ready shop Deployment 12/12 web:1")
    browser.press(DOWN + "j" + ENTER)
    browser.shows("#pods", r"^Pods \(12\)")
    browser.shows("#events", "ScalingReplicaSet deployment/web")
    api.call("PATCH", "/apis/apps/v1/namespaces/shop/deployments/web", {"spec": {"replicas": 5}})
    browser.shows("#pods", r"^Pods \(5\)")
    browser.press(TAB + TAB + ENTER)
    browser.shows("#panel", "^Pod web-.* Controlled by deployment/web")

    container = {"name": "main", "image": MARKUP, "resources": {"requests": {"cpu": "100"}}}
    api.create("v1", "Pod", "shop", "giant", spec={"containers": [container]})
    about = {"kind": "Pod", "namespace": "shop", "name": "giant"}
    api.create("v1", "Event", "shop", "markup", involvedObject=about, type="Warning", reason="<b>Bold</b>", message=MARKUP)
    browser.press("1")
    browser.shows("#attention", "pod shop/giant Pending 0/6 nodes are available")
    browser.click("#attention a[href*=giant]")
    browser.shows("#why", "0 of 6 nodes fit.* Insufficient cpu.* What would make it fit")
    browser.shows("#events", re.escape("<b>Bold</b>") + ".*" + re.escape(MARKUP))
    browser.shows("#containers", re.escape(MARKUP))
    browser.screenshot("pending")
    assert browser.script("return document.querySelectorAll('.workspace :is(img, script, b)').length") == 0
    browser.press("5")
    browser.shows(".row", re.escape(MARKUP))
    assert browser.script("return document.querySelectorAll('.workspace :is(img, script, b)').length") == 0
    browser.press("?")
    browser.shows("dialog[open]", "Switch view")
    browser.press(ESCAPE)

    background = "return getComputedStyle(document.documentElement).backgroundColor"
    light, dark = "rgb(245, 246, 249)", "rgb(13, 16, 23)"
    for scheme, colour in [("dark", dark), ("light", light)]:
        browser.prefer(scheme)
        assert browser.script(background) == colour
    browser.press("t")
    browser.open(url)
    browser.shows("#link", "Live")
    assert browser.script(background) == dark, "the choice of a theme outlives a reload"
    browser.resize(420, 900)
    browser.screenshot("narrow")
    assert browser.script("return [document.documentElement, document.querySelector('.page')].every((it) => it.scrollWidth <= 420)")


def warnings(processes: Processes, browser: Browser) -> None:
    """The page is not green over a warning, and shows all of it. Services, claims and YAML."""
    cluster = Cluster(SERVER, processes, "m", ZONES[:1])
    api = cluster.api
    open_console(processes, browser, cluster.admin)
    browser.shows("#verdict", "^Quorum is healthy$")
    run(QUORATE, "upgrade", "--hold", "--kubeconfig", cluster.admin)
    api.create("v1", "Node", "", "old", status={"nodeInfo": {"kubeletVersion": "v1.30.0+quorate.0.0.1"}})
    browser.shows("#verdict.warn", "with 2 warnings")
    browser.shows(".notice.warn", "quorate upgrade --finish")
    browser.shows(".notice.warn", r"v1\.30\.0\+quorate\.0\.0\.1")
    browser.resize(420, 900)
    browser.screenshot("warnings")
    is_whole = "(it) => it.scrollWidth <= it.clientWidth && it.scrollHeight <= it.clientHeight"
    assert browser.script(f"return [...document.querySelectorAll('.notice')].every({is_whole})")
    browser.resize(1280, 900)
    run(QUORATE, "upgrade", "--finish", "--kubeconfig", cluster.admin)
    api.call("DELETE", "/api/v1/nodes/old")
    browser.shows("#verdict.good", "^Quorum is healthy$")

    api.create("v1", "Service", "default", "web", spec={"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]})
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "none", "resources": {"requests": {"storage": "2Gi"}}}
    api.create("v1", "PersistentVolumeClaim", "default", "data", spec=claim)
    container = {"name": "main", "image": MARKUP, "env": [{"name": "PASSWORD", "value": "hunter2"}]}
    api.create("v1", "Pod", "default", "app", spec={"containers": [container]})
    browser.shows("#attention", "persistentvolumeclaim default/data Pending")
    browser.press("6")
    browser.shows(".row", r"^web Active default NodePort 10\.[\d.]+ 80:30080/TCP")
    browser.screenshot("services")
    browser.press("7")
    browser.shows(".row", "^data Pending default 2Gi none ReadWriteOnce")
    path = "/api/v1/namespaces/default/persistentvolumeclaims/data/status"
    backup = {"type": "BackedUp", "status": "False", "message": "the bucket is full", "lastProbeTime": "2020-01-01T00:00:00Z"}
    api.call("PATCH", path, {"status": {"conditions": [backup]}})
    browser.shows(".row", r"^data .* \d+d, failing")
    browser.press("4")
    browser.shows(".row", "^app ")
    browser.press(ENTER)
    browser.shows("#yaml", "Show")
    browser.click("#yaml button")
    browser.shows("#yaml pre", r"name: PASSWORD value: .?\(hidden\).* image: .*<img src=x")
    browser.screenshot("yaml")
    assert "hunter2" not in browser.texts("#panel")[0]
    assert browser.script("return document.querySelectorAll('.workspace :is(img, script)').length") == 0


def states(processes: Processes, browser: Browser) -> None:
    """A blocked rollout, a pod that replaces its namesake, a changing obstacle, and a quota's refusal."""
    cluster = Cluster(SERVER, processes, "m", ZONES[:1])
    cluster.simulate_nodes(1)
    api = cluster.api
    api.workload("Deployment", "default", "web", 1)
    url = open_console(processes, browser, cluster.admin)
    browser.press("3")
    browser.shows(".row", "^web Ready ")
    giant = {"name": "web", "image": "web:1", "resources": {"requests": {"cpu": 500}}}
    api.call("PATCH", "/apis/apps/v1/namespaces/default/deployments/web", {"spec": {"template": {"spec": {"containers": [giant]}}}})
    wait("the new pod", lambda: api.call("GET", "/apis/apps/v1/namespaces/default/deployments/web")["status"]["replicas"] == 2)
    browser.shows(".row", "^web Updating .* 1/1")
    browser.press("1")
    browser.shows("#verdict.warn", "^Quorum is healthy, but 2 objects need attention$")

    api.create("v1", "Pod", "default", "app", spec={"containers": [giant], "nodeSelector": {"disk": "fast"}})
    browser.open(f"{url}#pods?open=Pod/default/app")
    browser.shows("#why", r"^Why it is pending as of \d\d:.* node affinity/selector")
    browser.shows("#events", "FailedScheduling")
    api.call("PATCH", "/api/v1/nodes/node-0", {"metadata": {"labels": {"disk": "fast"}}})
    browser.shows("#why", "^(?!.* node affinity/selector).* Insufficient cpu")

    api.call("DELETE", "/api/v1/namespaces/default/pods/app")
    api.create("v1", "Pod", "default", "app", spec={"containers": [{"name": "web", "image": "web:1"}]})
    browser.shows("#events", "Scheduled")
    assert "FailedScheduling" not in browser.texts("#events")[0]

    api.create("v1", "Namespace", "", "tight")
    api.create("v1", "ResourceQuota", "tight", "none", spec={"hard": {"pods": 0}})
    wait("the quota's status", lambda: api.call("GET", "/api/v1/namespaces/tight/resourcequotas/none")["status"].get("used"))
    api.workload("Deployment", "tight", "api", 1)
    browser.open(f"{url}#events?filter=FailedCreate")
    browser.shows(".row", "FailedCreate")
    browser.click(".row")
    browser.shows("#message", "exceeded quota: none, .* limited: pods=0$")
    browser.click("#panel .facts a")
    browser.shows("#panel", "^Deployment api .* FailedCreate replicaset/api-")


def place(processes: Processes, browser: Browser) -> None:
    """Among 300 pods, the user keeps their place, and finds the pods of a workload, a label, and all that need attention."""
    cluster = Cluster(SERVER, processes, "m", ZONES[:1])
    api, name = cluster.api, "checkout-service-of-the-european-shop"
    for namespace, replicas in [("shop", 40), ("bank", 260)]:
        api.create("v1", "Namespace", "", namespace)
        api.workload("Deployment", namespace, name, replicas)
    api.create("v1", "Pod", "shop", "labelled", spec={"containers": [{"name": "main", "image": "main:1"}]})
    api.call("PATCH", "/api/v1/namespaces/shop/pods/labelled", {"metadata": {"labels": {"team": "shop"}}})

    url = open_console(processes, browser, cluster.admin)
    browser.shows("#attention button", "^and 297 more$")
    browser.click("#attention button")
    browser.shows("#attention button", "^and 47 more$")

    browser.open(f"{url}#workloads?open=Deployment/shop/{name}")
    browser.shows("#pods .more", "^and 15 more$")
    browser.click("#pods .more a")
    browser.shows("#tally", "^40 of 301$")
    browser.open(f"{url}#pods?filter=team%3Dshop")
    browser.shows("#tally", "^1 of 301$")

    browser.open(f"{url}#pods")
    browser.shows("#tally", "^301$")
    browser.press("/bank" + ENTER + TAB + ENTER + ENTER)
    browser.shows("[aria-sort=descending]", "^Name$")
    browser.press("j" * 60 + ENTER)
    browser.shows("#yaml", "Show")
    browser.click("#yaml button")
    browser.shows("#yaml pre", "kind: Pod")
    wait("the URL", lambda: "yaml=1" in browser.script("return location.hash"))

    def view() -> list[object]:
        texts = [browser.texts(selector) for selector in ("#tally", "[aria-sort=descending]", "#cursor .name", "#panel h2", "#yaml button")]
        return [*texts, browser.script("return document.querySelector('#focus')?.scrollTop")]

    before = view()
    assert before[0] == ["260 of 301"] and before[2] == before[3] and before[-1] > 1000, before
    assert browser.script(ARE_ON_SCREEN, ".row .name"), "names are whole beside a panel"
    browser.screenshot("place")
    browser.call("/refresh", {})
    wait("the same view after a reload", lambda: view() == before)
    browser.press("2")
    browser.shows("h1", "^Nodes$")
    browser.press("4")
    wait("the same view after another", lambda: view() == before)

    browser.press(ESCAPE)
    browser.resize(420, 900)
    wait("whole names on a phone", lambda: browser.script(ARE_ON_SCREEN, ".row .name"))
    browser.screenshot("place-narrow")


def bind_viewer(cluster: Cluster, namespace: str) -> Path:
    """Returns a kubeconfig for the first member, of a user who may only view the namespace."""
    group = "rbac.authorization.k8s.io"
    role, subject = {"apiGroup": group, "kind": "ClusterRole", "name": "view"}, {"kind": "User", "name": "viewer"}
    cluster.api.create(f"{group}/v1", "RoleBinding", namespace, "viewer", roleRef=role, subjects=[subject])
    return cluster.kubeconfig("m1", "viewer")


def outdated(processes: Processes, browser: Browser) -> None:
    """A user who may not see the members is told when the objects are old."""
    cluster = Cluster(SERVER, processes, "m", ZONES)
    open_console(processes, browser, bind_viewer(cluster, "default"), "--namespace", "default")
    browser.shows("#link", "^Live$")
    cluster.kill("m2")
    cluster.kill("m3")
    browser.shows(".outage", "may be out of date", deadline=20)
    browser.shows("#link.bad", "^Out of date$")
    cluster.start("m2")
    browser.shows("#link", "^Live$")
    assert not browser.texts(".outage")


def rights(processes: Processes, browser: Browser) -> None:
    """The page shows what its user may read, and says what is missing. Without the token it shows nothing."""
    cluster = Cluster(SERVER, processes, "m", ZONES[:1])
    for namespace in ("shop", "bank"):
        cluster.api.create("v1", "Namespace", "", namespace)
        cluster.api.workload("Deployment", namespace, f"{namespace}-app", 0)
    kubeconfig = bind_viewer(cluster, "shop")

    open_console(processes, browser, kubeconfig)
    browser.shows(".verdict", "Members not shown .* quorate:member-reader")
    browser.press("3")
    browser.shows(".notice", 'User "viewer" cannot list .* --namespace')
    browser.script("location.hash = 'pods?open=Pod/bank/vault'")
    browser.shows("#panel", 'User "viewer" cannot list')
    open_console(processes, browser, kubeconfig, "--namespace", "shop")
    browser.shows("#ready-workloads", "^1 / 1$")
    browser.screenshot("viewer")
    browser.press("3")
    browser.shows(".row", "^shop-app ")
    browser.script("location.hash = 'pods?open=Pod/bank/vault'")
    browser.shows("#panel", "shows only the namespace shop")

    processes.children[-1].terminate()
    assert processes.children[-1].wait() == 0
    browser.shows(".outage code", "^quorate console$")
    url = open_console(processes, browser, kubeconfig)
    browser.open(url.rsplit("/", 2)[0])
    browser.shows("body", "^Missing or wrong token")


def failover(processes: Processes, browser: Browser) -> None:
    """The leader is killed, first the one that the console reads from; then frozen; then the quorum is lost."""
    cluster = Cluster(SERVER, processes, "m", ZONES)
    first = wait("a leader", lambda: cluster.status()["leader"])
    open_console(processes, browser, cluster.kubeconfig(first))
    browser.shows("#via", f"^{first}$")
    for number, fault in enumerate([signal.SIGKILL] * 5 + [signal.SIGSTOP]):
        lost = lose_leader(cluster, browser, fault)
        browser.shows("#via", f"^(?!{lost})")
        cluster.api.address = cluster.addresses[browser.texts("#leader")[0]]
        cluster.api.workload("Deployment", "default", f"after-{number}", 0)
        browser.shows("#ready-workloads", f"^{number + 1} / {number + 1}$")
        browser.shows("#changes", f"{lost} (unreachable|dead)")
        cluster.kill(lost)
        cluster.start(lost)
    browser.shows("#verdict", "Quorum is healthy")
    cluster.kill("m1")
    cluster.kill("m2")
    browser.shows("#verdict", "^No quorum$")
    browser.shows("#attention", "member m1 dead member m2 dead")
    browser.shows(".verdict", "1 of 3 members up")
    browser.shows(".outage", "may be out of date: for .* m3 is not ready")
    browser.screenshot("no-quorum")
    cluster.kill("m3")
    browser.shows(".outage", "No member answers .* last known state")
    for member in cluster.zones:
        cluster.start(member)
    browser.shows("#verdict", "Quorum is healthy")
    cluster.api.workload("Deployment", "default", "after-all", 0)
    browser.shows("#ready-workloads", "^7 / 7$")


def hub(processes: Processes, browser: Browser) -> None:
    """Member clusters, a placement and the routes of a service, also after the loss of the hub's leader and of a cluster."""
    # Importing clusters probe remote pods. In this namespace every pod address is local, and this answers there.
    run("ip", "route", "replace", "local", "10.0.0.0/8", "dev", "lo")
    listener = socket.create_server(("", 8080))
    threading.Thread(target=lambda: [listener.accept()[0].close() for _ in itertools.count()], daemon=True).start()
    centre, members = Cluster(SERVER, processes, "hub", ZONES, "--hub"), {}

    def federation(*words: object) -> None:
        run(SERVER, "federation", *words, "--kubeconfig", centre.admin)

    for number, name in enumerate(["asia", "eu", "us"], 1):
        members[name] = Cluster(SERVER, processes, name, [f"{name}-1a"], "--cluster-cidr", f"10.{number}.0.0/16")
        members[name].simulate_nodes(2)
        federation("join", name, "--member-kubeconfig", members[name].admin, "--region", name, "--network", "flat")
    members["asia"].api.create("v1", "Namespace", "", "shop")
    centre.api.create("v1", "Namespace", "", "shop")
    federation("place", "shop", "--divide", "eu=2,us=1")
    centre.api.workload("Deployment", "shop", "web", 6, cpu=8)
    centre.api.create("v1", "Service", "shop", "web", spec={"selector": {"app": "web"}, "ports": [{"port": 8080}]})
    federation("export", "shop/web")

    open_console(processes, browser, centre.admin)
    browser.shows("#ready-federation", "^3 / 3$")
    browser.screenshot("hub-overview")
    browser.press("2")
    browser.shows("[data-cluster=eu]", "Ready eu · Direct · 2 of 2 nodes ready")
    browser.shows("#placements", "shop shop Divide Ready eu 4/4 Applied us 2/2 Applied")
    browser.shows("[data-from=asia]", "^asia → eu 4 endpoints us 2 endpoints$")
    browser.shows("[data-from=us]", "^us → eu 4 unused us 2 endpoints$")
    stages = [{"name": "canary", "clusters": {"names": ["eu"]}}, {"name": "world", "approval": True}]
    placement = "/apis/federation.quorate.io/v1alpha1/namespaces/shop/placements/shop"
    centre.api.call("PATCH", placement, {"spec": {"rollout": {"stages": stages}}})
    browser.shows("#rollouts", "shop shop 1 canary 1 cluster Complete → world 1 cluster Complete")
    centre.api.create("v1", "ConfigMap", "shop", "settings")
    browser.shows("#rollouts", "shop shop 2 canary 1 cluster Complete → world 1 cluster AwaitingApproval")
    browser.screenshot("hub")
    # The hub's leader serves the view that routes are read through.
    lost = centre.status()["leader"]
    centre.kill(lost)
    centre.api.address = next(address for name, address in centre.addresses.items() if name != lost)
    browser.shows("#link", f"Member {lost} is")
    centre.api.call("PATCH", "/apis/apps/v1/namespaces/shop/deployments/web", {"spec": {"replicas": 9}})
    browser.shows("[data-from=asia]", "^asia → eu 6 endpoints us 3 endpoints$")

    members["us"].kill("us1")
    browser.shows("[data-cluster=us]", "Unreachable")
    browser.shows("#placements", r"us \S+ Unreachable")
    browser.shows("[data-from=us]", "unknown")
    browser.screenshot("hub-loss")
    browser.resize(420, 900)
    wait("replica counts within the screen", lambda: browser.script(ARE_ON_SCREEN, "#placements .chip"))
    browser.screenshot("hub-narrow")
    browser.resize(1360, 900)
    browser.click("[data-cluster=us] a")
    browser.shows("#panel", "Nodes ready unknown")
    browser.press("3")
    browser.shows(".row", "^web Degraded ")
    browser.press(ENTER)
    browser.shows("#copies", "eu 6/6 ready Applied")


def node_ports(processes: Processes, browser: Browser) -> None:
    """Between networks, a route leads to nodes, and the page counts the pods behind them."""
    centre = Cluster(SERVER, processes, "hub", ZONES[:1], "--hub")
    for number, name in enumerate(["eu", "us"], 1):
        member = Cluster(SERVER, processes, name, [f"{name}-1a"])
        member.simulate_nodes(1)
        member.api.call("PATCH", "/api/v1/nodes/node-0", {"metadata": {"annotations": {"federation.quorate.io/address": f"192.0.2.{number}"}}})
        run(SERVER, "federation", "join", name, "--member-kubeconfig", member.admin, "--kubeconfig", centre.admin)
    centre.api.create("v1", "Namespace", "", "shop")
    run(SERVER, "federation", "place", "shop", "--divide", "eu=2,us=1", "--kubeconfig", centre.admin)
    centre.api.workload("Deployment", "shop", "web", 6)
    centre.api.create("v1", "Service", "shop", "web", spec={"selector": {"app": "web"}, "ports": [{"port": 8080}]})
    run(SERVER, "federation", "export", "shop/web", "--kubeconfig", centre.admin)

    open_console(processes, browser, centre.admin)
    browser.shows("#ready-federation", "^2 / 2$")
    browser.press("2")
    browser.shows("[data-from=us]", "^us → eu 4 unused us 2 endpoints$")


def fill(api: Client, count: int) -> None:
    """Nodes with a running pod each. They are objects only: so many agents would leave the browser no CPU."""
    ready = [{"type": "Ready", "status": "True"}]
    pods, numbers = "/api/v1/namespaces/default/pods", range(count)

    def node(number: int) -> object:
        metadata = {"name": f"node-{number}", "labels": {"topology.kubernetes.io/zone": ZONES[number % len(ZONES)]}}
        return {"metadata": metadata, "status": {"conditions": ready, "allocatable": {"cpu": 64, "memory": "256Gi", "pods": 110}}}

    def pod(number: int) -> object:
        container = {"name": "app", "image": "app:1", "resources": {"requests": {"cpu": number * 7 % 60, "memory": "64Gi"}}}
        return {"metadata": {"name": f"app-{number}"}, "spec": {"nodeName": f"node-{number}", "containers": [container]}}

    api.create("v1", "ServiceAccount", "default", "default")
    api.send_all([("POST", "/api/v1/nodes", node(number)) for number in numbers])
    api.send_all([("POST", pods, pod(number)) for number in numbers])
    api.send_all([("PATCH", f"{pods}/app-{number}/status", {"status": {"phase": "Running", "conditions": ready}}) for number in numbers])


def scale(processes: Processes, browser: Browser) -> None:
    """5,000 nodes and 5,000 pods, while nodes keep changing: the page loads, answers keys and shows a failover."""
    cluster = Cluster(SERVER, processes, "m", ZONES, "--without", "controllers,scheduler")
    fill(cluster.api, 5000)
    url = open_console(processes, browser, cluster.admin)
    browser.shows("#ready-pods", "^5,000 / 5,000$")
    done = threading.Event()

    def churn() -> None:
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            cluster.api.call("PATCH", f"/api/v1/nodes/node-{100 + number // 2 % 100}", {"spec": {"unschedulable": number % 2 == 0}})
            done.wait(CHURN_PERIOD)

    changing = threading.Thread(target=churn, daemon=True)
    changing.start()

    def timed(what: str, limit: float, action: Callable[[], object], selector: str, pattern: str) -> None:
        began = time.monotonic()
        action()
        browser.shows(selector, pattern)
        took, elements = time.monotonic() - began, browser.script("return document.querySelectorAll('*').length")
        print(f"  {what}: {took * 1000:.0f} ms, {elements} elements")
        assert took < limit and elements < 2000

    timed("loading the page", 5, lambda: browser.open(url), "#ready-nodes", "^5,000 / 5,000$")
    browser.screenshot("scale")
    timed("opening the nodes", 2, lambda: browser.press("2"), ".row", "^node-0 ")
    timed("going to the last", 2, lambda: browser.press(END), "#cursor", "^node-4999 ")
    browser.screenshot("scale-nodes")
    timed("typing a filter of ten keys", 5, lambda: browser.press("/node-4242"), "#tally", "^1 of 5,000$")
    timed("opening the pods", 2, lambda: browser.press(ESCAPE + "4"), ".row", "^app-0 ")
    memory = re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{processes.children[-1].pid}/status").read_text())
    print(f"  the console's resident memory: {int(memory[1]) * 1024 / 1e6:.0f} MB")
    assert changing.is_alive()
    done.set()
    changing.join()
    browser.press("1")
    lose_leader(cluster, browser, signal.SIGKILL)


def containers(processes: Processes, browser: Browser) -> None:
    """Logs and usage of real containers. Runs under `quorate-cluster`."""
    kubeconfig = Path(os.environ["KUBECONFIG"])
    script = 'echo "$0"; number=0; while sleep 0.2; do echo line $((number += 1)); done'
    talker = {"name": "talker", "image": "busybox:1", "command": ["sh", "-c", script, MARKUP]}
    crasher = {"name": "crasher", "image": "busybox:1", "command": ["sh", "-c", "echo last words; exit 1"]}
    pod = {"terminationGracePeriodSeconds": 1, "containers": [talker, crasher]}
    template = {"metadata": {"labels": {"app": "talk"}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"app": "talk"}}, "template": template}
    Client.from_kubeconfig(kubeconfig.read_text(), DEADLINE).create("apps/v1", "Deployment", "default", "talk", spec=spec)
    url = open_console(processes, browser, kubeconfig)
    browser.open(f"{url}#workloads?open=Deployment/default/talk")
    browser.shows("#log", f"^{re.escape(MARKUP)} line 1 ")
    seen = int(browser.texts("#log")[0].split()[-1])
    browser.shows("#log", f" line {seen + 5}")
    assert browser.script("return document.querySelector('#log').children.length") == 0
    browser.screenshot("logs")
    browser.click("#logs option:last-child")
    browser.shows("#logs", "Previous run")
    browser.click("#logs button")
    browser.shows("#log", "^last words$")
    browser.click("#pods a")
    browser.shows("#panel", r"Memory [\d.]+ \wiB used")
    browser.shows("#containers", r"crasher .* Last exit code: 1 \(Error\)")


def traffic(processes: Processes, browser: Browser) -> None:
    """Requests between real pods go where the page says."""
    chaos = Path(QUORATE).with_name("quorate-chaos")
    kubeconfig = processes.home / "lab.kubeconfig"
    output = run("env", f"QUORATE_BIN={SERVER}", chaos, "up", "--detach", "--out", kubeconfig, Path(__file__).with_name("traffic.yaml"))

    def serving_clusters() -> set[str]:
        client = ["kubectl", "--kubeconfig", kubeconfig, "--context=us", "--namespace=shop", "exec", "deployment/web", "--"]
        answers = [run(*client, "probe", "fetch", "http://web.shop.svc.clusterset.local/") for _ in range(12)]
        return {re.findall(r"(eu|us)-node", answer)[0] for answer in answers}

    try:
        open_console(processes, browser, kubeconfig)
        browser.shows("#ready-federation", "^2 / 2$")
        browser.press("2")
        for flags, route, clusters in [
            ([], "eu 2 unused us 2 endpoints", {"us"}),
            (["--weights=eu=1,us=1"], "eu 2 endpoints us 2 endpoints", {"eu", "us"}),
            (["--weights=eu=1,us=0"], "eu 2 endpoints us 2 unused", {"eu"}),
        ]:
            run(SERVER, "federation", "export", "shop/web", *flags, "--kubeconfig", kubeconfig)
            browser.shows("[data-from=us]", f"^us → {route}$")
            wait(f"answers from {clusters}", lambda clusters=clusters: serving_clusters() == clusters)
    finally:
        run(chaos, "down", re.findall(r"quorate-chaos down (\d+)", output)[0])


def main() -> None:
    cases = {case.__name__: case for case in (objects, warnings, states, place, outdated, rights, failover, hub, node_ports, scale, containers, traffic)}
    unknown = [name for name in sys.argv[2:] if name not in cases]
    assert not unknown, f"unknown cases {unknown}; choose from {list(cases)}"
    for name in sys.argv[2:]:
        print(f"console: {name}", flush=True)
        with tempfile.TemporaryDirectory() as home, closing(Processes(Path(home))) as processes, closing(Browser(processes)) as browser:
            try:
                cases[name](processes, browser)
                assert (errors := browser.errors()) == [], errors
            except (AssertionError, TimeoutError):
                browser.screenshot("failure")
                for log in sorted(Path(home).glob("*.log")):
                    print(f"--- {log.name}", *processes.log(log.stem).splitlines()[-5:], sep="\n")
                print("--- the page's errors", *browser.errors(), sep="\n")
                raise


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    main()
