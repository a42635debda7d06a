"""Child processes with their logs, and waiting for a condition."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

DEADLINE = float(os.environ.get("QUORATE_AWAIT_SECONDS", "60"))
T = TypeVar("T")


def wait(what: str, probe: Callable[[], T | None], deadline: float = DEADLINE) -> T:
    """Repeats a probe until it returns a true value. It may fail an assertion or a connection meanwhile."""
    end, last = time.monotonic() + deadline, ""
    while time.monotonic() < end:
        try:
            if found := probe():
                return found
        except (AssertionError, OSError) as error:
            last = f": {error}"
        time.sleep(0.05)
    raise TimeoutError(f"timed out waiting for {what}{last}")


def run(*words: Any) -> str:
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(map(str, words))}: {done.stderr}"
    return done.stdout


class Processes:
    """Kills what it has started when it is closed."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.children: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, *words: Any) -> subprocess.Popen[bytes]:
        with (self.home / f"{name}.log").open("wb") as log:
            child = subprocess.Popen([str(word) for word in words], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.children.append(child)
        return child

    def log(self, name: str) -> str:
        return (self.home / f"{name}.log").read_text(errors="replace")

    def close(self) -> None:
        for child in self.children:
            child.kill()
        for child in self.children:
            child.wait()
