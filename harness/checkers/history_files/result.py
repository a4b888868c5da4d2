"""The result of checking a history file."""

from collections.abc import Sequence
from dataclasses import dataclass

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.verdict import Verdict
from harness.history.recorded import Recorded


@dataclass(frozen=True)
class FileCheckResult:
    """The result of checking a history file.

    Attributes:
        recorded: The history.
        warnings: The warnings from reading the file.
        operations: The number of operations; None if the history could not be read within the
            budget.
        subject: The checked file, with its options.
    """

    recorded: Recorded
    verdict: Verdict
    warnings: Sequence[str]
    operations: int | None = None
    subject: HistoryUnderCheck | None = None
