"""The measurement `time-to-recover`: how long callers failed, and the client's share of that."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from harness.history.client_activity import (
    CONNECTING,
    NO_REPLY,
    REFUSED,
    CallerOutage,
    ClientActivity,
)
from harness.redis.application.checking.symptoms.base import ClientCheck, Symptom
from harness.redis.application.checking.symptoms.recovery import MAX_GRACE_NS, SECOND_NS, Recovery

MIN_OUTAGE_NS: Final = SECOND_NS // 10  # such as a redirection that the client followed at once
MAX_STORED_OUTAGES: Final = 20
_CAUSES: Final = {
    REFUSED: "refused connections",
    NO_REPLY: "missing or late replies",
    CONNECTING: "unanswered connection attempts",
}


class Measured(msgspec.Struct, frozen=True, kw_only=True):
    """An outage as the callers saw it.

    Attributes:
        lasted_s: The time from the first failure to the next success. If the callers were idle or
            gone before that, the time to the last failure.
        after_database_s: The part of that time during which the database was working.
        recovered: Whether a command succeeded afterwards.
    """

    shard: str
    since_s: float
    lasted_s: float
    after_database_s: float
    recovered: bool
    cause: str


class TimeToRecover(ClientCheck):
    """Measures the outages that callers saw. `--max-unavailable` bounds them."""

    section = "time-to-recover"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> list[Symptom]:
        return []

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        outages = _outages(activity, recovery)
        if not outages:
            return "the traffic shows no outage after a fault"
        worst = outages[0]
        outcome = "recovered after" if worst.recovered else "had not recovered after"
        why = (
            f"callers {outcome} {worst.lasted_s:.1f} s, of which {worst.after_database_s:.1f} s "
            f"came after the database was back ({_CAUSES.get(worst.cause, worst.cause)} from "
            f"{worst.since_s:.1f} s)"
        )
        if recovery.cached:
            why += "; the time that --dns-ttl allows counts as the database's downtime"
        if outages[1:]:
            why += f"; the longest of {len(outages):,} outages"
        return why

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        outages = _outages(activity, recovery)
        return {
            "longest_s": outages[0].lasted_s if outages else 0.0,
            "after_database_s": outages[0].after_database_s if outages else 0.0,
            "outages": msgspec.to_builtins(outages[:MAX_STORED_OUTAGES]),
        }


def _outages(activity: ClientActivity, recovery: Recovery) -> list[Measured]:
    """Return the outages that followed a fault, longest first."""
    measured = [
        _measure(outage, recovery)
        for outage in activity.outages
        if recovery.fault_between(0, outage.until)
    ]
    long_enough = (each for each in measured if each.lasted_s >= MIN_OUTAGE_NS / 1e9)
    return sorted(long_enough, key=lambda each: -each.lasted_s)


def _measure(outage: CallerOutage, recovery: Recovery) -> Measured:
    until = outage.until
    # A caller that backs off may pause twice as long as it has failed. A longer pause is idle.
    backoff = min(MAX_GRACE_NS, max(SECOND_NS, 2 * (until - outage.since)))
    if outage.recovered is not None and outage.recovered - until <= backoff:
        until = outage.recovered
    return Measured(
        shard=outage.shard,
        since_s=outage.since / 1e9,
        lasted_s=(until - outage.since) / 1e9,
        after_database_s=recovery.working_ns(outage.since, until) / 1e9,
        recovered=outage.recovered is not None,
        cause=outage.cause,
    )
