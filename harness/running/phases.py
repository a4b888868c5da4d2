"""The phases of a run, in order."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from harness.redis.application.running.phase import apply
from harness.redis.drivers.phase import call
from harness.running.asking import ask_nodes
from harness.running.auditing import audit, look_for_crashes
from harness.running.context import RunContext
from harness.running.driving import drive, play, read_again
from harness.running.healing import heal
from harness.running.starting import connect, prepare, start

Phase = Callable[[RunContext], Awaitable[None]]
PHASES: Final[Sequence[Phase]] = (
    start, prepare, connect, drive, heal, read_again, ask_nodes, audit, look_for_crashes,
)  # fmt: skip
APPLICATION: Final[Sequence[Phase]] = (
    start, prepare, apply, ask_nodes, audit, look_for_crashes,
)  # fmt: skip
DRIVEN: Final[Sequence[Phase]] = tuple(call if each is apply else each for each in APPLICATION)
SCRIPTED: Final[Sequence[Phase]] = (start, prepare, play, look_for_crashes)


def after(phase: Phase, *more: Phase) -> Sequence[Phase]:
    """Return all phases, with more of them after one."""
    at = PHASES.index(phase) + 1
    return (*PHASES[:at], *more, *PHASES[at:])
