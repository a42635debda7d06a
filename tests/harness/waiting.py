"""Waiting for a condition with a deadline."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

T = TypeVar("T")


@dataclass(frozen=True)
class Waiter:
    """A test's way to wait: `until = Waiter(60)`, then `until("the pod", is_running)`. Times are in seconds."""

    deadline: float
    pause: float = 0.1
    #: The exceptions of a probe that mean "not yet".
    tolerate: tuple[type[Exception], ...] = ()

    def __call__(self, what: str, probe: Callable[[], T | None], pause: float | None = None) -> T:
        """Repeats the probe until it returns a true value, and returns that."""
        end = time.monotonic() + self.deadline
        while True:
            try:
                if found := probe():
                    return found
                last = repr(found)
            except self.tolerate as error:
                last = f"{type(error).__name__}: {error}"

            if time.monotonic() >= end:
                raise AssertionError(f"not within {self.deadline:g} s: {what}; last seen {last}")
            time.sleep(self.pause if pause is None else pause)
