"""The interface of a workload that tests a subject of its own besides the database."""

from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from harness.checkers.verdict import Checker
from harness.history.results import Results
from harness.judging.checked_run import CheckedRun
from harness.spec import Spec


@runtime_checkable
class HasOwnResult(Protocol):
    """A workload whose subject, such as a user's program, gets a result next to the verdict."""

    def with_own_checkers(self, common: Mapping[str, Checker], spec: Spec, /) -> dict[str, Checker]:
        """Return the common checkers with those about the whole run, in the order of output."""
        ...

    def with_own_result(self, results: Results, spec: Spec, /) -> Results:
        """Add the subject's result to the finished results of the database."""
        ...

    def with_redacted_checks(self, checked: CheckedRun, stored: Results, /) -> Results:
        """Return a recheck's results, with the stored results of checks that redaction prevents."""
        ...
