"""One member and one node, ours or upstream's kubelet, each on a containerd of its own that is configured the same.

To be used inside network, mount and PID namespaces of its own: see `run`.
"""

import json
import os
from functools import partial
from pathlib import Path

from harness.api import Api, send
from harness.commands import run, spawn, succeeds
from harness.waiting import Waiter

ADDRESS = "172.30.0.10"
PODS = "/api/v1/namespaces/default/pods"
DEADLINE = 60
PROXY = Api("127.0.0.1:8001", DEADLINE)
WORK = Path("/run/rig")
# Pods mount it as a hostPath.
TRACE = WORK / "trace"
SOCKET = WORK / "containerd.sock"

CONTAINERD = f"""version = 2
root = "/var/lib/containerd"
state = "{WORK}/containerd"
grpc.address = "{SOCKET}"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/quorate/pause:1"
restrict_oom_score_adj = true
cni = {{bin_dir = "{WORK}/cni/bin", conf_dir = "{WORK}/cni/conf"}}
"""
BRIDGE = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [{"type": "bridge", "isDefaultGateway": True, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}],
}
# The kubelet refuses to start unless the kernel has these values, or it may set them.
KERNEL = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}

sh = partial(run, show_stderr=True)
until = Waiter(DEADLINE)


class Rig:
    ca = "/var/lib/member/pki/ca.crt"
    kubelet_kubeconfig = WORK / "kubeconfig"
    #: Further flags that both agents know.
    agent_flags = ()

    def __init__(self, side, logs):
        self.side, self.logs, self.processes = side, Path(logs), []

    def __enter__(self):
        self.isolate()
        quorate, images = os.environ["QUORATE_BIN"], os.environ["QUORATE_IMAGES"]
        os.environ.update(KUBECONFIG=f"{WORK}/kubeconfig", KUBECACHEDIR=f"{WORK}/cache")
        self.start_control_plane(quorate)
        (WORK / "containerd.toml").write_text(CONTAINERD)
        if self.side == "kubelet":
            (WORK / "cni/conf").mkdir(parents=True)
            (WORK / "cni/bin").symlink_to("/usr/lib/cni")
            (WORK / "cni/conf/pods.conflist").write_text(json.dumps(BRIDGE))
        self.start("containerd", "containerd", "--config", f"{WORK}/containerd.toml")
        until("containerd", lambda: SOCKET.exists() and succeeds("ctr", "-a", SOCKET, "version"))
        for image in ("pause", "busybox"):
            sh("ctr", "-a", SOCKET, "-n", "k8s.io", "images", "import", f"{images}/{image}.tar")
        until("the API", lambda: succeeds("kubectl", "get", "serviceaccount", "default"))
        self.start("proxy", "kubectl", "proxy", "--port=8001")
        self.agent = self.start_kubelet() if self.side == "kubelet" else self.start_node(quorate)
        until("a Ready node", lambda: succeeds("kubectl", "wait", "--for=condition=Ready", "node/one"))
        until("the node's server", self.node_answers)
        return self

    def __exit__(self, *_):
        # Everything else ends with the namespaces.
        for process in self.processes:
            process.kill()

    def isolate(self):
        # Data directories are on the disk, as in a real machine.
        for place in ("lib", "log"):
            (self.logs / place).mkdir()
            sh("mount", "--bind", self.logs / place, f"/var/{place}")
        sh("mount", "-t", "tmpfs", "tmpfs", "/run")
        TRACE.mkdir(parents=True)
        TRACE.chmod(0o777)
        (WORK / "resolv.conf").write_text("nameserver 172.30.0.1\n")
        sh("mount", "--bind", WORK / "resolv.conf", "/etc/resolv.conf")
        for command in ("link set lo up", "link add lan type bridge", f"address add {ADDRESS}/24 dev lan", "link set lan up",
                        "route add default via 172.30.0.1"):
            sh("ip", *command.split())

    def start(self, name, *words):
        self.processes.append(spawn(self.logs / f"{name}.log", *words))
        return self.processes[-1]

    def start_control_plane(self, quorate):
        self.member = self.start("member", quorate, "up", "--name=member", "--runtime=none", f"--listen={ADDRESS}:6443",
                                 "--data-dir=/var/lib/member", f"--kubeconfig={WORK}/kubeconfig", "--without=routes")

    def start_node(self, quorate):
        return self.start("node", quorate, "node", "--name=one", f"--join={ADDRESS}:6443", "--data-dir=/var/lib/node",
                          "--token", sh(quorate, "token", "create").strip(), f"--containerd-address={SOCKET}",
                          "--cgroup-root", os.environ["CGROUP"], "--endpoint-drain-delay=0s", "--eviction-hard=", *self.agent_flags)

    def start_kubelet(self):
        for setting, value in KERNEL.items():
            stand_in = WORK / setting.replace("/", ".")
            stand_in.write_text(f"{value}\n")
            sh("mount", "--bind", stand_in, f"/proc/sys/{setting}")
        (WORK / "kubelet.json").write_text(json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{SOCKET}",
            "authentication": {"x509": {"clientCAFile": self.ca}},
            "serverTLSBootstrap": True,
            "clusterDNS": ["10.96.0.10"],
            "clusterDomain": "cluster.local",
            "volumePluginDir": "/var/lib/plugins",
            "cgroupsPerQOS": False,
            "enforceNodeAllocatable": [],
            "failCgroupV1": False,
            "failSwapOn": False,
            "makeIPTablesUtilChains": False,
            "localStorageCapacityIsolation": False,
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {"memory.available": "1Mi"},
        }))
        return self.start("node", os.environ["KUBELET"], f"--config={WORK}/kubelet.json",
                          f"--kubeconfig={self.kubelet_kubeconfig}",
                          "--hostname-override=one", f"--node-ip={ADDRESS}", "--protect-kernel-defaults", *self.agent_flags)

    def node_answers(self):
        for request in sh("kubectl", "get", "csr", "-o", "name").split():
            succeeds("kubectl", "certificate", "approve", request)
        return succeeds("kubectl", "get", "--raw", "/api/v1/nodes/one/proxy/healthz")

    def send(self, method, path, body=None):
        return send(PROXY.connect(), method, path, body, check=False)

    def ask(self, method, path, body=None):
        return PROXY.call(method, path, body)
