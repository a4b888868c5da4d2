"""Guides the fuzzer by the code that its runs have reached.

Coverage is measured with marks, which are instrumented lines of code (see `harness.points`).

Faults and settings that reached rare marks are tried again with a workload that has not reached
those marks yet. This is the corpus of a coverage-guided fuzzer, with pairs of workload and mark in
place of branches: a bug needs the faults that lead to its code, and a workload that detects it.

For example, if a `set` run with partitions was the only run to reach a mark, the corpus favours the
same partitions with `register` and the other workloads.

Runs enter the corpus in the order of their numbers, and with a lag. A seed therefore generates the
same runs on any number of workers, and the possible parallelism grows with the hunt. Adding each
run as soon as it finishes would make hunts irreproducible.

Guidance was measured on the 15 deliberate bugs that took longest to find, with five seeds each and
12 s of CPU time after the opening runs. Guided hunts found the bug in 47 of the 75 attempts, and
unguided hunts in 36.
"""

import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from harness.spec import Spec
from harness.violations.checks import CHECKS

MAX_CORPUS_ENTRIES = 60
# Run n is generated without the results of the latest max(MIN_LAG, n // LAG_DIVISOR) runs.
MIN_LAG, LAG_DIVISOR = 8, 8
_INHERITED_FIELDS = (
    "nemesis",
    "fault_parameters",
    "storm",
    "beyond_tolerance",
    "time_limit_s",
    "nodes",
    "rate",
    "concurrency",
    "interval_s",
    "rest_s",
    "options",
)


@dataclass
class _CorpusEntry:
    spec: Spec
    points: Sequence[str]
    mutations: int = 0


class Suggestion(NamedTuple):
    """An earlier run to build on.

    Attributes:
        fields: Its spec fields, with a workload that is likely to add coverage.
        marks: The marks that it reached, starting with those that the fewest runs have reached.
    """

    fields: dict[str, Any]
    marks: Sequence[str]


class Corpus:
    """The earlier runs of a hunt that are worth mutating.

    Args:
        workloads: The workloads that the corpus may suggest.
    """

    def __init__(self, workloads: Sequence[str]) -> None:
        self._workloads = workloads
        self._pending: dict[int, _CorpusEntry] = {}  # finished runs that are not added yet
        self._next = 0  # the number of the run to add next
        self._runs_per_mark: Counter[str] = Counter()
        # The pairs of workload and instrumented code path that some run has reached.
        self._covered: set[tuple[str, str]] = set()
        self._entries: list[_CorpusEntry] = []

    def record(self, number: int, spec: Spec, reached: Sequence[str]) -> None:
        self._pending[number] = _CorpusEntry(spec, reached)

    def catch_up(self, number: int) -> bool:
        """Add the runs that run `number` depends on. Return whether all of them have finished."""
        while self._next <= number - max(MIN_LAG, number // LAG_DIVISOR):
            if self._next not in self._pending:
                return False
            self._add_run(self._pending.pop(self._next))
            self._next += 1
        return True

    def suggest(self, number: int, rng: random.Random) -> Suggestion | None:
        """Suggest what run `number` should be based on, or return None if the corpus is empty."""
        self.catch_up(number)
        if not self._entries:
            return None
        pairs = [(entry, workload) for entry in self._entries for workload in self._workloads]
        weights = [weight for entry in self._entries for weight in self._workload_weights(entry)]
        entry, workload = rng.choices(pairs, weights)[0]
        entry.mutations += 1
        fields = {name: getattr(entry.spec, name) for name in _INHERITED_FIELDS}
        marks = sorted(entry.points, key=lambda mark: self._runs_per_mark[mark])
        return Suggestion(fields | {"workload": workload}, marks)

    def _add_run(self, run: _CorpusEntry) -> None:
        self._runs_per_mark.update(run.points)
        self._covered.update((run.spec.workload, point) for point in run.points)
        # An availability or latency bound holds only in its exact scenario, so do not mutate it.
        if any(each.under_any_fault and each.limits_set_in(run.spec) for each in CHECKS.values()):
            return
        self._entries.append(run)
        if len(self._entries) > MAX_CORPUS_ENTRIES:
            self._entries.remove(
                min(self._entries, key=lambda entry: max(self._workload_weights(entry)))
            )

    def _workload_weights(self, entry: _CorpusEntry) -> list[float]:
        """Return, for each workload, the coverage that it may gain from this entry's settings.

        Rarely reached code weighs more, and an entry weighs less each time it is mutated.
        """
        return [
            sum(
                1 / self._runs_per_mark[p]
                for p in entry.points
                if (workload, p) not in self._covered
            )
            / (1 + entry.mutations)
            # A small constant keeps the total weight positive, as `rng.choices` requires.
            + 1e-6
            for workload in self._workloads
        ]
