"""Simulated machines, and the processes that run on them."""

import random
from collections.abc import Callable
from contextvars import Context, ContextVar
from dataclasses import dataclass
from typing import Any, Literal

from harness.native._core import Clock, Processor

State = Literal["running", "paused", "dead"]

# The simulated process whose code is running. Every handle, task and callback of a process has this
# variable set in its context. None stands for the harness itself: clients, nemesis and runner.
PROCESS: ContextVar[Process | None] = ContextVar("simulated_process", default=None)


class Machine:
    """A machine: its processes share its power, clock and IP address."""

    def __init__(self, name: str, ip: str, clock: Clock) -> None:
        self.name = name
        self.ip = ip
        self.clock = clock
        self.powered = True
        self.processes: dict[str, Process] = {}

    def alive(self) -> list[Process]:
        """Return the processes that are running or paused."""
        return [p for p in self.processes.values() if p.state != "dead"]


@dataclass
class Listener:
    """A port on which a process accepts connections, with the protocol factory to call."""

    process: Process
    factory: Callable[[], Any]
    context: Context


class Process(Processor):
    """One incarnation of a simulated process. A restart creates a new one with `life` incremented.

    A dead process's tasks and callbacks stay referenced, but are not run, until the simulation is
    torn down. Dropping the last reference to a suspended coroutine would run its `finally` blocks.
    """

    def __init__(self, name: str, machine: Machine, life: int, seed: str) -> None:
        super().__init__(machine.clock, name)
        self.name = name
        self.machine = machine
        self.life = life
        self.rng = random.Random(f"{seed}/process/{name}/{life}")
        self.entropy = random.Random(f"{seed}/entropy/{name}/{life}")
        self.state = "running"
        self.context = Context()
        self.context.run(PROCESS.set, self)
        self.connections: dict[int, Any] = {}  # connection ends, by number
        self.listeners: dict[int, Listener] = {}
        self.holds: list[Any] = []  # references that prevent garbage collection

    @property
    def state(self) -> State:
        return self._state

    @state.setter
    def state(self, state: State) -> None:
        self._state, self.runs = state, state == "running"

    def __repr__(self) -> str:
        return f"{self.name}#{self.life}"
