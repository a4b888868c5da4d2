"""The names, severity order and exit codes of verdicts.

Invalid is worse than unknown, because a violation stands even if other checks are inconclusive.
Unknown is worse than valid, because it may hide a violation. Exit codes of 130 and above mean that
there is no verdict. click's exit codes are not used, because its 1 and 2 have other meanings.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final, Literal


class Unknown(StrEnum):
    """The verdict without enough evidence. It equals `"unknown"`, but `assert valid` fails."""

    UNKNOWN = "unknown"

    def __bool__(self) -> bool:
        return False

    def __repr__(self) -> str:
        return repr(self.value)


Valid = bool | Unknown
# What a finding rests on: recorded facts alone, a time limit, or a pattern that suggests a defect.
Basis = Literal["proof", "deadline", "heuristic"]
UNKNOWN: Final = Unknown.UNKNOWN
VERDICT_NAMES: Final[dict[Valid, str]] = {True: "valid", False: "invalid", UNKNOWN: "unknown"}

PASSED, FAILED, UNDECIDED = 0, 1, 2
CODES: Final[dict[Valid, int]] = {True: PASSED, False: FAILED, UNKNOWN: UNDECIDED}
INTERRUPTED, UNREACHABLE, USAGE, CRASH = 130, 253, 254, 255
WITHOUT_VERDICT: Final = (INTERRUPTED, UNREACHABLE, USAGE, CRASH)
_CODES_BY_SEVERITY = (PASSED, UNDECIDED, FAILED, *WITHOUT_VERDICT)


def worst(verdicts: Iterable[Valid]) -> Valid:
    """Return the worst verdict, or unknown if there are none, since then nothing was checked."""
    codes = [CODES[valid] for valid in verdicts]
    code = worst_code(codes) if codes else UNDECIDED
    return next(valid for valid in CODES if CODES[valid] == code)


def worst_code(codes: Iterable[int]) -> int:
    """Return the worst exit code."""
    return max(codes, key=_CODES_BY_SEVERITY.index)
