"""A node's settings on real containers: reservations, other network plugins, credential providers, containerd 2.

`settings.py CASE WORK-DIR` runs one case, in namespaces of its own (see `run`); without arguments it lists them.
"""

import base64
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import registry
from harness.commands import attempt, succeeds
from rig import ADDRESS, CONTAINERD, SOCKET, WORK, Rig, sh, until

DATA = "/var/lib/node"
DOMAIN = "corp.example"
MIB = 1 << 20
CILIUM_CGROUP = Path("/run/cilium/cgroupv2")
SHOWN = Path("/run/quorate-containerd")
NETWORK = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [
        {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.200.0/24", "routes": [{"dst": "0.0.0.0/0"}]}},
        {"type": "portmap", "capabilities": {"portMappings": True}},
    ],
}


class Machine(Rig):
    """A member, and a node that each case starts with a flag file of its own."""

    def __enter__(self):
        for place in ("etc", "opt"):
            upper, work = self.logs / f"{place}-upper", self.logs / f"{place}-work"
            upper.mkdir()
            work.mkdir()
            sh("mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/{place},upperdir={upper},workdir={work}", f"/{place}")
        self.isolate()
        self.quorate, self.images = os.environ["QUORATE_BIN"], os.environ["QUORATE_IMAGES"]
        os.environ.update(KUBECONFIG=f"{WORK}/kubeconfig", KUBECACHEDIR=f"{WORK}/cache")
        self.start_control_plane(self.quorate)
        until("the API", lambda: succeeds("kubectl", "get", "serviceaccount", "default"))
        self.token, self.agent = sh(self.quorate, "token", "create").strip(), None
        return self

    def start_control_plane(self, quorate, domain=DOMAIN):
        self.member = self.start("member", quorate, "up", "--name=member", "--runtime=none", f"--listen={ADDRESS}:6443",
                                 "--data-dir=/var/lib/member", f"--kubeconfig={WORK}/kubeconfig", "--without=routes",
                                 f"--cluster-domain={domain}")

    def node(self, **flags):
        """Starts the node, or kills its agent and starts it again."""
        self.crash()
        flags = {"name": "one", "join": f"{ADDRESS}:6443", "data_dir": DATA, "token": self.token,
                 "cgroup_root": os.environ["CGROUP"], "image_archives": f"{self.images}/busybox.tar",
                 "eviction_hard": "memory.available<100Mi", "eviction_pressure_transition_period": "1s",
                 "endpoint_drain_delay": "0s", "image_gc_high_threshold": 100, **flags}
        (WORK / "node.yaml").write_text(json.dumps({key.replace("_", "-"): value for key, value in flags.items()}))
        name = f"node-{len(self.processes)}"
        self.agent = self.start(name, self.quorate, "node", "--config", WORK / "node.yaml")
        until("the agent", lambda: "node agent started" in (self.logs / f"{name}.log").read_text())

    def crash(self):
        if self.agent:
            self.agent.kill()
            self.agent.wait()

    def shut_down(self) -> None:
        """Ctrl-C, which stops the pods too."""
        self.agent.send_signal(signal.SIGINT)
        assert self.agent.wait(120) == 0

    def kube_proxy(self):
        self.start("kube-proxy", os.environ["KUBE_PROXY"], f"--kubeconfig={WORK}/kubeconfig", "--hostname-override=one",
                   "--proxy-mode=nftables", "--cluster-cidr=10.244.0.0/16", "--conntrack-max-per-core=0", "--oom-score-adj=0")

    def doctor(self, *flags):
        return attempt(self.quorate, "doctor", "--data-dir", DATA, *flags).stdout


def apply(kind, name, api="v1", annotations=None, **fields):
    body = {"apiVersion": api, "kind": kind, "metadata": {"name": name, "labels": {"app": name}, "annotations": annotations}}
    sh("kubectl", "apply", "-f", "-", stdin=json.dumps(body | fields))


def pod_spec(script, container=None, **spec):
    main = {"name": "main", "image": "busybox:1", "command": ["sh", "-c", script], **(container or {})}
    return {"terminationGracePeriodSeconds": 0, "containers": [main], **spec}


def pod(name, script="exec sleep 1000", container=None, **spec):
    apply("Pod", name, spec=pod_spec(script, container, **spec))


def field(name, path):
    return attempt("kubectl", "get", name, "-o", f"jsonpath={{{path}}}").stdout


def await_field(name, path, text):
    until(f"{text!r} in {path} of {name}", lambda: text in field(name, path), 0.5)


def await_running(*names):
    for name in names:
        await_field(f"pod/{name}", ".status.phase", "Running")


def await_ready_message(text):
    await_field("node/one", '.status.conditions[?(@.type=="Ready")].message', text)


def await_event(about, text):
    until(f"the event {text!r} of {about}", lambda: text in sh("kubectl", "events", "--for", about), 0.5)


def run_in(name, script):
    return sh("kubectl", "exec", name, "--", "sh", "-c", script).strip()


def fetches(url):
    return succeeds("kubectl", "exec", "client", "--", "probe", "fetch", url)


def kubepods(v1, v2):
    root = Path("/sys/fs/cgroup")
    file = root / v1.split(".")[0] / os.environ["CGROUP"] / "kubepods" / v1
    return (file if file.exists() else root / os.environ["CGROUP"] / "kubepods" / v2).read_text().strip()


def reserved(machine):
    """A reservation that pods exceed already evicts by priority; the limit follows, and goes with the flag."""
    total = int(Path("/proc/meminfo").read_text().split()[1]) << 10

    def limit():
        return kubepods("memory.limit_in_bytes", "memory.max")

    machine.node()
    pod("modest", container={"resources": {"requests": {"memory": "50Mi"}}})
    pod("greedy", "exec probe memory 400")
    await_running("modest", "greedy")
    until("the memory is in use", lambda: int(kubepods("memory.usage_in_bytes", "memory.current")) > 400 * MIB)
    unlimited = limit()

    machine.node(system_reserved=f"memory={total - 400 * MIB},pid=100", kube_reserved=["cpu=100m", "memory=100Mi"])
    await_field("pod/greedy", ".status.reason", "Evicted")
    until("the limit", lambda: limit() == str(300 * MIB))
    await_event("node/one", "pods use more memory than is left for them")
    await_field("node/one", ".status.allocatable.memory", "200Mi")
    assert kubepods("pids.max", "pids.max").isdigit()

    machine.node()
    assert (limit(), kubepods("pids.max", "pids.max")) == (unlimited, "max")
    assert field("pod/modest", ".status.containerStatuses[0].restartCount") == "0"
    assert field("pod/modest", ".status.phase") == "Running"


def runtime_handlers(machine):
    """containerd restarts for a new handler, and its containers do not."""
    pid = Path(DATA, "node/containerd/pid")
    machine.node()
    pod("before", "echo started >>/starts; exec sleep 1000")
    await_running("before")
    containerd, container = pid.read_text(), field("pod/before", ".status.containerStatuses[0].containerID")

    machine.node(runtime_handlers=f"other={sh('which', 'runc').strip()}")
    assert pid.read_text() != containerd
    apply("RuntimeClass", "other", "node.k8s.io/v1", handler="other")
    pod("after", runtimeClassName="other")
    await_running("after")
    assert run_in("before", "cat /starts") == "started"
    assert field("pod/before", ".status.containerStatuses[0].containerID") == container


def web_and_client():
    pod("web", "exec probe serve 80 hello", {"ports": [{"containerPort": 80, "hostPort": 8080}]})
    pod("client")
    apply("Service", "web", spec={"selector": {"app": "web"}, "type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]})
    await_running("web", "client")


def await_services():
    for url in ("http://web/", f"http://{ADDRESS}:30080/", f"http://{ADDRESS}:8080/"):
        until(url, lambda url=url: fetches(url), 0.5)


def cluster_domain(machine):
    machine.node()
    web_and_client()
    until("the Service's name", lambda: fetches(f"http://web.default.svc.{DOMAIN}/"), 0.5)
    assert f"search default.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}" in run_in("client", "cat /etc/resolv.conf")
    assert not fetches("http://web.default.svc.cluster.local/")
    sh("kubectl", f"--tls-server-name=kubernetes.default.svc.{DOMAIN}", "get", "nodes")
    machine.member.kill()
    machine.member.wait()
    machine.start_control_plane(machine.quorate, "cluster.local")
    assert machine.member.wait(60) == 1
    assert f"this cluster was created with {DOMAIN}" in (machine.logs / "member.log").read_text()


def other_network(machine):
    """Debian's CNI plugins, installed by a DaemonSet into the standard directories, and upstream's kube-proxy."""
    without = "pod-network,proxy,network-policy"
    machine.node(without=without)
    await_ready_message("there is no CNI configuration in /etc/cni/net.d")
    assert "warn  network    no CNI configuration in /etc/cni/net.d" in machine.doctor("--without", without)
    for name in ("early", "cancelled"):
        pod(name, nodeName="one")
        await_event(f"pod/{name}", "network is not ready")
    sh("kubectl", "delete", "pod", "cancelled", "--timeout=60s")

    broken = Path("/etc/cni/net.d/05-broken.conflist")
    broken.write_text("{")
    places = {"source": "/usr/lib/cni", "plugins": "/opt/cni/bin", "config": "/etc/cni/net.d"}
    installer = pod_spec(
        f"cp /source/{{ptp,host-local,portmap,loopback}} /plugins; echo '{json.dumps(NETWORK)}' >/config/10-pods.conflist; sleep 1000",
        {"volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in places]},
        hostNetwork=True, tolerations=[{"operator": "Exists"}],
        volumes=[{"name": name, "hostPath": {"path": path, "type": "DirectoryOrCreate"}} for name, path in places.items()])
    labels = {"app": "installer"}
    apply("DaemonSet", "installer", "apps/v1",
          spec={"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": installer}})
    until("the DaemonSet's file", Path("/etc/cni/net.d/10-pods.conflist").exists)
    await_ready_message(f"{broken} cannot be used: invalid JSON")
    assert f"FAIL  network    {broken}: invalid JSON" in machine.doctor("--without", without)
    broken.unlink()
    await_ready_message("posting ready status")
    await_running("early")

    web_and_client()
    assert field("pod/web", ".status.podIP").startswith("10.244.200.")
    assert not fetches(f"http://{field('service/web', '.spec.clusterIP')}/"), "nothing implements Services"
    machine.kube_proxy()
    await_services()
    assert "10-pods.conflist connects pods, with ptp, host-local, portmap" in machine.doctor("--without", without)

    machine.crash()
    sh(machine.quorate, "reset", "--yes", "--data-dir", DATA)
    assert not list(Path("/var/lib/cni/networks/pods").glob("10.*")), "the plugin has released the addresses"
    assert Path("/etc/cni/net.d/10-pods.conflist").exists() and Path("/opt/cni/bin/loopback").exists()


def install_like_cilium() -> None:
    """The steps of its agent's pod, with their privileges and mounts. Debian's `ptp` stands for its veth pairs."""
    # Cilium mounts version 2 anew, which would also reset the options of this machine's mount.
    unified = sh("findmnt", "--first-only", "--noheadings", "--types=cgroup2", "--output=TARGET").strip()
    host_capabilities = {"capabilities": {"drop": ["ALL"], "add": ["SYS_ADMIN", "SYS_CHROOT", "SYS_PTRACE"]}}
    agent = f"""
        grep ' /bpf bpf ' /proc/mounts
        grep ' /cgroup cgroup2 ' /proc/mounts
        for list in /config/*.conflist; do mv "$list" "$list.cilium_bak"; done
        echo '{json.dumps(NETWORK)}' >/config/05-cilium.conflist
        exec sleep 1000
    """
    steps = {
        "config": ("probe connect 127.0.0.1:6444", {}, {}),
        "mount-cgroup": (f"nsenter -m/proc-of-host/1/ns/mnt mount --bind {unified} {CILIUM_CGROUP}", host_capabilities, {"proc-of-host": "None"}),
        "mount-bpf-fs": ("mount -t bpf bpf /bpf", {"privileged": True}, {"bpf": "Bidirectional"}),
        "install-cni": ("cp /source/{ptp,host-local,portmap,loopback} /plugins", {}, {"source": "None", "plugins": "None"}),
        "agent": (agent, {}, {"bpf": "HostToContainer", "cgroup": "None", "config": "None"}),
    }
    containers = [
        {"name": name, "image": "busybox:1", "command": ["sh", "-ec", script], "securityContext": security,
         "volumeMounts": [{"name": volume, "mountPath": f"/{volume}", "mountPropagation": mode} for volume, mode in mounts.items()]}
        for name, (script, security, mounts) in steps.items()
    ]

    places = {"proc-of-host": "/proc", "bpf": "/sys/fs/bpf", "cgroup": str(CILIUM_CGROUP), "source": "/usr/lib/cni",
              "plugins": "/opt/cni/bin", "config": "/etc/cni/net.d"}
    volumes = [{"name": name, "hostPath": {"path": path, "type": "DirectoryOrCreate"}} for name, path in places.items()]
    apply("Pod", "cilium", spec={"initContainers": containers[:-1], "containers": containers[-1:], "volumes": volumes,
                                 "hostNetwork": True, "tolerations": [{"operator": "Exists"}], "terminationGracePeriodSeconds": 0})


def replace_taints(old: list[dict[str, str]] | None, new: list[dict[str, str]] | None) -> None:
    """As Cilium's operator does it, which has null for a Node without taints."""
    patch = [{"op": "test", "path": "/spec/taints", "value": old}, {"op": "replace", "path": "/spec/taints", "value": new}]
    until(f"the taints change from {old} to {new}", lambda: succeeds("kubectl", "patch", "node/one", "--type=json", "-p", json.dumps(patch)), 0.5)


def like_cilium(machine: Machine) -> None:
    """What Cilium does to a node besides its BPF programs. kube-proxy stands for those, and also refuses a Service without endpoints."""
    # As under systemd.
    sh("mount", "--make-rshared", "/")
    Path("/etc/cni/net.d").mkdir(parents=True, exist_ok=True)
    Path("/etc/cni/net.d/01-former.conflist").write_text("{")
    without = "pod-network,proxy,network-policy"
    machine.node(without=without)
    await_ready_message("01-former.conflist cannot be used")

    install_like_cilium()
    await_ready_message("posting ready status")
    assert sh("findmnt", "--noheadings", "--output=FSTYPE", "/sys/fs/bpf").split()[-1] == "bpf"

    not_ready = [{"key": "node.cilium.io/agent-not-ready", "effect": "NoSchedule"}]
    replace_taints(None, not_ready)
    pod("early")
    await_event("pod/early", "untolerated taint")
    replace_taints(not_ready, None)
    is_up = {"type": "NetworkUnavailable", "status": "False", "reason": "CiliumIsUp"}
    sh("kubectl", "patch", "node/one", "--subresource=status", "-p", json.dumps({"status": {"conditions": [is_up]}}))
    await_running("early")

    machine.kube_proxy()
    web_and_client()
    await_services()

    # The agent starts beside the second mount of the cgroups, and must not depend on it.
    machine.node(without=without)
    await_services()
    sh("kubectl", "delete", "pod/cilium")
    sh("umount", CILIUM_CGROUP)
    pod("later")
    await_field("pod/later", ".status.podIP", "10.244.200.")
    assert list(CILIUM_CGROUP.iterdir()) == []
    assert field("node/one", '.status.conditions[?(@.type=="NetworkUnavailable")].reason') == "CiliumIsUp"


def other_pod_network_alone(machine):
    """Our proxy and DNS serve another plugin's pods, on a node that had its own network before."""
    machine.node()
    (WORK / "net.d").mkdir()
    (WORK / "net.d/pods.conflist").write_text(json.dumps(NETWORK))
    machine.node(without="pod-network,network-policy", cni_bin_dir="/usr/lib/cni", cni_conf_dir=f"{WORK}/net.d", max_pods=500)
    web_and_client()
    assert field("pod/web", ".status.podIP").startswith("10.244.200.")
    await_services()
    await_field("node/one", ".status.allocatable.pods", "500")
    assert "ok    policies" in machine.doctor("--without", "pod-network")


def refusals(machine):
    """A start that is refused leaves no mount, and a pod whose name is too long for its logs is forgotten."""
    words = [machine.quorate, "node", "--name=one", f"--join={ADDRESS}:6443", f"--data-dir={DATA}", f"--token={machine.token}"]
    assert not succeeds(*words, "--system-reserved=memory=1000Ti")
    assert "/var/lib/kubelet/" not in Path("/proc/self/mountinfo").read_text()
    machine.node()
    name = ".".join(["x" * 57] * 4)
    sh("kubectl", "run", name, "--image=busybox:1", "--labels=app=long", "--overrides", json.dumps({"spec": pod_spec("true")}))
    await_event(f"pod/{name}", "File name too long")
    sh("kubectl", "delete", "pod", name)
    pod("later", "exec sleep 3", restartPolicy="Never")
    await_field("pod/later", ".status.phase", "Succeeded")
    assert not any("work on a pod failed" in log.read_text() for log in machine.logs.glob("node-*.log"))


def other_proxy_or_no_policy(machine):
    """kube-proxy on our pod network, whose policies hold until they are left out too."""
    machine.node(without="proxy")
    web_and_client()
    assert not fetches(f"http://{field('service/web', '.spec.clusterIP')}/"), "nothing implements Services"
    machine.kube_proxy()
    await_services()
    apply("NetworkPolicy", "deny", "networking.k8s.io/v1", spec={"podSelector": {"matchLabels": {"app": "web"}}})
    until("the policy holds", lambda: not fetches("http://web/"))
    machine.node(without=["proxy", "network-policy"])
    until("the policy is lifted", lambda: fetches("http://web/"))


def credential_providers(machine):
    registry.serve({"team/probe": (f"{machine.images}/probe.tar", "node:secret"),
                    "account/pause": (f"{machine.images}/pause.tar", "account:puller")})
    hosts = Path("/etc/containerd/certs.d") / registry.HOST
    hosts.mkdir(parents=True)
    (hosts / "hosts.toml").write_text(f'server = "http://{registry.HOST}"\n')
    programs, requests = Path("/opt/providers"), WORK / "requests"
    programs.mkdir()

    def provider(name, script, path, **more):
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
        return {"name": name, "apiVersion": "credentialprovider.kubelet.k8s.io/v1", "matchImages": [registry.HOST + path],
                "defaultCacheDuration": "1h", "args": [name],
                "env": [{"name": "REQUESTS", "value": str(requests)}, {"name": "PASSWORD", "value": "secret"}], **more}

    works = f'exec {sys.executable} -B {registry.__file__} "$@"'
    token = {"serviceAccountTokenAudience": "registry", "cacheType": "ServiceAccount", "requireServiceAccount": True,
             "requiredServiceAccountAnnotationKeys": ["example.com/role"]}
    providers = [provider("broken", "exit 3", "/team"), provider("node", works, "/team"),
                 provider("account", works, "/account", tokenAttributes=token)]
    config = {"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": providers}
    (WORK / "providers.json").write_text(json.dumps(config))
    machine.node(image_credential_provider_config=f"{WORK}/providers.json", image_credential_provider_bin_dir=str(programs))

    def pull(name, image, policy, **spec):
        pod(name, container={"image": f"{registry.HOST}/{image}:1", "command": None, "imagePullPolicy": policy}, **spec)

    for name in ("first", "second"):
        pull(name, "team/probe", "Always")
    await_running("first", "second")
    await_event("pod/first", 'The image credential provider "broken" failed: exit status: 3')
    assert [json.loads(line) for line in requests.read_text().splitlines()] == [
        {"apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderRequest",
         "image": f"{registry.HOST}/team/probe"}]

    rule = {"apiGroups": [""], "resources": ["registry"], "verbs": ["request-serviceaccounts-token-audience"]}
    apply("ClusterRole", "audience", "rbac.authorization.k8s.io/v1", rules=[rule])
    sh("kubectl", "create", "clusterrolebinding", "audience", "--clusterrole=audience", "--group=system:nodes")
    apply("ServiceAccount", "puller", annotations={"example.com/role": "puller", "example.com/other": "x"})
    pull("entitled", "account/pause", "IfNotPresent", serviceAccountName="puller")
    await_running("entitled")
    request = json.loads(requests.read_text().splitlines()[-1])
    claims = json.loads(base64.urlsafe_b64decode(request["serviceAccountToken"].split(".")[1] + "=="))
    assert (claims["aud"], claims["sub"]) == (["registry"], "system:serviceaccount:default:puller")
    assert request["serviceAccountAnnotations"] == {"example.com/role": "puller"}
    pull("same-account", "account/pause", "Never", serviceAccountName="puller")
    pull("other-account", "account/pause", "IfNotPresent")
    await_running("same-account")
    await_event("pod/other-account", "Failed to pull image")


def strict_umask(machine: Machine) -> None:
    """A container's user reads its files whatever the agent's umask, and no pod may swap."""
    os.umask(0o077)
    machine.node()
    apply("ConfigMap", "settings", data={"a": "1"})
    pod("user", container={"volumeMounts": [{"name": "settings", "mountPath": "/settings"}]},
        securityContext={"runAsUser": 1000, "runAsGroup": 1000}, volumes=[{"name": "settings", "configMap": {"name": "settings"}}])
    await_running("user")
    run_in("user", "cat /etc/hosts /etc/resolv.conf /settings/a /var/run/secrets/kubernetes.io/serviceaccount/token")

    uid, container = field("pod/user", ".metadata.uid"), field("pod/user", ".status.containerStatuses[0].containerID").partition("//")[2]
    hierarchy = Path("/sys/fs/cgroup")
    of_pod = f"{os.environ['CGROUP']}/kubepods/besteffort/pod{uid}"
    v1 = hierarchy / "memory" / of_pod / container / "memory.swappiness"
    assert (v1 if v1.exists() else hierarchy / of_pod / "memory.swap.max").read_text() == "0\n"


def mirror_login(machine: Machine) -> None:
    """The registry itself does not listen, and its mirror has a login of its own."""
    registry.serve({"team/probe": (f"{machine.images}/probe.tar", "node:secret")})
    hosts = Path("/etc/containerd/certs.d/127.0.0.1:9")
    hosts.mkdir(parents=True)
    (hosts / "hosts.toml").write_text(f'[host."http://{registry.HOST}"]\ncapabilities = ["pull", "resolve"]\n')
    machine.node()

    container = {"image": "127.0.0.1:9/team/probe:1", "command": None, "imagePullPolicy": "Always"}
    pod("refused", container=container)
    await_event("pod/refused", "Failed to pull image")
    Path(DATA, "node/config.json").write_text(json.dumps({"auths": {registry.HOST: {"Username": "node", "Password": "secret"}}}))
    pod("admitted", container=container)
    await_running("admitted")


def mirror_login_containerd_2(machine: Machine) -> None:
    os.environ["PATH"] = f"{os.environ['CONTAINERD_2']}:{os.environ['PATH']}"
    mirror_login(machine)


def native_containerd_2(machine: Machine) -> None:
    """The data directory is on overlayfs, as in a container, and so cannot carry overlayfs itself."""
    lower, upper, work = (machine.logs / name for name in ("lower", "upper", "work"))
    for folder in (lower, upper, work, Path(DATA)):
        folder.mkdir(mode=0o700)
    sh("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", DATA)

    mirror_login_containerd_2(machine)
    assert 'snapshotter = "native"' in Path(DATA, "node/containerd/config.toml").read_text()


def containerd_1(machine):
    machine.node()
    await_ready_message("posting ready status")
    pod("users", hostUsers=False)
    pod("strict", securityContext={"supplementalGroupsPolicy": "Strict"})
    await_event("pod/users", "runtime does not support user namespaces; it needs containerd 2.0")
    await_field("pod/strict", ".status.reason", "SupplementalGroupsPolicyNotSupported")


def image_with_groups(machine):
    """busybox, whose user nobody is also in the group 50."""
    root, archive = WORK / "root", WORK / "groups.tar"
    root.mkdir()
    sh("tar", "-xf", f"{machine.images}/busybox.tar", "-C", WORK, "blobs")
    sh("tar", "-xf", max((WORK / "blobs/sha256").iterdir(), key=lambda blob: blob.stat().st_size), "-C", root)
    (root / "etc/group").write_text("root:x:0:\nnogroup:x:65534:\nstaff:x:50:nobody\n")
    sh(sys.executable, Path(__file__).parents[2] / "images/oci.py", archive, root, '{"Env":["PATH=/bin"]}', "docker.io/library/busybox:1")
    return str(archive)


def check_groups(machine, **flags):
    os.environ["PATH"] = f"{os.environ['CONTAINERD_2']}:{os.environ['PATH']}"
    flags["image_archives"] = f"{image_with_groups(machine)},{machine.images}/pause.tar"
    machine.node(**flags)
    await_field("node/one", ".status.features.supplementalGroupsPolicy", "true")
    for name, policy, groups in (("merged", "Merge", {"50", "60", "65534"}), ("strict", "Strict", {"60", "65534"})):
        context = {"runAsUser": 65534, "runAsGroup": 65534, "supplementalGroups": [60], "supplementalGroupsPolicy": policy}
        pod(name, securityContext=context)
        await_running(name)
        assert set(run_in(name, "id -G").split()) == groups
        user = json.loads(field(f"pod/{name}", ".status.containerStatuses[0].user.linux"))
        assert (user["uid"], user["gid"], set(map(str, user["supplementalGroups"]))) == (65534, 65534, groups)
    return flags


def check_user_namespaces(machine, flags):
    def first_host_id(name):
        pod(name, container={"volumeMounts": [{"name": "data", "mountPath": "/data"}]}, hostUsers=False,
            volumes=[{"name": "data", "hostPath": {"path": "/var/lib/shared", "type": "DirectoryOrCreate"}}])
        await_running(name)
        inside, outside, count = run_in(name, f"touch /data/{name} /run/own 2>&-; cat /proc/self/uid_map").split()
        assert (inside, count, Path("/var/lib/shared", name).stat().st_uid) == ("0", "65536", 0)
        assert run_in(name, "head -c 2 /var/run/secrets/kubernetes.io/serviceaccount/token") == "ey"
        return int(outside)

    before = first_host_id("before")
    machine.node(**flags)
    assert 65536 <= before != first_host_id("after")
    assert field("pod/before", ".status.containerStatuses[0].restartCount") == "0"


def containerd_2(machine):
    (WORK / "containerd.toml").write_text(CONTAINERD + 'containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"\n')
    path = f"PATH={os.environ['CONTAINERD_2']}:{os.environ['PATH']}"
    machine.start("containerd", "env", path, "containerd", "--config", WORK / "containerd.toml")
    check_user_namespaces(machine, check_groups(machine, containerd_address=str(SOCKET)))
    sh("kubectl", "delete", "pods", "--all", "--timeout=60s")


def own_containerd_2(machine):
    """User namespaces work after an upgrade from containerd 1 under a running pod, and open no pod's files to other users."""
    def identity():
        return field("pod/early", ".status.containerStatuses[0].containerID")

    def mounts():
        return [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]

    def readable(user, files):
        become = ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups")
        return [file for file in files if succeeds(*become, "test", "-r", file)]

    machine.node()
    pod("early")
    await_running("early")
    container = identity()
    check_user_namespaces(machine, check_groups(machine))
    assert set(field("node/one", ".status.runtimeHandlers[*].features.userNamespaces").split()) == {"true"}
    assert identity() == container

    pod("later")
    await_running("later")
    names = ("early", "later", "before", "after")
    for name in names:
        run_in(name, f"umask 0; echo | tee /dev/shm/marker-{name} /tmp/marker-{name}")
    files = sh("find", SHOWN, DATA, "/var/lib/kubelet", "-name", "proc", "-prune", "-o", "(", "-type", "f", "-o", "-type", "p", ")",
               "(", "-name", "marker-*", "-o", "-name", "token", "-o", "-name", "*.key", "-o", "-name", "config.json",
               "-o", "-type", "p", ")", "-print").split()
    assert sum(file.startswith(f"{SHOWN}/") and "marker-" in file for file in files) == 2 * len(names), files
    assert not readable(1000, files)
    own_root = run_in("before", "cat /proc/self/uid_map").split()[1]
    assert {Path(file).name for file in readable(own_root, files) if "marker-" in file or "token" in file} == {"marker-before"}

    sh("kubectl", "delete", "pods", "--all", "--timeout=60s")
    until("the pods' mounts are gone", lambda: not [path for path in mounts() if "/io.containerd." in path])
    machine.shut_down()
    assert not list(SHOWN.iterdir())

    machine.node()
    pod("last", hostUsers=False)
    await_running("last")
    machine.crash()
    sh(machine.quorate, "reset", "--yes", "--data-dir", DATA)
    assert not list(SHOWN.iterdir()) and not [path for path in mounts() if path.startswith(DATA)]


CASES = {case.__name__: case for case in (reserved, runtime_handlers, cluster_domain, other_network, like_cilium, other_pod_network_alone,
                                          other_proxy_or_no_policy, credential_providers, containerd_1, containerd_2, own_containerd_2,
                                          refusals, strict_umask, mirror_login, mirror_login_containerd_2, native_containerd_2)}

if __name__ == "__main__":
    if len(sys.argv) == 1:
        print(*CASES)
    else:
        with Machine("quorate", sys.argv[2]) as started:
            try:
                CASES[sys.argv[1]](started)
            except BaseException:
                subprocess.run(["kubectl", "events"], stdout=sys.stderr, check=False)
                raise
