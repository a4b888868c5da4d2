"""The fuzzers' part in a hunt."""

from collections.abc import Iterable

from harness.campaigns.hunt.campaign import Fact, HuntExtension, HuntState
from harness.campaigns.outcome import RunSummary
from harness.plugins.fuzzers.hunts.avoidance import Avoidance
from harness.plugins.fuzzers.hunts.sweep import SweepSchedule
from harness.spec import Spec


class FuzzerHunt(HuntExtension):
    """Divides the sweep among the runs, and makes them avoid the bugs that are already found."""

    def __init__(self, state: HuntState) -> None:
        super().__init__(state)
        self._sweep, self._avoidance = SweepSchedule(state), Avoidance(state)

    def apply(self, spec: Spec, number: int, in_flight: Iterable[Spec]) -> Spec:
        spec = self._sweep.apply(spec, number, in_flight)  # a run with a part avoids less
        return self._avoidance.apply(spec, number, in_flight)

    def record(self, outcome: RunSummary) -> None:
        self._sweep.record(outcome)
        self._avoidance.record(outcome)

    def facts(self) -> list[Fact]:
        return self._sweep.facts() + self._avoidance.facts()
