"""What operators see of members whose paths half fail: partial_faults.py QUORATE IMAGES (as root)"""

import json
import subprocess

from lan import PATIENCE, Machine, eventually, kubectl, lan, run


def drop(machine, *matches):
    rules = "".join(f"{match} drop; " for match in matches)
    machine.run("nft -f -", stdin=f"table ip fault {{ chain in {{ type filter hook input priority 0; {rules}}}; }}\n")


def output(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE, check=False).stdout


class Cluster:
    def __init__(self, quorate):
        self.quorate = quorate
        self.machines = [Machine(number, quorate) for number in (1, 2, 3)]
        members = ",".join(f"{machine.name}={machine.addresses[0]}:2380" for machine in self.machines)
        run(quorate, "pki", "create", "--dir", "pki")

        for machine in self.machines:
            name = machine.name
            own = machine.addresses[0]
            run(quorate, "kubeconfig", "--pki-dir", "pki", "--server", f"https://{own}:6443", "--out", f"{name}.kubeconfig")
            flags = f"--name {name} --zone {name} --data-dir {name} --pki-dir pki --listen {own}:6443 --listen-peer {own}:2380"
            machine.spawn("server", *flags.split(), "--initial-members", members, "--without", "scheduler,controllers")

    def status(self, machine, *flags):
        return output(self.quorate, "status", at(machine), *flags)

    def healthy(self):
        """The machines, the leader first."""
        first = self.machines[0]
        status = json.loads(kubectl(at(first), "get", "--raw", "/quorate/v1/status"))
        if any(member["problem"] or member["unreachable"] for member in status["members"]) or len(endpoints(first)) < 3:
            return None
        return sorted(self.machines, key=lambda machine: machine.name != status["leader"])


def at(machine):
    return f"--kubeconfig={machine.name}.kubeconfig"


def endpoints(machine):
    return set(kubectl(at(machine), "get", "endpointslice/kubernetes", "-o", "jsonpath={..addresses[*]}").split())


def leader_takes_no_connections(cluster):
    leader, one, other = eventually("all are ready", cluster.healthy)
    path = f"connections from {one.name} to {leader.name} at {leader.addresses[0]}:2380 fail"
    drop(leader, "tcp dport 2380")

    eventually("the others write", lambda: kubectl(at(one), "label", "--overwrite", "namespace/default", "fault=inbound"))
    eventually("the Service avoids it", lambda: endpoints(one) == {one.addresses[0], other.addresses[0]})
    eventually("the status names the path", lambda: path in cluster.status(one))
    eventually("so does /readyz", lambda: path in output("kubectl", at(leader), "get", "--raw", "/readyz/etcd"))
    assert kubectl(at(leader), "get", "--raw", "/livez") == "ok"

    metrics = kubectl(at(one), "get", "--raw", "/metrics")
    assert f'store_member_ready{{member="{leader.name}"}} 0' in metrics
    assert f'store_path_broken{{from="{one.name}",to="{leader.name}"}} 1' in metrics
    assert f'store_path_broken{{from="{leader.name}"' not in metrics

    refusal = cluster.status(one, "--can-lose", other.name)
    assert "cannot lose" in refusal, refusal
    assert path in refusal, refusal
    assert cluster.status(one, "--can-lose", leader.name).startswith("yes")
    leader.run("nft delete table ip fault")


def followers_do_not_reach_each_other(cluster):
    leader, one, other = eventually("all are ready", cluster.healthy)
    drop(one, f"ip saddr {other.addresses[0]}")

    eventually("the leader must stay", lambda: "no connected quorum" in cluster.status(leader, "--can-lose", leader.name))
    assert cluster.status(leader, "--can-lose", one.name).startswith("yes")
    assert len(endpoints(leader)) == 3
    one.run("nft delete table ip fault")


def leader_api_is_blocked(cluster):
    leader, one, other = eventually("all are ready", cluster.healthy)
    drop(leader, "tcp dport 6443")

    eventually("the status names the port", lambda: f"{leader.name} is not ready: the other members cannot" in cluster.status(one))
    eventually("the Service avoids it", lambda: endpoints(one) == {one.addresses[0], other.addresses[0]})
    eventually("another leads", lambda: cluster.status(one).startswith((f"leader {one.name}", f"leader {other.name}")))
    leader.run("nft delete table ip fault")


if __name__ == "__main__":
    with lan() as (_, programs):
        members = Cluster(programs[0])
        leader_takes_no_connections(members)
        followers_do_not_reach_each_other(members)
        leader_api_is_blocked(members)
        eventually("all are ready", members.healthy)
