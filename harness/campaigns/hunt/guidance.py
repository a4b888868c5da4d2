"""Guides a hunt by the points that its runs have reached (`harness.points`).

Faults and settings that reached rare points are tried again with a workload that has not met these
points yet. This is the corpus of coverage-guided fuzzers, with pairs of workload and point in place
of branches: a bug needs the faults that lead to its code, and the workload that sees what it does.

A run is drawn with what all but the latest runs have reached, in the order of their numbers. So a
seed gives the same runs on any number of workers, and the number that may run at once grows with
the hunt. To learn from each run as it ends was rejected: no such hunt could be repeated.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from harness.spec import Spec

KEPT = 60  # runs that may be varied
LEAST_AHEAD, AHEAD_PART = 8, 8  # runs that a draw does not know of: so many, or one in so many
_FIELDS = ("nemesis", "storm", "beyond_tolerance", "time_limit_s", "nodes", "rate", "concurrency",
           "interval_s", "rest_s", "options")  # fmt: skip


@dataclass
class _Kept:
    spec: Spec
    points: Sequence[str]
    varied: int = 0


class Guide:
    """What the runs of a hunt have reached. `workloads`: those that it may suggest."""

    def __init__(self, workloads: Sequence[str]) -> None:
        self._workloads = workloads
        self._ended: dict[int, _Kept] = {}  # and not learnt yet
        self._learnt = 0
        self._seen: Counter[str] = Counter()
        self._met: set[tuple[str, str]] = set()
        self._kept: list[_Kept] = []

    def ended(self, number: int, spec: Spec, reached: Sequence[str]) -> None:
        self._ended[number] = _Kept(spec, reached)

    def catch_up(self, number: int) -> bool:
        """Learn what the run of this number is drawn with; return whether all of it has ended."""
        while self._learnt <= number - max(LEAST_AHEAD, number // AHEAD_PART):
            if self._learnt not in self._ended:
                return False
            self._learn(self._ended.pop(self._learnt))
            self._learnt += 1
        return True

    def suggestion(self, number: int, rng: random.Random) -> dict[str, Any] | None:
        """Return for the run of this number the fields of an earlier one, with some workload; None
        if there was none."""
        self.catch_up(number)
        if not self._kept:
            return None
        pairs = [(kept, workload) for kept in self._kept for workload in self._workloads]
        kept, workload = rng.choices(pairs, [w for k in self._kept for w in self._weights(k)])[0]
        kept.varied += 1
        return {name: getattr(kept.spec, name) for name in _FIELDS} | {"workload": workload}

    def _learn(self, run: _Kept) -> None:
        self._seen.update(run.points)
        self._met.update((run.spec.workload, point) for point in run.points)
        if run.spec.max_unavailable_s or run.spec.max_p99_s:  # its trial is not to be changed
            return
        self._kept.append(run)
        if len(self._kept) > KEPT:
            self._kept.remove(min(self._kept, key=lambda kept: max(self._weights(kept))))

    def _weights(self, kept: _Kept) -> list[float]:
        """Return for each workload how many points a run like this one may reach with it for the
        first time; rare ones count more."""
        return [
            sum(1 / self._seen[p] for p in kept.points if (workload, p) not in self._met)
            / (1 + kept.varied)
            + 1e-6
            for workload in self._workloads
        ]
