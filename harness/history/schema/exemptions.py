"""Evidence that a check sets aside, and the words in which every output reports it."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final, Literal, NamedTuple

import msgspec

Outcome = Literal["violated", "held", "unchecked"]
LOST_WRITE: Final = "lost write"
ANOMALY: Final = "anomaly"
REPLY: Final = "reply"
_IRREGULAR_PLURALS: Final = {ANOMALY: "anomalies", REPLY: "replies"}


class Excuse(StrEnum):
    """Why a check set evidence aside.

    The values are stored in results.json, so they never change. docs/reference/results.md
    describes each.
    """

    PROCESS_EXIT = "process-exit"
    SLOT_MIGRATION = "slot-migration"
    MOVED_REPLICA = "moved-replica"
    CLOCK_FAULT = "clock-fault"
    UNSUPPORTED_FAULT = "unsupported-fault"
    NO_LOG = "no-log"
    AFTER_FAULT = "after-fault"
    NO_FAILOVER_REQUIRED = "no-failover-required"
    REPLICA = "replica"
    FIELD_TTL = "field-ttl"
    UNKNOWN_EFFECT = "unknown-effect"
    UNRECORDED_WRITES = "unrecorded-writes"
    EVICTION = "eviction"
    WRITE_CONCERN = "write-concern"
    LOSS_OPTION = "loss-option"
    NO_EFFECT = "no-effect"
    OTHER_CHECK = "other-check"
    KNOWN_BUG = "known-bug"


class _Definition(NamedTuple):
    """The wording and the effect of an excuse.

    Attributes:
        circumstance: Continues `not guaranteed` or `not checked`.
        tolerance: Introduces a violation that stays excused even if the user names the check.
            Empty if only a guarantee is missing.
    """

    circumstance: str
    tolerance: str = ""


_DEFINITIONS: Final[dict[str, _Definition]] = {
    Excuse.PROCESS_EXIT: _Definition("after process exits"),
    Excuse.SLOT_MIGRATION: _Definition("after slot migrations"),
    Excuse.MOVED_REPLICA: _Definition("at replicas that had left the shard"),
    Excuse.CLOCK_FAULT: _Definition("under clock faults"),
    Excuse.UNSUPPORTED_FAULT: _Definition("under this run's faults"),
    Excuse.NO_LOG: _Definition("without a transaction log"),
    Excuse.AFTER_FAULT: _Definition("after a fault or failover"),
    Excuse.NO_FAILOVER_REQUIRED: _Definition("where no failover was required"),
    Excuse.REPLICA: _Definition("on replicas"),
    Excuse.FIELD_TTL: _Definition("on hashes with expiring fields"),
    Excuse.UNKNOWN_EFFECT: _Definition("because of replies that the model cannot explain"),
    Excuse.UNRECORDED_WRITES: _Definition("because of unrecorded writes"),
    Excuse.EVICTION: _Definition("because of evictions", "not guaranteed because of evictions"),
    Excuse.WRITE_CONCERN: _Definition(
        "because of unconfirmed writes", "not guaranteed without the write concern's confirmation"
    ),
    Excuse.LOSS_OPTION: _Definition("as the options allow", "tolerated by the options"),
    Excuse.NO_EFFECT: _Definition("without a visible effect", "without a visible effect"),
    Excuse.OTHER_CHECK: _Definition("by this check", "left to the check of lost writes"),
    Excuse.KNOWN_BUG: _Definition("in this version", "tolerated in this version"),
}


class Exemption(msgspec.Struct, frozen=True, kw_only=True):
    """Evidence that does not count towards the result of a check.

    Attributes:
        reason: A stable code for why the evidence was set aside.
        outcome: `violated` if the evidence proves a violation, `held` if it was evaluated and shows
            none, or `unchecked` if it could only be counted.
        count: The number of items.
        unit: What `count` counts, in the singular, such as `lost write` or `read`.
    """

    reason: str
    outcome: Outcome
    count: int
    unit: str

    @property
    def is_violation(self) -> bool:
        return self.outcome == "violated"

    @property
    def lacks_only_guarantee(self) -> bool:
        """Whether this is a proven violation that no tolerance covers, so that a gate fails."""
        return self.is_violation and not self._definition.tolerance

    @property
    def amount(self) -> str:
        """The count with its unit, such as `12 lost writes`."""
        # `format_count` would be a circular import, because its module needs the results' schema.
        plural = _IRREGULAR_PLURALS.get(self.unit, f"{self.unit}s")
        return f"{self.count:,} {self.unit if self.count == 1 else plural}"

    @property
    def circumstance(self) -> str:
        """The reason as a phrase, such as `after process exits`."""
        return self._definition.circumstance

    @property
    def heading(self) -> str:
        """The outcome and the reason, such as `not guaranteed after process exits`."""
        if self.outcome == "unchecked":
            return f"not checked {self.circumstance}"
        if self.outcome == "held":
            return f"correct, although not guaranteed {self.circumstance}"
        return self._definition.tolerance or f"not guaranteed {self.circumstance}"

    @property
    def _definition(self) -> _Definition:
        # A later release or a user's check may have stored another code.
        return _DEFINITIONS.get(self.reason) or _Definition(f"because of {self.reason}")


def exempt(reason: Excuse, outcome: Outcome, count: int, unit: str) -> tuple[Exemption, ...]:
    """Return one exemption, or none if `count` is 0. Add the results to combine them."""
    if not count:
        return ()
    return (Exemption(reason=reason.value, outcome=outcome, count=count, unit=unit),)


def exempt_lost_elements(acknowledged: int, total: int) -> tuple[Exemption, ...]:
    """Leave missing elements to the check `loss`. Only acknowledged ones count as lost writes."""
    return (
        *exempt(Excuse.OTHER_CHECK, "violated", acknowledged, LOST_WRITE),
        *exempt(Excuse.OTHER_CHECK, "violated", total - acknowledged, ANOMALY),
    )


def exemption_clauses(exemptions: Iterable[Exemption]) -> list[str]:
    """Return clauses such as `not guaranteed after process exits: 12 lost writes`.

    Violations come first.
    """
    amounts: dict[str, list[str]] = {}
    for each in sorted(exemptions, key=lambda each: not each.is_violation):
        amounts.setdefault(each.heading, []).append(each.amount)
    return [f"{heading}: {' and '.join(found)}" for heading, found in amounts.items()]


def with_exemptions(why: str, exemptions: Iterable[Exemption]) -> str:
    """Return a check's reason, followed by the evidence that the check set aside."""
    return "; ".join([why, *exemption_clauses(exemptions)])
