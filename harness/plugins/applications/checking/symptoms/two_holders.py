"""The check `two-holders`: a lock that was granted during the lease of another holder."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Evicted
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.inputs.safe_steps import with_safe_steps
from harness.plugins.applications.checking.symptoms.base import (
    MAX_STORED_SYMPTOMS,
    ClientCheck,
    Symptom,
    activity_of,
    secs,
    symptom,
)
from harness.plugins.applications.checking.symptoms.recovery import Recovery
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.plugins.applications.history.lock_usage import Acquisition, Doubt, LockUsage, Overlap
from harness.wording.sentences import format_count

NAME: Final = "two-holders"
REMEDY: Final = (
    "follow each acquisition with WAIT and give the lock up if too few replicas confirm it, or use "
    "a database that loses no acknowledged write, such as memorydb"
)
RESTART_REMEDY: Final = with_safe_steps(
    "set appendonly=yes and appendfsync=always, so that a restart retains locks",
    {"appendonly": "yes", "appendfsync": "always"},
)
_DOUBTS: Final[Mapping[Doubt, str]] = {
    "changed": "a command with an unknown outcome may have ended the first lease, or a holder may "
    "have given up after a WAIT that fell short",
    "same-holder": "both acquisitions may belong to the same holder",
}


class TwoHolders(ClientCheck):
    """Warns if two acknowledged leases of a lock overlap before either was released."""

    section = "two-holders-of-a-lock"

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict, activity = super().check(recorded), activity_of(recorded)
        if activity is None or verdict.valid is not True or verdict.evidence.get("possible"):
            return verdict
        why = "the run did not record the application's locks"
        if activity.locks is not None:
            why = next(_gaps(activity.locks, Recovery(recorded, activity)), "")
        if why:
            verdict.valid, verdict.why, verdict.occasions = UNKNOWN, why, None
            verdict.reasons = (Reason.INSUFFICIENT_EVIDENCE,)
            # Only a warning can be hidden, so the gap counts only if the user requires the check.
            verdict.of_application = bool(recorded.record and NAME in recorded.record.spec.fail_on)
        return verdict

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        locks, by_key = activity.locks or LockUsage(), defaultdict(list)
        for overlap in _findings(locks, recovery):
            by_key[overlap.database, overlap.key].append(overlap)
        for (database, key), found in by_key.items():
            example = min(found, key=lambda each: each.unreleased)
            first, second = example.first, example.second
            lock = f"{key} in database {database}" if database else key
            count = ("at least " if locks.truncated else "") + format_count(len(found), "time")
            note = ""
            if unreleased := sum(each.unreleased for each in found):
                note = (
                    f" ({format_count(unreleased, 'overlap')} in a lease that was never released)"
                )
            failed_over = first.node != second.node or recovery.promotions
            # A headline keeps only the start of the sentence, so both holders come first.
            sentence = (
                f"{_holder(first)} and {_holder(second)} both held the lock {lock}, which had two "
                f"holders {count}{note}: {_grant(first)}, and before its "
                f"release or expiry {_grant(second)}; to prevent this, "
                f"{REMEDY if failed_over else RESTART_REMEDY}"
            )
            yield symptom(sentence, second.acknowledged, 0, proven=False, allowed_ns=0)

    def occasions(self, activity: ClientActivity, recovery: Recovery) -> int:
        spans = (activity.locks or LockUsage()).in_use
        events = [(fault.since, fault.healed) for fault in recovery.faults]
        events = events or [(each.time, each.time) for each in recovery.promotions]
        return sum(
            any(since <= last and first <= until for first, last in spans)
            for since, until in events
        )

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        count = format_count((activity.locks or LockUsage()).acquisitions, "acquisition")
        return f"no lock had two holders in {count}"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        locks = activity.locks or LockUsage()
        found = _findings(locks, recovery)
        return {
            "acquisitions": locks.acquisitions,
            "second_holders": len(found),
            "undecided": len(_relevant(locks, recovery)) - len(found),
            "overlaps": msgspec.to_builtins(found[:MAX_STORED_SYMPTOMS]),
        }


def _holder(acquisition: Acquisition) -> str:
    holder = acquisition.process or f"connection {acquisition.connection}"
    return f"{holder} on {acquisition.node}"


def _grant(acquisition: Acquisition) -> str:
    return f"{acquisition.node} granted {acquisition.command} at {secs(acquisition.acknowledged)}"


def _relevant(locks: LockUsage, recovery: Recovery) -> list[Overlap]:
    """Omit the overlaps on independent servers, each of which Redlock asks for the same key."""
    keys_move = any(fault.facts.has("reshards") for fault in recovery.faults)
    return [each for each in locks.overlaps if keys_move or not each.across_shards]


def _findings(locks: LockUsage, recovery: Recovery) -> list[Overlap]:
    return [each for each in _relevant(locks, recovery) if not _doubt(each, recovery)]


def _doubt(overlap: Overlap, recovery: Recovery) -> str:
    """Return how a correct server can have caused an overlap; "" if it cannot."""
    if overlap.doubt is not None:
        return _DOUBTS[overlap.doubt]
    first, second = overlap.first, overlap.second
    since, until = min(first.sent, second.sent), second.acknowledged
    if any(fault.facts.has("clock") and fault.since <= until for fault in recovery.faults):
        return "a clock fault may have ended the first lease early"
    for evicted in (event.what for event in recovery.recorded.events.of(Evicted)):
        periods = [(p.since, p.until) for p in evicted.periods or () if p.keys != 0]
        if evicted.periods is None or any(a <= until and since <= b for a, b in periods):
            return f"{evicted.node} may have evicted the key"
    if any(event.what.written for event in recovery.recorded.events.of(UnrecordedTrafficSeen)):
        return "another program wrote to the servers, and may have deleted the key"
    if first.node == second.node and not any(
        start <= until and since <= end for start, end in recovery.data_losses()
    ):
        return "no failover or restart explains that, so an unrecorded client may have deleted it"
    return ""


def _gaps(locks: LockUsage, recovery: Recovery) -> Iterator[str]:
    """Yield the reasons why a run without findings may still have had two holders."""
    for overlap in _relevant(locks, recovery):
        yield (
            f"the lock {overlap.key} was granted again at {secs(overlap.second.acknowledged)} "
            f"without a release, but {_doubt(overlap, recovery)}"
        )
    if locks.hidden and (recovery.faults or recovery.promotions):
        yield (
            f"the recording does not show which attempts acquired the lock {locks.hidden}; use "
            "SET with NX and PX, or a script that returns its reply and runs with --env local"
        )
    if locks.truncated:
        yield "the application's locks exceeded a size limit, and some were not checked"
