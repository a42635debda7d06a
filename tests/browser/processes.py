"""Child processes with their logs, and waiting for a condition."""

import os
import subprocess
from pathlib import Path
from typing import Any

from harness.commands import spawn
from harness.waiting import Waiter

DEADLINE = float(os.environ.get("QUORATE_AWAIT_SECONDS", "60"))

wait = Waiter(DEADLINE, pause=0.05, tolerate=(AssertionError, OSError))


class Processes:
    """Kills what it has started when it is closed."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.children: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, *words: Any) -> subprocess.Popen[bytes]:
        child = spawn(self.home / f"{name}.log", *words, stdin=subprocess.DEVNULL)
        self.children.append(child)
        return child

    def log(self, name: str) -> str:
        return (self.home / f"{name}.log").read_text(errors="replace")

    def close(self) -> None:
        for child in self.children:
            child.kill()
        for child in self.children:
            child.wait()
