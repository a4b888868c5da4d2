"""Decides which part of the sweep a run tries, and for how long."""

import math
import re
from typing import Final, NamedTuple

from harness.errors import UsageError
from harness.plugins.fuzzers.differential.events import SWEEP_OPTION

SYNTAX: Final = "all, none, or a part such as 2/4"
MIN_RUN_S: Final = 5.0  # a shorter run needs its time to make each comparison once
COMPLETE_RUN_S: Final = 30.0  # the default time limit


class Part(NamedTuple):
    """One of the parts of the sweep, counted from 1, and the time that it may take."""

    number: int = 1
    parts: int = 1
    time_s: float = math.inf

    def __str__(self) -> str:
        return f"{self.number}/{self.parts}"


def parse_part(text: str) -> Part | None:
    """Return the part that the option `sweep` names. Raises `UsageError`."""
    if text in ("all", "none"):
        return Part() if text == "all" else None
    match = re.fullmatch(r"([0-9]{1,6})/([0-9]{1,6})", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise UsageError(f"--workload-option {SWEEP_OPTION}={text}: expected {SYNTAX}")
    return Part(int(match[1]), int(match[2]))


def default_part(time_limit_s: float, *, has_peer: bool, has_faults: bool) -> Part | None:
    """Return the sweep of a run without the option. No fault reaches the sweep's servers."""
    if time_limit_s < MIN_RUN_S:
        return None
    if has_peer:
        return Part(time_s=time_limit_s if time_limit_s < COMPLETE_RUN_S else math.inf)
    return None if has_faults else Part(time_s=time_limit_s / 2)
