"""The cluster that kubeadm.py moves: kubeadm builds it, in a cloud of files, with an application and its database."""

import json
import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cloud_provider import CLOUD, kubeconfig_of
from harness import commands
from lan import Machine, condition, eventually, get, kubectl, run

ROOT = Path(__file__).resolve().parents[2]
FILES = ROOT / "tests/peers/kubeadm"
#: A name with the addresses of the three control-plane machines.
ENDPOINT = "api.cluster.test"
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
TOKEN = "abcdef.0123456789abcdef"
#: Seconds that a script on a machine may take.
SCRIPT_LIMIT = 600


class Server(Machine):
    """A machine with its own files, processes and containerd. One with a zone is in the cloud of files."""

    def __init__(self, number: int, zone: str | None, is_control_plane: bool, quorate: str, programs: Path) -> None:
        super().__init__(number, quorate)
        self.zone, self.address, self.is_control_plane = zone or "", self.addresses[0], is_control_plane
        if zone:
            addresses = [{"type": "InternalIP", "address": self.address}]
            (CLOUD / "machines" / self.name).write_text(json.dumps({"zone": zone, "running": True, "addresses": addresses}))

        unshare = ["nsenter", f"--net={self.namespace}", "unshare", "--mount", "--uts", "--pid", "--fork", "--mount-proc"]
        parent = commands.spawn(f"{self.name}.log", *unshare, FILES / "boot", self.name, quorate, programs).pid
        self.init = eventually(f"{self.name} boots", lambda: run("pgrep", "--parent", parent).strip())
        eventually(f"{self.name} runs containerd", lambda: self.sh("[ -S /run/containerd/containerd.sock ] && ctr version"))

    def path(self, path: str) -> Path:
        return Path(f"/proc/{self.init}/root{path}")

    def sh(self, script: str, **variables: str) -> str:
        variables |= {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/run"}
        variables |= {name: os.environ[name] for name in ("KUBECONFIG", "KUBECACHEDIR", "LAN_FOLDER")}
        enter = ["nsenter", f"--target={self.init}", "--mount", "--uts", "--pid", "--net"]
        environment = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
        return commands.run(*enter, *environment, "bash", "-ec", script, stdin="", timeout=SCRIPT_LIMIT)

    def kubeadm(self, verb: str, *documents: dict[str, Any]) -> None:
        """Preflight checks would ask for systemd, kernel modules and a registry."""
        self.path("/run/kubeadm.yaml").write_text("\n---\n".join(json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4"} | it) for it in documents))
        self.sh(f"kubeadm {verb} --config /run/kubeadm.yaml --skip-phases preflight")
        print(f"ok: kubeadm {verb} on {self.name}", flush=True)

    def registration(self) -> dict[str, Any]:
        flags = {"node-ip": self.address} | ({"cloud-provider": "external"} if self.zone else {})
        return {"taints": [], "kubeletExtraArgs": [{"name": name, "value": value} for name, value in flags.items()]}


def boot(quorate: str, programs: Path, cloud_programs: Path) -> list[Server]:
    (CLOUD / "machines").mkdir(parents=True)
    Path("hosts").write_text("127.0.0.1 localhost\n" + "".join(f"172.30.0.1{number} {ENDPOINT}\n" for number in (1, 2, 3)))
    run("mount", "--bind", "hosts", "/etc/hosts")
    Path("driver").mkdir()
    shutil.copy(cloud_programs / "driver", "driver")
    run(sys.executable, ROOT / "images/oci.py", "driver.tar", "driver", "{}", "upstream.test/driver:1")

    images = Path(os.environ["LAN_IMAGES"])
    archives = [images / "pause.tar", images / "postgres.tar", programs / "kube-proxy.tar", programs / "coredns.tar", Path("driver.tar").resolve()]
    machines = [Server(number, zone, number <= 3, quorate, programs) for number, zone in enumerate("abca", start=1)]

    def load_images(machine: Server) -> None:
        for archive in archives + [programs / "control-plane.tar"] * machine.is_control_plane:
            machine.sh(f"ctr -n k8s.io images import {archive}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(load_images, machines))
    return machines


def init(first: Server, endpoint: str = ENDPOINT, pods: str = "10.244.0.0/16", dns: str = "v1.8.4") -> None:
    cluster = {
        "kind": "ClusterConfiguration",
        "kubernetesVersion": first.sh("kubeadm version -o short").strip(),
        "controlPlaneEndpoint": f"{endpoint}:6443",
        "imageRepository": "upstream.test",
        "etcd": {"local": {"imageTag": "3.6.0"}},
        "dns": {"imageTag": dns},
        "networking": {"podSubnet": pods},
    }
    kubelet = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "cgroupDriver": "cgroupfs", "failSwapOn": False}
    kubelet |= {"evictionHard": {"memory.available": "10Mi"}, "imageGCHighThresholdPercent": 100}
    # The limit of connection tracking is the whole kernel's.
    proxy = {"apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "conntrack": {"maxPerCore": 0}}
    own = {"kind": "InitConfiguration", "nodeRegistration": first.registration(), "bootstrapTokens": [{"token": TOKEN}]}
    first.kubeadm("init", own, cluster, kubelet, proxy)
    shutil.copy(first.path("/etc/kubernetes/admin.conf"), os.environ["KUBECONFIG"])


def simplify_corefile() -> None:
    """CoreDNS 1.8 is older than an option of kubeadm's Corefile."""
    corefile = kubectl("-n", "kube-system", "get", "configmap/coredns", "-o", "jsonpath={.data.Corefile}")
    corefile = "".join(line for line in corefile.splitlines(keepends=True) if "disable " not in line)
    kubectl("-n", "kube-system", "patch", "configmap/coredns", "-p", json.dumps({"data": {"Corefile": corefile}}))


def join(machine: Server, first: Server, endpoint: str = ENDPOINT) -> None:
    discovery = {"bootstrapToken": {"apiServerEndpoint": f"{endpoint}:6443", "token": TOKEN, "unsafeSkipCAVerification": True}}
    own: dict[str, Any] = {"kind": "JoinConfiguration", "nodeRegistration": machine.registration(), "discovery": discovery}
    if machine.is_control_plane:
        own["controlPlane"] = {}
        machine.path("/etc/kubernetes/pki/etcd").mkdir(parents=True)
        for name in ("sa.key", "sa.pub", *(f"{ca}.{end}" for ca in ("ca", "front-proxy-ca", "etcd/ca") for end in ("crt", "key"))):
            shutil.copy(first.path(f"/etc/kubernetes/pki/{name}"), machine.path(f"/etc/kubernetes/pki/{name}"))
    machine.kubeadm("join", own)


def install_network(machines: list[Server], masquerades: bool = False) -> None:
    for machine in machines:
        pods = eventually(f"{machine.name} has a pod range", lambda name=machine.name: get(f"node/{name}")["spec"]["podCIDR"])
        for other in machines:
            if other is not machine:
                other.run(f"ip route add {pods} via {machine.address}")

        bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipMasq": masquerades, "ipam": {"type": "host-local", "subnet": pods}}
        machine.path("/etc/cni/net.d/10-pods.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}))


def start_cloud(programs: Path) -> None:
    """The sidecars have tokens that kube-apiserver has signed, and are never restarted."""
    flags = ["--cloud-provider=files", f"--cloud-config={CLOUD}", f"--kubeconfig={os.environ['KUBECONFIG']}", "--secure-port=0"]
    commands.spawn("provider.log", programs / "provider", *flags, "--leader-elect=false", "--controllers=cloud-node,cloud-node-lifecycle")

    socket = Path("controller.sock").resolve()
    commands.spawn("driver.log", programs / "driver", CLOUD.resolve(), socket)
    for sidecar in ("provisioner", "attacher"):
        kubectl("create", "-f", programs / f"manifests/{sidecar}.yaml")
        commands.spawn(f"{sidecar}.log", programs / f"csi-{sidecar}", f"--csi-address={socket}", kubeconfig_of(f"csi-{sidecar}", "default"))


def await_workloads() -> None:
    for workload in ("daemonset/disks", "statefulset/db", "deployment/web"):
        eventually(f"{workload} is ready", lambda name=workload: kubectl("rollout", "status", name, "--timeout=20s"))


def build(quorate: str, programs: Path, cloud_programs: Path) -> list[Server]:
    machines = boot(quorate, programs, cloud_programs)
    init(machines[0])
    simplify_corefile()
    for machine in machines[1:]:
        join(machine, machines[0])

    # Both CoreDNS pods start on the first machine, so the first drain after the API's outage needs current rules from every kube-proxy.
    others = [machine.name for machine in machines[1:]]
    kubectl("cordon", *others)
    install_network(machines)
    start_cloud(cloud_programs)
    eventually("CoreDNS is ready", lambda: kubectl("-n", "kube-system", "rollout", "status", "deployment/coredns", "--timeout=20s"))
    kubectl("uncordon", *others)

    for name in (machine.name for machine in machines):
        eventually(f"{name} is Ready", lambda name=name: condition(f"node/{name}", "Ready")["status"] == "True" and not get(f"node/{name}")["spec"].get("taints"))
    # Every machine runs the application, so every one takes its traffic.
    kubectl("label", "nodes", "--all", f"{EXCLUDED}-")

    kubectl("create", "-f", "-", stdin=(FILES / "workloads.yaml").read_text().replace("path: CLOUD", f"path: {CLOUD.resolve()}"))
    await_workloads()
    return machines
