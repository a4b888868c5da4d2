"""The check `resubscribed`: after a fault, published messages reach no subscriber.

Pub/sub delivers a message at most once, so messages that are published during a reconnection are
lost by design. They are counted, but only a subscription that stays away is a finding.
"""

from collections.abc import Iterator
from typing import Any, Final

from harness.plugins.applications.checking.symptoms.base import (
    ClientCheck,
    Symptom,
    secs,
    symptom,
    with_deadline,
)
from harness.plugins.applications.checking.symptoms.recovery import (
    CATCH_UP_NS,
    MAX_GRACE_NS,
    Recovery,
)
from harness.plugins.applications.history.client_activity import ClientActivity, SubscriptionGap
from harness.wording.sentences import format_count

_NOUNS: Final = {"SUBSCRIBE": "channel", "PSUBSCRIBE": "pattern", "SSUBSCRIBE": "sharded channel"}
MIN_MISSED: Final = 2


class Resubscribed(ClientCheck):
    """Checks that the application renews its subscriptions after a fault."""

    section = "subscription-not-renewed"
    limited_by = "subscriptions"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        for gap in activity.gaps:
            earlier = (
                g.renewed - g.since for g in activity.gaps if g.renewed and g.renewed <= gap.since
            )
            if found := _symptom_of(gap, recovery, max(earlier, default=0)):
                yield found

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        why = "no subscription stayed lost after a fault"
        if missed := _missed(activity, recovery):
            why += f"; subscribers missed {format_count(missed, 'message')} while they reconnected"
        return why

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        return {"missed": _missed(activity, recovery)}


def _missed(activity: ClientActivity, recovery: Recovery) -> int:
    return sum(gap.missed for gap in activity.gaps if recovery.fault_between(gap.since, gap.since))


def _symptom_of(gap: SubscriptionGap, recovery: Recovery, comeback: int) -> Symptom | None:
    """Return the finding for a gap. `comeback` is the duration of the longest earlier gap."""
    # A silent connection is noticed only at the next message, which may follow long after a fault.
    window = (0, gap.last_missed or gap.since) if gap.cause == "silent" else (gap.since, gap.since)
    fault = recovery.fault_between(*window)
    grace = MAX_GRACE_NS if gap.cause == "silent" else recovery.grace_ns(gap.since)
    duration_ns = recovery.calm_ns if gap.cause == "silent" else recovery.working_ns
    lasted = duration_ns(gap.since, gap.renewed or recovery.until)
    if fault is None or lasted < grace:
        return None
    subject = f"the subscription to the {_NOUNS[gap.command]} {gap.channel}"
    how = {
        "dropped": f"it was dropped at {secs(gap.since)}",
        "closed": f"the client closed its connection at {secs(gap.since)}, perhaps on purpose",
        "silent": f"its connection received no message after {secs(gap.since)}",
    }[gap.cause]
    missed = f", and missed {format_count(gap.missed, 'message')}" if gap.missed else ""
    if gap.may_recover:
        missed += ", whose content clients read in other replies"
    # Without messages, the application may simply have finished with the channel.
    proven = (
        gap.cause != "closed"
        and not gap.may_recover
        and not recovery.has_caught_up(gap.since, gap.renewed)
        and gap.missed >= MIN_MISSED
        and duration_ns(gap.since, gap.last_missed or 0) >= grace
        and recovery.is_overdue(gap.since, gap.last_missed or 0, comeback)
    )
    sentence = (
        f"{subject} was not renewed{missed}: {how}, and the application ran for {secs(lasted)} "
        "after the database was back"
    )
    if gap.renewed is not None:
        sentence = (
            f"{subject} stayed lost for {secs(lasted)} after the database was back{missed}: {how}"
        )
    has_ended = recovery.has_resumed(gap.renewed)
    allowed = CATCH_UP_NS if has_ended and lasted >= CATCH_UP_NS else grace
    unless = "the subscriber did not need these messages"
    found = symptom(sentence, gap.since, lasted, proven=proven, allowed_ns=allowed, unless=unless)
    return with_deadline(found, recovery, has_ended=has_ended)
