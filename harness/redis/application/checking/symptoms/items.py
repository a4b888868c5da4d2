"""The checks `lost-items` and `duplicate-deliveries`: items that were not received exactly once."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.client_activity import NO_LEDGER, ClientActivity, ItemIncident, ItemSummary
from harness.history.reasons import Reason
from harness.history.recorded import Recorded
from harness.history.sentences import format_count
from harness.redis.application.checking.symptoms.base import (
    ClientCheck,
    Symptom,
    activity_of,
    secs,
    symptom,
)
from harness.redis.application.checking.symptoms.recovery import (
    AFTERMATH_NS,
    Fault,
    Recovery,
)
from harness.verdicts import Basis

EXIT_NS: Final = 250_000_000  # a later reply may have been cut off by the application's exit
_EXPLANATIONS: Final = {
    "dropped": "taken by a reply that never arrived, and no longer stored",
    "stranded": "taken by a reply that never arrived, and still pending but never read again",
    "vanished": "missing after a pop that got no reply",
    "skipped": "skipped by the readers of the stream",
}


class LedgerCheck(ClientCheck):
    """A check that earlier releases decided without a ledger, which their recordings lack."""

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict, activity = super().check(recorded), activity_of(recorded) or ClientActivity()
        if activity.items is None and activity.whole and Recovery(recorded, activity).faults:
            return replace(
                verdict, valid=UNKNOWN, why=NO_LEDGER, evidence={}, reasons=(Reason.NOT_RECORDED,)
            )
        return verdict


class _ItemCheck(ClientCheck):
    """A check of the incidents in the ledger of items."""

    def applies_to(self, recorded: Recorded) -> bool:
        return (activity_of(recorded) or ClientActivity()).items is not None

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        return {"received": (activity.items or ItemSummary()).received}


class LostItems(_ItemCheck):
    """Checks that every item that was taken from a queue reached a client."""

    section = "lost-items"
    limited_by = "items"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        groups = defaultdict(list)
        for item, fault in _losses(activity, recovery):
            groups[item.key, item.fate, _is_proven(item, recovery)].append((item, fault))
        for (key, fate, proven), found in groups.items():
            first, fault = min(found, key=lambda each: each[0].until)
            where = f"first at {secs(first.until)}"
            if first.command:
                where += f" by {first.command} on connection {first.connection} to {first.node}"
            harm = "reached no client" if proven else "may have reached no client"
            sentence = (
                f"{format_count(len(found), 'item')} of {key} {harm}: "
                f"{_EXPLANATIONS[fate]} ({where}, around the {fault.name} fault)"
            )
            basis: Basis = "proof" if proven else "heuristic"
            yield symptom(sentence, first.until, 0, proven=proven, allowed_ns=0, basis=basis)

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return "no item was lost between a queue and its consumers in a fault"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        return super().measurements(activity, recovery) | {"lost": len(_losses(activity, recovery))}


class DuplicateDeliveries(_ItemCheck):
    """Warns about items that clients received more than once, which most queues permit."""

    section = "duplicate-deliveries"
    limited_by = "duplicates"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        groups = defaultdict(list)
        for item, fault in _duplicates(activity, recovery):
            groups[item.key].append((item.until, fault))
        for key, found in groups.items():
            time, fault = min(found)
            sentence = (
                f"clients received {format_count(len(found), 'duplicate')} from {key} "
                f"(first at {secs(time)}, after the {fault.name} fault)"
            )
            yield symptom(sentence, time, 0, proven=False, allowed_ns=0)

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return "no fault made a queue deliver an item twice"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        count = len(_duplicates(activity, recovery))
        return super().measurements(activity, recovery) | {"duplicates": count}


def _in_faults(
    activity: ClientActivity, recovery: Recovery
) -> Iterator[tuple[ItemIncident, Fault]]:
    for item in (activity.items or ItemSummary()).incidents:
        if fault := recovery.fault_between(item.since, item.until):
            yield item, fault


def _duplicates(activity: ClientActivity, recovery: Recovery) -> list[tuple[ItemIncident, Fault]]:
    return [each for each in _in_faults(activity, recovery) if each[0].fate == "duplicated"]


def _losses(activity: ClientActivity, recovery: Recovery) -> list[tuple[ItemIncident, Fault]]:
    """Return the items that no client received, except those that the database may have lost."""
    safe_since = max((until for _, until in recovery.data_losses()), default=0)
    return [
        (item, fault)
        for item, fault in _in_faults(activity, recovery)
        if item.fate != "duplicated" and (item.fate != "vanished" or item.added >= safe_since)
    ]


def _is_proven(item: ItemIncident, recovery: Recovery) -> bool:
    if item.may_recover or item.until > recovery.until - EXIT_NS:
        return False
    # The item and its removal may both be among the writes that the database discarded.
    return not any(
        since <= item.until + AFTERMATH_NS and item.until <= until
        for since, until in recovery.data_losses()
    )
