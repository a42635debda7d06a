"""Linux namespaces, and the cgroups that outlive them. Needs root."""

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from .commands import run

CLONE_NEWNET = 0x40000000
CGROUP_ROOT = Path("/sys/fs/cgroup")


def run_isolated(*arguments: str | Path, variables: dict[str, str], cwd: str | None = None) -> int:
    """Runs a Python script in namespaces with which its processes, mounts and interfaces end. Returns its exit status."""
    # The caller's cleanup must run after SIGTERM too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
    return subprocess.call([*unshare, sys.executable, "-B", *arguments], cwd=cwd, env=os.environ | variables)


def loopback_up() -> None:
    run("ip", "link", "set", "lo", "up")


@contextlib.contextmanager
def in_network(namespace: str) -> Iterator[None]:
    """Moves this thread into the network namespace at that path. Sockets that it opens meanwhile stay there."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as home, open(namespace) as target:
        assert libc.setns(target.fileno(), CLONE_NEWNET) == 0, f"cannot enter {namespace}"
        try:
            yield
        finally:
            libc.setns(home.fileno(), CLONE_NEWNET)


def cgroups(pattern: str) -> list[Path]:
    """The matching top-level cgroups, under cgroup v2 or in each hierarchy of v1."""
    return [*CGROUP_ROOT.glob(pattern), *CGROUP_ROOT.glob(f"*/{pattern}")]


def remove_cgroups(pattern: str) -> bool:
    """A probe for a `Waiter`: it raises OSError until the kernel has killed the processes in them."""
    for root in cgroups(pattern):
        for folder, _, _ in os.walk(root, topdown=False):
            os.rmdir(folder)
    return not cgroups(pattern)
