"""The parts of a simulation's processes: nodes, log replicas and snapshotters."""

from collections.abc import Iterator
from typing import NamedTuple

from harness.simulation.process import PROCESS, Process


class _Started[T](NamedTuple):
    process: Process
    component: T


class Components[T]:
    """The components of one kind. A restarted process replaces its earlier components."""

    def __init__(self) -> None:
        self._started: list[_Started[T]] = []

    def add(self, component: T) -> None:
        """Add a component of the simulated process that is executing."""
        process = PROCESS.get()
        assert process is not None, "components are created by their processes"
        self._started = [each for each in self._started if each.process.state != "dead"]
        self._started.append(_Started(process, component))

    def __iter__(self) -> Iterator[tuple[str, T]]:
        """Yield the name of each running or paused process, with its component."""
        for process, component in self._started:
            if process.state != "dead":
                yield process.name, component
