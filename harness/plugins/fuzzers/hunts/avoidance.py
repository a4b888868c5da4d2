"""Makes a hunt's later runs avoid the commands and events of bugs that are already minimized."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from markupsafe import Markup
from msgspec.structs import replace

from harness.campaigns.hunt.campaign import Fact, HuntExtension, HuntState
from harness.campaigns.outcome import RunSummary
from harness.plugins.fuzzers.differential.events import AVOID_OPTION
from harness.plugins.fuzzers.hunts.sweep import has_sweep_part
from harness.random_streams import stream
from harness.spec import Spec
from harness.wording.sentences import format_count

# A command may have a second bug, or be needed to reach one. This share of the runs therefore
# still sends it, unless it crashes the server, which would waste those runs.
RETRY_SHARE: Final = 0.25


def avoided_in(spec: Spec) -> list[str]:
    return [each for each in spec.workload_options.get(AVOID_OPTION, "").split(",") if each]


class Avoidance(HuntExtension):
    """Collects triggers, and adds them to specs, so that a run's own command still repeats it.

    Only workloads for real servers report triggers, so simulated hunts remain deterministic.
    """

    def __init__(self, state: HuntState) -> None:
        super().__init__(state)
        self._crashes: dict[tuple[str, str], bool] = {}  # by workload and trigger

    def record(self, outcome: RunSummary) -> None:
        self.state.avoided = dict(Counter(self.state.avoided) + Counter(avoided_in(outcome.spec)))
        for failure in outcome.failures:
            key = outcome.spec.workload, failure.clues.trigger
            if failure.clues.trigger and not self._crashes.get(key):
                self._crashes[key] = failure.signature.type.rank == "crash"

    def facts(self) -> list[Fact]:
        counts = [f"{each} in {format_count(n, 'run')}" for each, n in self.state.avoided.items()]
        html = Markup().join(map(Markup("<div>{}</div>").format, counts))
        text = f"triggers of failures: {', '.join(counts)}"
        return [Fact("Avoided triggers", html, "avoided", text, is_detail=True)] if counts else []

    def apply(self, spec: Spec, number: int, in_flight: Iterable[Spec]) -> Spec:
        triggers = {
            trigger
            for (workload, trigger), crashes in self._crashes.items()
            if workload == spec.workload
            if crashes or not has_sweep_part(spec)  # no other run would try the omitted cases
            if crashes or stream(spec.seed, f"avoid/{trigger}").random() >= RETRY_SHARE
        }
        if not triggers:
            return spec
        text = ",".join(sorted(triggers.union(avoided_in(spec))))
        return replace(spec, workload_options=spec.workload_options | {AVOID_OPTION: text})
