"""Compares the steps of a plan that a user wrote with what the run did.

A run that hit other nodes than its plan names, or that left out a step, has tested another
scenario, so its verdict is unknown. A step without a measured effect is only named, because
`coverage` already requires an effect of each kind of fault.
"""

import re
from collections.abc import Iterator
from itertools import combinations
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.history.fault_timeline import FaultSpan
from harness.history.record import PlannedFault, RunRecord
from harness.history.recorded import Recorded

_ROLE: Final = re.compile(r"(primary|replica|helper)(?: (\d+))?(?: of (\S+))?")


class _Step(NamedTuple):
    """A step of the plan, its victim as written, and what the run recorded about it."""

    planned: PlannedFault
    victim: str
    span: FaultSpan | None

    def __str__(self) -> str:
        victim = f" {self.victim}" if self.victim else ""
        return f"the plan's step at {self.planned.at_s:g} s ({self.planned.fault}{victim})"

    @property
    def node(self) -> str | None:
        """The single process that the step hit."""
        return self.span.details.get("node") if self.span and self.span.happened else None


def _steps(recorded: Recorded, record: RunRecord) -> list[_Step]:
    spans = {each.number: each for each in Faults.of(recorded, with_skipped=True)}
    written = zip(record.plan, record.written_victims or (), strict=False)
    return [_Step(fault, victim, spans.get(n)) for n, (fault, victim) in enumerate(written)]


def misdirected_steps(recorded: Recorded, record: RunRecord) -> Iterator[str]:
    """Describe each step that was not carried out, or not on the node that it names."""
    steps = _steps(recorded, record)
    has_primaries = any(Primaries.of(recorded).terms.values())
    for step in steps:
        if problem := _omission(step.span) or _deviation(step, has_primaries=has_primaries):
            yield f"{step} {problem}"
    replicas = [each for each in steps if each.node and each.victim.startswith("replica ")]
    for first, second in combinations(replicas, 2):
        is_concurrent = second.planned.at_s < first.planned.until_s
        if is_concurrent and first.node == second.node and first.victim != second.victim:
            yield f"{second} hit {second.node}, which was already {first.victim!r}"


def _omission(span: FaultSpan | None) -> str:
    if span is None:
        return "did not begin before the run ended"
    if span.skipped is not None:
        return f"was skipped: {span.skipped}"
    return "" if span.error is None else f"failed: {span.error}"


def _deviation(step: _Step, *, has_primaries: bool) -> str:
    if not step.victim or (span := step.span) is None or not span.happened:
        return ""
    if "victim" not in step.planned.arguments:
        wanted, promoted = span.details.get("asked_for"), span.promoted or span.effect.get("new")
        is_other = wanted and promoted and promoted != wanted
        return f"promoted {promoted} instead of {wanted}" if is_other else ""
    if step.node is None:
        return ""
    if (role := _ROLE.fullmatch(step.victim)) is None:
        return "" if step.victim in (step.node, "majority", "all") else f"hit {step.node}"
    was_primary = span.details.get("was_primary") if has_primaries else None
    if role[1] == "primary" and was_primary is False:
        return f"hit {step.node}, which was not the primary"
    if role[1] == "replica" and was_primary:
        return f"hit the primary {step.node}"
    return ""


def idle_steps(recorded: Recorded, record: RunRecord) -> Iterator[str]:
    """Describe each step that was carried out, but had no effect."""
    for step in _steps(recorded, record):
        span = step.span
        if span and not _omission(span) and span.healed is not None and not span.confirmed:
            yield f"{step} had no measured effect"
