"""Devices on real containers: upstream's sample device plugin and test driver, plugins and drivers that misbehave, and huge pages.

`devices.py CASE WORK-DIR` runs one case, in namespaces of its own (see `run`); without arguments it lists them.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from driver import Message
from harness.commands import succeeds
from outage import crash_and_await, kill_member, server, start_member, stop
from plugins import CDI, KUBELET, Driver, Plugin, ask, each
from rig import WORK, sh, until
from settings import (
    MIB,
    Machine,
    apply,
    await_event,
    await_field,
    await_running,
    field,
    pod,
    run_in,
)

SAMPLE = "example.com/resource"
GPU = "example.com/gpu"
RESOURCE_API = "resource.k8s.io/v1"
HEALTH = ".status.containerStatuses[0].allocatedResourcesStatus[0].resources[0]"


def wanting(resource: str, count: int | str = 1) -> dict:
    return {"resources": {"limits": {resource: count}}}


def await_amounts(resource: str, capacity: int | str, allocatable: int | str) -> None:
    def amounts() -> list[str | None]:
        status = json.loads(sh("kubectl", "get", "node", "one", "-o", "json"))["status"]
        return [status.get(kind, {}).get(resource) for kind in ("capacity", "allocatable")]

    until(f"{capacity} and {allocatable} of {resource}", lambda: amounts() == [str(capacity), str(allocatable)], 0.5)


def resources_of(name: str) -> Message:
    """The first container of a pod, from the pod-resources socket."""
    pods = map(Message, each(ask(KUBELET / "pod-resources/kubelet.sock", "/v1.PodResourcesLister/List"), 1))
    return Message(next(each(one, 3)[0] for one in pods if one.text(1) == name))


def restarts(name: str) -> str:
    return field(f"pod/{name}", ".status.containerStatuses[0].restartCount")


def use_containerd_2() -> None:
    os.environ["PATH"] = f"{os.environ['CONTAINERD_2']}:{os.environ['PATH']}"


def install_sample(machine: Machine, **env: str) -> dict[str, str]:
    """Starts the node, and the plugin as a DaemonSet. Returns the node's flags."""
    # The plugin has containers mount /tmp/Dev-N of the machine. The logs and our program may be under the /tmp that this hides.
    (WORK / "logs").mkdir()
    sh("mount", "--bind", machine.logs, WORK / "logs")
    (WORK / "quorate").touch()
    sh("mount", "--bind", machine.quorate, WORK / "quorate")
    sh("mount", "-t", "tmpfs", "tmpfs", "/tmp")
    machine.logs = WORK / "logs"
    machine.quorate = str(WORK / "quorate")

    root = WORK / "sample"
    (root / "tmp").mkdir(parents=True)
    shutil.copy(os.environ["SAMPLE_DEVICE_PLUGIN"], root / "plugin")
    oci = Path(__file__).parents[2] / "images/oci.py"
    sh(sys.executable, oci, WORK / "sample.tar", root, '{"Entrypoint": ["/plugin"]}', "docker.io/library/sample:1")
    flags = {"image_archives": f"{machine.images}/busybox.tar,{WORK}/sample.tar"}
    machine.node(**flags)
    paths = {"sockets": f"{KUBELET}/device-plugins", "cdi": "/var/run/cdi"}
    container = {"name": "plugin", "image": "sample:1", "env": [{"name": key, "value": value} for key, value in env.items()],
                 "volumeMounts": [{"name": name, "mountPath": path} for name, path in paths.items()]}
    spec = {"containers": [container], "volumes": [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]}
    labels = {"app": "sample"}
    apply("DaemonSet", "sample", "apps/v1", spec={"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}})
    await_amounts(SAMPLE, 2, 2)
    return flags


def sample_plugin(machine: Machine) -> None:
    """Each pod keeps its own device through a killed agent and a reboot, and a finished pod's goes to the next."""
    flags = install_sample(machine)
    init = {"name": "init", "image": "busybox:1", "command": ["sh", "-c", "ls /tmp"], **wanting(SAMPLE)}
    pod("first", container=wanting(SAMPLE), initContainers=[init])
    pod("second", container=wanting(SAMPLE))
    await_running("first", "second")
    pod("third", container=wanting(SAMPLE))
    held = {name: run_in(name, "ls /tmp") for name in ("first", "second")}
    assert sorted(held.values()) == ["Dev-1", "Dev-2"], held
    assert sh("kubectl", "logs", "first", "-c", "init").strip() == held["first"]

    def check(count: str) -> None:
        for name, device in held.items():
            until(f"{name} after {count} restarts", lambda name=name: restarts(name) == count and succeeds("kubectl", "exec", name, "--", "true"))
            await_field(f"pod/{name}", HEALTH, f'{{"health":"Healthy","resourceID":"{device}"}}')
            assert run_in(name, "ls /tmp") == device == Message(resources_of(name).get(2)).text(2)
        await_amounts(SAMPLE, 2, 2)

    check("0")
    machine.node(**flags)
    until("a new registration", lambda: "device plugin registered" in (machine.logs / f"node-{len(machine.processes) - 1}.log").read_text())
    check("0")
    machine.shut_down()
    (WORK / "boot_id").write_text("another boot\n")
    sh("mount", "--bind", WORK / "boot_id", "/proc/sys/kernel/random/boot_id")
    machine.node(**flags)
    check("1")
    assert field("pod/third", ".status.phase") == "Pending"
    sh("kubectl", "delete", "pod", "second")
    await_running("third")
    assert run_in("third", "ls /tmp") == held["second"]


def sample_plugin_with_cdi(machine: Machine) -> None:
    use_containerd_2()
    install_sample(machine, CDI_ENABLED="true")
    pod("user", container=wanting(SAMPLE))
    await_running("user")
    assert run_in("user", "test -b /tmp/$CDI_DEVICE && echo $CDI_DEVICE") == "CDI-Dev-1"


def runtime_without_cdi(machine: Machine) -> None:
    assert " 1.6." in sh("containerd", "--version"), "this case needs containerd 1.6 on the PATH"
    install_sample(machine, CDI_ENABLED="true")
    pod("user", container=wanting(SAMPLE))
    await_field("pod/user", ".status.containerStatuses[0].state.waiting.message", "but the runtime would ignore it")


def plugins_without_api(machine: Machine) -> None:
    """An agent that has never reached the API registers plugins, and restarts a container with its device."""
    machine.node(keep_pods=True)
    plugin = Plugin(GPU)
    plugin.list("A")
    pod("user", server("user"), wanting(GPU))
    await_running("user")
    stop(machine.agent)
    kill_member(machine)
    plugin.stop()

    machine.node(keep_pods=True)
    plugin = Plugin(GPU)
    plugin.list("AB")
    driver = Driver("one")
    until("the driver's registration", lambda: "NotifyRegistrationStatus" in driver.calls)
    crash_and_await("user")
    assert "PreStartContainer" in plugin.calls and Message(resources_of("user").get(2)).text(2) == "a"

    start_member(machine)
    await_amounts(GPU, 2, 2)


def faulty_plugins(machine: Machine) -> None:
    machine.node()
    hung, plugin = Plugin("example.com/hung", in_registry=True), Plugin(GPU)
    hung.hanging.add("Allocate")
    hung.list("X")
    plugin.list("AAb")
    await_amounts("example.com/hung", 1, 1)
    pod("stuck", container=wanting("example.com/hung"))
    await_amounts(GPU, 2, 1)
    await_event("node/one", 'lists the ids ["a"] twice')
    pod("user", container=wanting(GPU))
    await_running("user")
    assert run_in("user", "head -c 1 /dev/gpu >/dev/null && echo $IDS") == "a"
    assert plugin.calls == ["GetDevicePluginOptions", "Allocate", "PreStartContainer"], plugin.calls
    plugin.list("ab")
    await_field("pod/user", HEALTH + ".health", "Unhealthy")

    plugin.stop()
    await_event("node/one", f"the device plugin for {GPU} has stopped")
    await_field("pod/user", HEALTH + ".health", "Unknown")
    await_amounts(GPU, 2, 0)
    pod("early", container=wanting(GPU), nodeName="one")
    await_event("pod/early", f"no device plugin for {GPU} is running")
    again = Plugin(GPU)
    again.list("AB")
    await_running("early")
    assert (run_in("early", "echo $IDS"), restarts("user")) == ("b", "0")

    await_event("pod/stuck", "Allocate: no answer within 30 s")
    sh("kubectl", "delete", "pod", "stuck", "--timeout=20s")
    hung.stop()
    again.stop()


def pod_with_claim(name: str, script: str = "exec sleep 1000", device: str = "gpu-0", node: str = "one") -> None:
    """Binds the pod, and allocates its claim, without the scheduler."""
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu"}}
    apply("ResourceClaim", name, RESOURCE_API, spec={"devices": {"requests": [request]}})
    pod(name, script, {"resources": {"claims": [{"name": "own"}]}}, nodeName=node, restartPolicy="Never",
        resourceClaims=[{"name": "own", "resourceClaimName": name}])
    await_event(f"pod/{name}", f"ResourceClaim {name} is not allocated")
    result = {"request": "gpu", "driver": Driver.NAME, "pool": "one", "device": device}
    consumer = {"resource": "pods", "name": name, "uid": field(f"pod/{name}", ".metadata.uid")}
    status = {"allocation": {"devices": {"results": [result]}}, "reservedFor": [consumer]}
    sh("kubectl", "patch", "resourceclaim", name, "--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))


def claims(machine: Machine) -> None:
    use_containerd_2()
    machine.node()
    for name in (Driver.NAME, "uninstalled.example.com"):
        pool = {"name": "one", "generation": 1, "resourceSliceCount": 1}
        apply("ResourceSlice", name, RESOURCE_API, spec={"driver": name, "nodeName": "one", "pool": pool, "devices": [{"name": "gpu-0"}, {"name": "gpu-1"}]})
    pod_with_claim("user")
    await_event("pod/user", f"DRA driver {Driver.NAME} is not registered")
    old = Driver("old.sock")
    await_running("user")
    assert run_in("user", "echo $CLAIM") == "user"
    claim = Message(resources_of("user").get(5))
    assert (claim.text(2), claim.text(3), Message(claim.get(4)).text(4)) == ("user", "default", "gpu-0")
    old.report_unhealthy("too hot", 10)
    await_field("pod/user", HEALTH, '"health":"Unhealthy","message":"too hot"')
    await_field("pod/user", HEALTH + ".health", "Unknown")

    # A finished pod's claim is deallocated, so its phase must wait for the driver.
    new = Driver("new.sock")
    new.failing.add("NodeUnprepareResources")
    until("the second instance", lambda: "NotifyRegistrationStatus" in new.calls)
    old.stop()
    pod_with_claim("job", "true", "gpu-1")
    await_event("pod/job", "NodeUnprepareResources: rpc error")
    await_field("pod/job", ".status.containerStatuses[0].state.terminated.reason", "Completed")
    assert field("pod/job", ".status.phase") in ("Pending", "Running")
    new.failing.clear()
    await_field("pod/job", ".status.phase", "Succeeded")

    machine.crash()
    sh("kubectl", "delete", "pod", "user", "--force")
    assert (CDI / "user.json").exists()
    machine.node()
    until("no prepared claim", lambda: not list(CDI.iterdir()))
    await_event("node/one", "the DRA driver uninstalled.example.com has not run for 30 s")
    assert field("resourceslices", ".items[*].spec.driver") == Driver.NAME
    new.stop()
    until("no slice", lambda: not field("resourceslices", ".items[*].spec.driver"), 1)


def claims_at_shutdown(machine: Machine) -> None:
    """A pod that the shutdown fails keeps its claim until the driver has unprepared it."""
    use_containerd_2()
    machine.node(shutdown_grace_period="4s")
    driver = Driver("old.sock")
    pod_with_claim("job", "sleep 1000")
    await_running("job")
    driver.failing.add("NodeUnprepareResources")
    machine.shut_down()
    assert "NodeUnprepareResources" in driver.calls and field("pod/job", ".status.phase") == "Running"
    driver.failing.clear()
    machine.node()
    await_field("pod/job", ".status.phase", "Failed")
    assert not list(CDI.iterdir())


def claims_of_upstream_driver(machine: Machine) -> None:
    use_containerd_2()
    machine.node()
    (KUBELET / "plugins" / Driver.NAME).mkdir()
    driver = machine.start("driver", os.environ["DRA_TEST_DRIVER"], "kubelet-plugin", f"--drivername={Driver.NAME}", "--node-name=one")
    await_field("resourceslices", ".items[*].spec.driver", Driver.NAME)
    pod_with_claim("user", device="device-00")
    await_running("user")
    assert run_in("user", "echo $claim_user_gpu") == "true"
    assert Message(Message(resources_of("user").get(5)).get(4)).text(4) == "device-00"
    # Only a pod's status names the claim from its template, and the one for its extended resources.
    apply("DeviceClass", "gpu", RESOURCE_API, spec={"extendedResourceName": GPU})
    apply("ResourceClaimTemplate", "gpu", RESOURCE_API, spec={"spec": {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}}})
    pod("generated", container={"resources": {"claims": [{"name": "own"}]}}, resourceClaims=[{"name": "own", "resourceClaimTemplateName": "gpu"}])
    pod("extended", container=wanting(GPU))
    await_running("generated", "extended")
    assert all("claim_" in run_in(name, "env") for name in ("generated", "extended"))
    machine.node()
    sh("kubectl", "delete", "pod", "user", "generated", "extended", "--timeout=60s")
    until("no prepared claim", lambda: not list(CDI.iterdir()))
    # Its sockets stay behind.
    driver.kill()
    until("no slice", lambda: not field("resourceslices", ".items[*].spec.driver"), 1)


def huge_pages(machine: Machine) -> None:
    """The machine only seems to have a pool, since that is not a setting of this namespace."""
    (WORK / "pages").write_text("4\n")
    sh("mount", "--bind", WORK / "pages", "/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages")
    machine.node()
    await_amounts("hugepages-2Mi", "8Mi", "8Mi")
    container = {"resources": {"limits": {"hugepages-2Mi": "6Mi", "memory": "64Mi"}}, "volumeMounts": [{"name": "pages", "mountPath": "/pages"}]}
    pod("user", container=container, volumes=[{"name": "pages", "emptyDir": {"medium": "HugePages"}}])
    pod("plain")
    await_running("user", "plain")
    assert "pagesize=2M" in run_in("user", "grep '/pages hugetlbfs' /proc/mounts")
    for name, limit in (("user", 6 * MIB), ("plain", 0)):
        groups = f"{os.environ['CGROUP']}/kubepods/*/pod{field(f'pod/{name}', '.metadata.uid')}"
        root = Path("/sys/fs/cgroup")
        files = [*root.glob(f"hugetlb/{groups}/hugetlb.2MB.limit_in_bytes"), *root.glob(f"unified/{groups}/hugetlb.2MB.max"),
                 *root.glob(f"{groups}/hugetlb.2MB.max")]
        assert [int(file.read_text()) for file in files] == [limit], files
    pod("greedy", container=container | {"volumeMounts": []}, nodeName="one")
    await_field("pod/greedy", ".status.reason", "OutOfhugepages-2Mi")
    sh("kubectl", "delete", "pod", "user")
    until("no mount", lambda: "empty-dir/pages" not in Path("/proc/mounts").read_text())


def by_hand_and_simulated(machine: Machine) -> None:
    machine.start("nodes", machine.quorate, "node", "--simulated-nodes=1", "--name=sim", f"--simulated-devices={GPU}=8",
                  "--kubeconfig", WORK / "kubeconfig")
    machine.node()
    pod("simulated", container=wanting(GPU, 8))
    pod_with_claim("claimant", node="sim-0")
    await_running("simulated", "claimant")
    for amount in ("3", None):
        patch = {"status": {"capacity": {"example.com/dongle": amount}}}
        sh("kubectl", "patch", "node", "one", "--subresource=status", "--type=merge", "-p", json.dumps(patch))
        until(f"{amount} dongles", lambda amount=amount: field("node/one", r".status.allocatable.example\.com/dongle") == (amount or ""), 0.5)
        if amount:
            pod("real", container=wanting("example.com/dongle", 3))
            await_running("real")


CASES = {case.__name__: case for case in (sample_plugin, sample_plugin_with_cdi, runtime_without_cdi, faulty_plugins, claims,
                                          claims_at_shutdown, claims_of_upstream_driver, plugins_without_api, huge_pages, by_hand_and_simulated)}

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
