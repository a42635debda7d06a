"""One feature at one size, on a new control plane: what its work costs, and what one more change costs then."""

import resource
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from control_plane import ControlPlane, until
from harness import commands

CHANGES = 5
#: Longer than our controllers and upstream's collect changes before they write.
WINDOW_SECONDS = 1.2
#: A control plane that uses less of a core has settled. Upstream's never gets below ours with 300 idle nodes.
QUIET_CORES, UPSTREAM_QUIET_CORES = 0.1, 0.4


@dataclass
class Cost:
    #: Seconds of CPU.
    work: float = 0
    change: float | None = None
    #: What the work has added to the heaps.
    megabytes: float = 0


class Trial:
    def __init__(self, plane: ControlPlane) -> None:
        self.plane = plane
        self.cost = Cost()
        self.command_seconds = 0.0

    def quorate(self, *words: object) -> str:
        """Runs one of our commands, whose CPU counts too."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        output = commands.run(self.plane.quorate, *words, f"--kubeconfig={self.plane.kubeconfig}")
        after = resource.getrusage(resource.RUSAGE_CHILDREN)

        self.command_seconds += after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        return output

    def cpu_seconds(self) -> float:
        return self.plane.cpu_seconds() + self.command_seconds

    def busy_cores(self) -> float:
        before = self.cpu_seconds()
        time.sleep(WINDOW_SECONDS)
        return (self.cpu_seconds() - before) / WINDOW_SECONDS

    def settle(self) -> None:
        quiet = UPSTREAM_QUIET_CORES if self.plane.is_upstream else QUIET_CORES
        until("an idle control plane", lambda: self.busy_cores() < quiet, pause=0)

    def idle_cores(self) -> float:
        self.settle()
        return statistics.median(self.busy_cores() for _ in range(3))

    @contextmanager
    def measured(self, costs: list[float], idle_cores: float) -> Iterator[None]:
        """Includes all that follows from the block, but not what the control plane would have used anyway."""
        cpu, began = self.cpu_seconds(), time.monotonic()
        yield
        self.settle()
        costs.append(max(self.cpu_seconds() - cpu - idle_cores * (time.monotonic() - began), 0))

    @contextmanager
    def work(self) -> Iterator[None]:
        costs: list[float] = []
        idle_cores = self.idle_cores()
        megabytes = self.plane.megabytes()
        with self.measured(costs, idle_cores):
            yield

        [self.cost.work] = costs
        self.cost.megabytes = self.plane.megabytes() - megabytes

    def changes(self) -> Iterator[int]:
        """The body of a loop over this makes one change."""
        costs: list[float] = []
        idle_cores = self.idle_cores()
        for turn in range(CHANGES):
            with self.measured(costs, idle_cores):
                yield turn
        self.cost.change = statistics.median(costs)
