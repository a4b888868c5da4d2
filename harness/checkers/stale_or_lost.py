"""Decides from a run's faults and failovers whether a missing value is stale or lost.

The operations alone often leave that open. A value that no later read returned is lost if a final
read lacks it, or if a primary that was promoted or restarted in the meantime lacks it.
"""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.promotions import TermStarts
from harness.checkers.witness import Diagnosis
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.violations import TYPES, type_of
from harness.violations.wording import node_of, render, subject

# Maps each violation type for a stale read to the type to report instead if the run shows that the
# value is permanently lost.
_LOSS_TYPE_BY_STALE_TYPE: Final = {
    "stale-read": "lost-write",
    "non-monotonic-read": "lost-write",
    "stale-removal": "lost-removal",
}
# This text is stored as `ViolationRecord.kind`, so it must not change.
_AFTER_FAILOVER_KIND: Final = "a new or restarted primary lacks what was there before"


def refine_diagnosis(diagnosis: Diagnosis, recorded: Recorded) -> tuple[Diagnosis, str]:
    """Return the diagnosis that the whole run supports, and the text for `ViolationRecord.kind`."""
    type = type_of("", diagnosis.id)
    if not type.missing or diagnosis.first is None or diagnosis.wrong is None:
        return diagnosis, TYPES["not-linearizable"].kind
    first, wrong = recorded.by_index[diagnosis.first], recorded.by_index[diagnosis.wrong]
    is_final = recorded.final_index is not None and diagnosis.wrong >= recorded.final_index
    after_failover = _is_after_failover(first, wrong, recorded)
    if (
        diagnosis.id in _LOSS_TYPE_BY_STALE_TYPE
        and diagnosis.may_be_lost
        and (is_final or after_failover)
    ):
        type = TYPES[_LOSS_TYPE_BY_STALE_TYPE[diagnosis.id]]
        heading = render(type.heading, {"on": subject("key", diagnosis.keys)})
        diagnosis = replace(diagnosis, id=type.id, heading=heading)
    if type.id in ("lost-removal", "stale-removal") or (is_final and type.id == "lost-write"):
        return diagnosis, type.kind
    stale = TYPES["non-monotonic-read" if diagnosis.was_read else "stale-read"]
    return diagnosis, _AFTER_FAILOVER_KIND if after_failover else stale.kind


def _is_after_failover(first: Pair, wrong: Pair, recorded: Recorded) -> bool:
    """Return whether the node that served `wrong` was promoted or restarted after `first`."""
    before, after = node_of(first), node_of(wrong)
    if before is None or after is None or not recorded.on_primary(wrong):
        return False
    if before == after and was_stopped(recorded, after, first.invoke.time, wrong.invoke.time):
        return True  # the node may have restarted before any client noticed that it was down
    terms = TermStarts.of(recorded).between(before, first.invoke.time, wrong.invoke.time)
    return any(node == after for _, node in terms)


def was_stopped(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    """Return whether a fault stopped a node's process between two times, in ns."""
    return any(
        each.facts.has("restarts") and node in detail_values(each.details)
        for each in Faults.of(recorded).injected()
        if begin <= each.injected and each.began <= end
    )


def detail_values(details: Mapping[str, Any]) -> list[Any]:
    """Return all values in a fault's details, which include the names of the affected nodes."""
    return [
        each
        for value in details.values()
        for each in (value if isinstance(value, list) else [value])
    ]
