"""Moves a running cluster from etcd and upstream's control plane to `quorate server`, as docs/cluster/migration.md says.

Its kubelet and its pods must go on without a restart.
"""

import json
import os
import shutil
import sys
from pathlib import Path

from harness.commands import succeeds
from rig import WORK, Rig, sh, until

PEERS = Path(__file__).parent.parent / "peers"
OLD, PKI, DATA = Path("/var/lib/old"), WORK / "pki", Path("/var/lib/member")
API, ETCD = "127.0.0.1:6443", "127.0.0.1:2379"


def issue(name, subject):
    sh("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
       "-CA", PKI / "ca.crt", "-CAkey", PKI / "ca.key", "-keyout", PKI / f"{name}.key", "-out", PKI / f"{name}.crt",
       "-subj", subject, "-addext", "basicConstraints=critical,CA:false", "-addext", "extendedKeyUsage=clientAuth")
    return {"client-certificate": f"{PKI}/{name}.crt", "client-key": f"{PKI}/{name}.key"}


def write_kubeconfig(path, user):
    path.write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "old",
        "clusters": [{"name": "old", "cluster": {"server": f"https://{API}", "certificate-authority": f"{PKI}/ca.crt"}}],
        "users": [{"name": "old", "user": user}],
        "contexts": [{"name": "old", "context": {"cluster": "old", "user": "old"}}],
    }))


class Upstream(Rig):
    ca = f"{PKI}/ca.crt"
    kubelet_kubeconfig = WORK / "kubelet.conf"

    def start_control_plane(self, _quorate):
        sh(PEERS / "pki", PKI)
        write_kubeconfig(WORK / "kubeconfig", issue("admin", "/O=system:masters/CN=admin"))
        write_kubeconfig(self.kubelet_kubeconfig, issue("node", "/O=system:nodes/CN=system:node:one"))
        os.environ.update(
            PKI=str(PKI), API_PORT="6443", ETCD_SERVERS=f"http://{ETCD}", ALL_PARTS="yes", ETCDCTL_API="3",
            ETCD_PORT="2379", ETCD_PEER_PORT="2380",
            FLAGS=f"--kubelet-client-certificate={PKI}/admin.crt --kubelet-client-key={PKI}/admin.key "
                  "--kubelet-preferred-address-types=InternalIP --shutdown-watch-termination-grace-period=1s",
            CONTROLLER_FLAGS=f"--cluster-signing-cert-file={PKI}/ca.crt --cluster-signing-key-file={PKI}/ca.key")
        self.etcd = self.start("etcd", f"{os.environ['PEERS_BIN']}/etcd", "--data-dir=/var/lib/etcd",
                               f"--listen-client-urls=http://{ETCD}", f"--advertise-client-urls=http://{ETCD}")
        self.upstream = self.start("upstream", PEERS / "serve", OLD)

    def migrate(self):
        quorate, snapshot = os.environ["QUORATE_BIN"], "/var/lib/etcd.db"
        self.upstream.terminate()
        self.upstream.wait()
        sh("etcdctl", "--endpoints", ETCD, "snapshot", "save", snapshot)
        self.etcd.terminate()
        sh(quorate, "snapshot", "restore", snapshot, "--for", "server", "--data-dir", DATA, "--name", "a")
        sh(quorate, "pki", "create", "--dir", DATA / "pki")
        for old, new in (("ca.crt", "ca.crt"), ("ca.key", "ca.key"), ("account.key", "sa.key")):
            shutil.copyfile(PKI / old, DATA / "pki" / new)
        sh("openssl", "pkey", "-in", PKI / "account.key", "-pubout", "-out", DATA / "pki/sa.pub")
        self.start("member", quorate, "server", "--name=a", f"--data-dir={DATA}", f"--listen={API}",
                   "--service-cidr=10.96.0.0/16", "--without=routes")
        until("the new API", lambda: succeeds("kubectl", "get", "--raw", "/readyz"))


def get(what, path):
    return sh("kubectl", "get", *what.split(), "-o", f"jsonpath={path}")


def containers():
    return set(get("pods", "{range .items[*]}{.metadata.uid}/{..containerID}/{..restartCount} {end}").split())


def settled(workload):
    sh("kubectl", "rollout", "status", workload, "--timeout=60s")


with Upstream(*sys.argv[1:]) as rig:
    template = {"metadata": {"labels": {"app": "x"}}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [
        {"name": "c", "image": "busybox:1", "command": ["sh", "-c", "echo started; sleep 1000"]}]}}
    workloads = ["deployment/deployment", "statefulset/statefulset", "daemonset/daemonset"]
    for workload in workloads:
        kind = workload.split("/")[0]
        template["metadata"]["labels"]["app"] = kind
        rig.ask("POST", f"/apis/apps/v1/namespaces/default/{kind}s",
                {"metadata": {"name": kind}, "spec": {"selector": {"matchLabels": {"app": kind}}, "template": template}})
        settled(workload)
    before = containers()
    token = sh("kubectl", "exec", "statefulset-0", "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token")
    lease = "lease/one -n kube-node-lease --ignore-not-found", "{.spec.renewTime}"
    until("the kubelet's first Lease", lambda: get(*lease))
    rig.migrate()

    renewed = get(*lease)
    until("the kubelet's Lease", lambda: get(*lease) != renewed)
    sh("kubectl", "scale", "--replicas=2", *workloads[:2])
    for workload in workloads:
        settled(workload)
    after = containers()
    assert len(before) == 3 and before < after and len(after) == 5, (before, after)
    assert sh("kubectl", "logs", "statefulset-0") == "started\n"
    assert sh("kubectl", "exec", "statefulset-0", "--", "echo", "moved") == "moved\n"
    write_kubeconfig(WORK / "pod.conf", {"token": token})
    assert "system:serviceaccount:default:default" in sh("kubectl", f"--kubeconfig={WORK}/pod.conf", "auth", "whoami")
    assert rig.agent.poll() is None
    print("migration: the kubelet and its 3 pods went on, with their tokens, and 2 more pods started")
