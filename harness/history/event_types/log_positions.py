"""The event that places faults and exits in the logs, whose lines may have no timestamps."""

from typing import ClassVar

import msgspec


class ExitPosition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The length of a process's log when the process ended.

    Attributes:
        time: The time of the exit, in ns.
        unexpected: The harness had not stopped the process.
    """

    process: str
    time: int
    lines: int
    unexpected: bool = False


class LogPositions(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The number of lines that each process had logged at each fault and at each of its exits.

    Attributes:
        faults: The lines by process just before each injection, by `FaultBegan.number`. It is empty
            if the environment cannot count lines without delaying a fault.
    """

    NAME: ClassVar[str] = "log-positions"

    faults: list[tuple[int, dict[str, int]]] = []
    exits: list[ExitPosition] = []
