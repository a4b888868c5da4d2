"""Divides the sweep of the workload `differential` among the runs of a hunt."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from msgspec.structs import asdict, replace

from harness.campaigns.hunt.campaign import Fact, HuntExtension, HuntState
from harness.campaigns.outcome import RunSummary, SweepCounts
from harness.plugins.fuzzers.differential.events import SWEEP_OPTION, SweepCoverage
from harness.spec import NONE, Spec

WORKLOAD: Final = "differential"
PARTS: Final = ("1/4", "2/4", "3/4", "4/4")
MAX_ATTEMPTS: Final = 3  # for each part, until the hunt is resumed
# A sweep competes with fault detection for the CPU, so fault-free runs are preferred. Some hunts
# have few or none, so every run from this number on qualifies.
OVERDUE_RUN: Final = 12


def has_sweep_part(spec: Spec) -> bool:
    return spec.workload_options.get(SWEEP_OPTION) in PARTS


def _coverage(counts: SweepCounts) -> SweepCoverage:
    return SweepCoverage(**asdict(counts))


class SweepSchedule(HuntExtension):
    """Assigns each part of the sweep to one run at a time, until a run completes that part."""

    def __init__(self, state: HuntState) -> None:
        super().__init__(state)
        self._fixed = state.asked.fixed
        self._best: dict[str, SweepCoverage] = {}  # by part
        self._attempts: Counter[str] = Counter()

    def record(self, outcome: RunSummary) -> None:
        if outcome.sweep is not None:
            coverage = _coverage(outcome.sweep)
            attempts = coverage, self._best.get(coverage.part, coverage)
            self._best[coverage.part] = max(attempts, key=lambda c: (c.is_complete, c.tried))
            self.state.sweep = self._totals()

    def _totals(self) -> SweepCounts:
        """Return the coverage of the whole sweep. Attempts overlap, so only the best one counts."""
        parts = self._best.values()
        # A server's options, such as its ACLs, can change the number of cases between runs.
        total = sum(each.planned for each in parts)
        if self._best.keys() != {*PARTS}:
            total = max(total, *(each.total for each in parts))
        return SweepCounts(
            part="1/1",
            total=total,
            planned=total,
            tried=sum(each.tried for each in parts),
            skipped=sum(each.skipped for each in parts),
        )

    def facts(self) -> list[Fact]:
        """Report the covered share of the sweep, and how to complete it."""
        if self.state.sweep is None:
            return []
        coverage = _coverage(self.state.sweep)
        text = str(coverage)
        if not coverage.is_complete and SWEEP_OPTION not in self.state.asked.spec.workload_options:
            how = "without --time-limit" if "time_limit_s" in self._fixed else "longer (--resume)"
            text += f"; to complete it, hunt {how}"
        return [Fact("Sweep", text, "sweep", text)]

    def apply(self, spec: Spec, number: int, in_flight: Iterable[Spec]) -> Spec:
        """Add a run's part to its spec, so that the run's own command repeats it."""
        # A run finishes its part regardless of the time limit, which must hold if the user set it.
        is_users_choice = SWEEP_OPTION in spec.workload_options or "time_limit_s" in self._fixed
        if spec.workload != WORKLOAD or spec.environment != "local" or is_users_choice:
            return spec
        taken = {each.workload_options.get(SWEEP_OPTION) for each in in_flight}
        taken |= {part for part, best in self._best.items() if best.is_complete}
        left = [p for p in PARTS if p not in taken and self._attempts[p] < MAX_ATTEMPTS]
        part = NONE
        if left and (spec.nemesis == NONE or "nemesis" in self._fixed or number >= OVERDUE_RUN):
            part = min(left, key=self._attempts.__getitem__)
            self._attempts[part] += 1
        return replace(spec, workload_options=spec.workload_options | {SWEEP_OPTION: part})
