"""Describes how much of its sweep a run of the workload `differential` covered."""

from collections.abc import Iterator

from harness.history.results import Verdict
from harness.plugins.fuzzers.differential.events import SweepCoverage


def describe_sweep(semantics: Verdict) -> Iterator[str]:
    """Yield the coverage of the sweep, if the run had one."""
    if "sweep" in semantics.evidence:
        yield str(SweepCoverage(**semantics.evidence["sweep"]))
