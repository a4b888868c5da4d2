"""The measurement `time-to-recover`: how long callers failed, and the client's share of that."""

from typing import Final

import msgspec

from harness.account.outages import RESOLUTION_NS, Outage
from harness.checkers.health.outage_figures import bounds_s, longest_bounds
from harness.checkers.verdict import Verdict
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.attempts import application_attempts
from harness.plugins.applications.checking.program_outages import AttemptsOf, program_outages
from harness.plugins.applications.checking.symptoms.base import ClientCheck, Symptom, activity_of
from harness.plugins.applications.checking.symptoms.recovery import Recovery
from harness.plugins.applications.history.client_activity import (
    CONNECTING,
    NO_REPLY,
    REFUSED,
    ClientActivity,
)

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
            gone before that, the time to the last sign of the outage.
        at_least_s, at_most_s: The bounds that `availability` reports.
        after_database_s: The part of that time during which the database was working.
        recovered: Whether a command succeeded afterwards.
    """

    shard: str
    since_s: float
    lasted_s: float
    at_least_s: float
    at_most_s: float | None
    after_database_s: float
    recovered: bool
    cause: str


class TimeToRecover(ClientCheck):
    """Measures the outages that callers saw. `--max-unavailable` bounds them."""

    section = "time-to-recover"

    def __init__(self, attempts: AttemptsOf = application_attempts) -> None:
        self._attempts = attempts

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> list[Symptom]:
        return []

    def occasions(self, activity: ClientActivity, recovery: Recovery) -> None:
        """A measurement needs no occasion."""

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return "the traffic shows no outage after a fault"

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict, activity = super().check(recorded), activity_of(recorded)
        if activity is None or verdict.valid is not True:
            return verdict
        writes, recovery = program_outages(self._attempts, recorded), Recovery(recorded, activity)
        outages = [
            _measure(shard, each, activity, recovery)
            for shard, found in writes.by_shard.items()
            for each in found
            # A shorter outage is, for example, a redirection that the client followed at once.
            if each.observed >= RESOLUTION_NS and recovery.fault_between(0, each.until)
        ]
        outages.sort(key=lambda each: -each.lasted_s)
        verdict.evidence |= {
            "longest_s": outages[0].lasted_s if outages else 0.0,
            "after_database_s": outages[0].after_database_s if outages else 0.0,
            "outages": msgspec.to_builtins(outages[:MAX_STORED_OUTAGES]),
            **longest_bounds(writes),
        }
        if not outages:
            return verdict
        worst = outages[0]
        outcome = "recovered" if worst.recovered else "had not recovered"
        verdict.why = (
            f"callers {outcome}, and waited {worst.after_database_s:.1f} s after the database was "
            f"back; they saw {_CAUSES.get(worst.cause, worst.cause)} from {worst.since_s:.1f} s"
        )
        if recovery.cached:
            verdict.why += "; the time that --dns-ttl allows counts as the database's downtime"
        if outages[1:]:
            verdict.why += f"; {len(outages):,} outages in total"
        return verdict


def _measure(shard: str, outage: Outage, activity: ClientActivity, recovery: Recovery) -> Measured:
    summarized = [
        each
        for each in activity.outages
        if shard in ("", each.shard) and each.since <= outage.until and outage.since <= each.until
    ]
    longest = max(summarized, key=lambda each: each.until - each.since, default=None)
    at_least_s, at_most_s = bounds_s([outage])
    return Measured(
        shard=longest.shard if longest else shard,
        since_s=outage.since / 1e9,
        lasted_s=outage.observed / 1e9,
        at_least_s=at_least_s,
        at_most_s=at_most_s,
        after_database_s=recovery.working_ns(*outage.window) / 1e9,
        recovered=outage.recovered is not None,
        cause=longest.cause if longest else "failed writes",
    )
