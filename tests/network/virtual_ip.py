"""Three members share an address, whose silences are printed: virtual_ip.py QUORATE IMAGES (as root)"""

import json
import signal
import socket
import time
from pathlib import Path

from lan import PATIENCE, Machine, eventually, kubectl, lan, run

ADDRESS = "172.30.0.100"


def holders(machines: list[Machine]) -> list[Machine]:
    return [machine for machine in machines if f" {ADDRESS}/" in machine.run("ip -4 -o address")]


def serving() -> str:
    return str(json.loads(kubectl("get", "--raw", "/quorate/v1/status"))["member"])


def await_answer() -> float:
    began = time.monotonic()
    while time.monotonic() < began + PATIENCE:
        try:
            socket.create_connection((ADDRESS, 6443), 0.05).close()
            return time.monotonic() - began
        except OSError:
            time.sleep(0.01)
    raise AssertionError("the address does not answer")


def main(quorate: str) -> None:
    machines = [Machine(number, quorate) for number in (1, 2, 3)]
    members = ",".join(f"{machine.name}={machine.addresses[0]}:2380" for machine in machines)
    run(quorate, "pki", "create", "--dir", "pki")
    run(quorate, "kubeconfig", "--pki-dir", "pki", "--server", f"https://{ADDRESS}:6443", "--out", "kubeconfig")

    def start(machine: Machine, address: str = ADDRESS) -> None:
        own = machine.addresses[0]
        flags = f"--name {machine.name} --data-dir {machine.name} --pki-dir pki --listen {own}:6443 --listen-peer {own}:2380"
        machine.spawn("server", *flags.split(), "--initial-members", members, "--virtual-ip", address)

    for address, why in [("10.1.1.1", "no interface of this machine is in its subnet"), ("172.30.0.11", "this machine's own")]:
        start(machines[0], address)
        assert machines[0].process and machines[0].process.wait(PATIENCE) == 1
        assert why in Path("n1.log").read_text()
    for machine in machines:
        start(machine)

    def settled() -> Machine | None:
        found = holders(machines)
        is_whole = run(quorate, "status").count("follower") == 2
        return found[0] if is_whole and len(found) == 1 and serving() == found[0].name else None

    for fault in ("power loss", "kill", "pause", "shutdown"):
        leader = eventually("one member has the address", settled)
        assert leader.process
        if fault == "power loss":
            run("ip", "link", "set", leader.name, "nomaster")
        if fault == "pause":
            leader.process.send_signal(signal.SIGSTOP)
        else:
            leader.stop(signal.SIGTERM if fault == "shutdown" else signal.SIGKILL)
        if fault != "pause":
            print(f"after a {fault}, the address answers in {await_answer():.2f} s", flush=True)
        eventually(f"the address leaves after a {fault}", lambda leader=leader: leader not in holders(machines))
        eventually("another member serves it", lambda leader=leader: serving() != leader.name)
        run("ip", "link", "set", leader.name, "master", "lan")
        if fault == "pause":
            leader.process.send_signal(signal.SIGCONT)
        else:
            start(leader)
    eventually("one member has the address", settled)


if __name__ == "__main__":
    with lan() as (_, programs):
        main(programs[0])
