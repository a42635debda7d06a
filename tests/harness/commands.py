"""Commands that run to their end, and processes that write to a log. Each word is converted with `str`."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any


class CommandFailed(AssertionError):
    """A command exited with a status other than 0."""


def setting(name: str, default: int, least: int = 1) -> int:
    """A number from the environment, where make puts the variables of its command line."""
    text = os.environ.get(name) or str(default)
    if not text.isdecimal() or int(text) < least:
        sys.exit(f"{name}={text}: expected a whole number of at least {least}")
    return int(text)


def attempt(
    *words: object, stdin: str | None = None, timeout: float | None = None, show_stderr: bool = False
) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail. With `show_stderr`, its stderr is the test's and is not captured."""
    command = [str(word) for word in words]
    stderr = None if show_stderr else subprocess.PIPE
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, stderr=stderr, text=True, timeout=timeout, check=False)


def succeeds(*words: object, stdin: str | None = None) -> bool:
    return attempt(*words, stdin=stdin).returncode == 0


def run(*words: object, stdin: str | None = None, timeout: float | None = None, show_stderr: bool = False) -> str:
    """The stdout of a command that must succeed."""
    done = attempt(*words, stdin=stdin, timeout=timeout, show_stderr=show_stderr)
    if done.returncode:
        raise CommandFailed(f"{' '.join(done.args)} exited with {done.returncode}: {done.stdout}{done.stderr or ''}".strip())
    return done.stdout


def spawn(log: str | Path, *words: object, append: bool = False, **options: Any) -> subprocess.Popen[bytes]:
    """Starts a process whose stdout and stderr go to `log`. The options are those of `Popen`."""
    with open(log, "ab" if append else "wb") as output:
        return subprocess.Popen([str(word) for word in words], stdout=output, stderr=output, **options)


@contextlib.contextmanager
def running(log: str | Path, *words: object, append: bool = False) -> Iterator[subprocess.Popen[bytes]]:
    """Spawns a process, and kills it at the end of the block."""
    with spawn(log, *words, append=append) as process:
        try:
            yield process
        finally:
            process.kill()
