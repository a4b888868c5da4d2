"""The `Checker` protocol, and re-exports of the verdict types that checkers use."""

from typing import Protocol

from harness.history.recorded import Recorded
from harness.history.results import Verdict
from harness.verdicts import UNKNOWN, Valid, worst

__all__ = ["UNKNOWN", "Checker", "Valid", "Verdict", "worst"]


class Checker(Protocol):
    """Checks one property of a history."""

    def check(self, recorded: Recorded, /) -> Verdict: ...
