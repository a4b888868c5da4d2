"""The check `stalled`: after a fault, due items wait in a queue while no client receives any.

The ledger of items measures the harm. A consumer that has finished leaves waiting items too, so a
failure also requires that a fault interrupted the consumer, or that the consumer is still blocked.
"""

from collections.abc import Iterator
from typing import Any, Final

from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.symptoms.base import (
    Symptom,
    secs,
    symptom,
    with_deadline,
)
from harness.plugins.applications.checking.symptoms.item_account import ItemAccount
from harness.plugins.applications.checking.symptoms.items import (
    HOW_TO_TRACE,
    AccountCheck,
    EvidenceGap,
    may_take_items,
)
from harness.plugins.applications.checking.symptoms.recovery import (
    CATCH_UP_NS,
    MAX_GRACE_NS,
    MIN_GRACE_NS,
    SECOND_NS,
    SURVIVED_NS,
    Fault,
    Recovery,
)
from harness.plugins.applications.checking.write_account import Survival
from harness.plugins.applications.history.client_activity import ClientActivity, QueueActivity
from harness.wording.sentences import format_count, join_with_and

# Fewer attempts do not show how long the consumer normally pauses.
MIN_ATTEMPTS: Final = 3
MIN_WAITING: Final = 2  # a single item may be a marker, such as a request to stop
MIN_BACKLOG: Final = 10  # fewer items may be left over when producer and consumer stop together
MAX_COMMANDS_NAMED: Final = 4


class StalledConsumer(AccountCheck):
    """Checks that the consumers of queues resume after a fault."""

    section = "stalled-consumer"
    limited_by = "queues"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        account = self.account(activity, recovery)
        stalls = (_stall(q, recovery, _dues(q, account, "kept")) for q in activity.queues)
        yield from list(filter(None, stalls)) or _stopped_commands(activity, recovery)

    def gaps(self, activity: ClientActivity, recovery: Recovery) -> Iterator[EvidenceGap]:
        yield from super().gaps(activity, recovery)
        account = self.account(activity, recovery)
        for queue in activity.queues:
            dues = _dues(queue, account, "undetermined")
            if dues and (found := _stall(queue, recovery, dues)):
                why = f"unless the database lost the items, which is undetermined, {found.sentence}"
                yield EvidenceGap(why, is_minor=not found.proven)
        for last, command, fault in _stopped(activity, recovery):
            prefix = command.partition(" ")[2]
            names = activity.items.never_traced if activity.items and prefix else ()
            if any(n.startswith(prefix) and may_take_items(n, recovery.recorded) for n in names):
                yield EvidenceGap(
                    f"{command} may consume items and stopped at {secs(last)}, around the "
                    f"{fault.name} fault, but its commands were not observed; {HOW_TO_TRACE}",
                    Reason.BLIND_SPOT,
                )

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        count = activity.items.queues if activity.items else len(activity.queues)
        return f"no consumer stalled after a fault ({format_count(count, 'queue')})"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        left = [queue for queue in activity.queues if queue.left]
        oldest = min((q.oldest for q in left if q.oldest is not None), default=recovery.until)
        return {
            "waiting": sum(queue.waiting for queue in left),
            "oldest_waiting_s": max(0, recovery.until - oldest) / 1e9,
        }


def _dues(queue: QueueActivity, account: ItemAccount, survival: Survival) -> list[int]:
    """Return the due times of the waiting items whose additions have the given survival."""
    return [
        due
        for (added, due), answered in zip(queue.arrivals, queue.answered, strict=False)
        if added >= queue.untraced and account.survival(queue.key, answered) == survival
    ]


def _stall(queue: QueueActivity, recovery: Recovery, dues: list[int]) -> Symptom | None:
    """Return the finding for an interval in which no client consumed from a queue."""
    until = queue.resumed or queue.deleted or recovery.until
    fault = recovery.fault_between(
        queue.last, max(queue.last, queue.hung_until or 0, queue.interrupted or 0)
    )
    if queue.group is not None:
        return _stopped_group(queue, recovery)
    since = _waiting_since(queue, recovery, until, dues)
    waited = recovery.working_ns(since, until)
    if fault is None or waited < MIN_GRACE_NS:
        return None
    items = format_count(queue.waiting, "item")
    harm = f"work waited for {secs(waited)} after the database was back ({items})"
    stall = f"the consumer of {queue.key} stalled: {harm}"
    is_harmful = queue.waiting >= MIN_WAITING and not recovery.has_caught_up(since, queue.resumed)
    has_ended = recovery.has_resumed(queue.resumed)
    # A client cannot tell that a pop hangs before the pop's own timeout has passed.
    noticeable = max(since, queue.hung_since + queue.timeout)
    if recovery.calm_ns(noticeable, min(until, queue.hung_until or 0)) >= MAX_GRACE_NS:
        sentence = f"{stall}; {queue.command} has hung since {secs(queue.hung_since)}"
        proven = is_harmful or bool(queue.left)
        allowed = CATCH_UP_NS if has_ended else MAX_GRACE_NS
        unless = "the program abandoned the command on purpose"
        found = symptom(sentence, since, waited, proven=proven, allowed_ns=allowed, unless=unless)
        return with_deadline(found, recovery, has_ended=has_ended)
    if waited < 2 * queue.pause:
        return None
    cause = _describe_gap(queue, fault)
    if is_harmful and _is_overdue(queue, recovery, fault, until):
        allowed = CATCH_UP_NS if has_ended else MIN_GRACE_NS
        unless = f"the consumer {'paused' if queue.resumed else 'exited'} on purpose"
        sentence = f"{stall}; {cause}"
        found = symptom(sentence, since, waited, proven=True, allowed_ns=allowed, unless=unless)
        return with_deadline(found, recovery, has_ended=has_ended)
    sentence = f"the consumer of {queue.key} finished, slept or stalled: {harm}; {cause}"
    return symptom(sentence, since, waited, proven=False)


def _describe_gap(queue: QueueActivity, fault: Fault) -> str:
    """Return from when until when the consuming command did not work."""
    began = f"the {fault.name} fault at {secs(fault.since)}"
    # A consumer may outlast the start of a fault, for example at an isolated primary.
    if queue.last > fault.since and secs(queue.last) != secs(fault.since):
        began = f"{secs(queue.last)}, after {began},"
    if queue.resumed is not None:
        end = f"again only at {secs(queue.resumed)}"
    elif queue.deleted is not None:  # this interval does not show what the consumer did afterwards
        end = f"not again before the items were removed at {secs(queue.deleted)}"
    else:
        end = "never again"
    return f"{queue.command} worked until {began} and {end}"


def _waiting_since(
    queue: QueueActivity, recovery: Recovery, until: int, retained: list[int]
) -> int:
    """Return from when an item waited. `retained` are the due times of the retained items.

    Other items waited too if a reply showed them, or if they can only have been lost after `until`.
    """
    safe_since = max((end for start, end in recovery.data_losses() if start < until), default=0)
    dues = [due for added, due in queue.arrivals if added >= max(safe_since, queue.untraced)]
    # Refused attempts name no queue, so a consumer may have tried in vain during every outage.
    first = min(retained, default=until)
    longest = max(
        (min(end, until) - max(start, first) for start, end in recovery.working), default=0
    )
    dues.append(
        first if longest >= max(MAX_GRACE_NS, 2 * queue.pause) else int(max(first, safe_since))
    )
    if queue.oldest is not None:
        dues.append(queue.oldest)
    return max(min(dues), queue.last, queue.untraced)


def _is_overdue(queue: QueueActivity, recovery: Recovery, fault: Fault, until: int) -> bool:
    """Return whether a fault interrupted a consumer, which stayed away while it was needed."""
    if queue.interrupted is None or queue.attempts < MIN_ATTEMPTS:
        return False
    interrupted = queue.interrupted
    if fault.facts.has("drops-silently"):  # only a timeout reveals that the connection is dead
        interrupted = max(fault.since, queue.hung_since + queue.timeout)
    # Without a backlog, the consumer is known to be needed only while items keep becoming due.
    has_backlog = queue.waiting - queue.added >= MIN_BACKLOG and "RANGE" not in queue.command
    if not has_backlog or queue.retried >= SURVIVED_NS:
        until = max([queue.last_added or 0, *(due for _, due in queue.arrivals)])
    return recovery.is_overdue(interrupted, until, queue.comeback)


def _stopped_group(queue: QueueActivity, recovery: Recovery) -> Symptom | None:
    fault = recovery.fault_between(queue.last, queue.last + SECOND_NS)
    silence = recovery.working_ns(queue.last, recovery.until)
    if fault is None or silence < MAX_GRACE_NS:
        return None
    sentence = (
        f"the group {queue.group} stopped reading {queue.key} at {secs(queue.last)}, around the "
        f"{fault.name} fault, while other clients went on"
    )
    return symptom(sentence, queue.last, silence, proven=False)


def _stopped(activity: ClientActivity, recovery: Recovery) -> list[tuple[int, str, Fault]]:
    """Return the last use and the name of each regular command that stopped at a fault."""
    untraced = activity.items.untraced if activity.items else 0
    return [
        (each.last, each.command, fault)
        for each in activity.commands
        if each.last - each.first >= max(3 * each.pause, SECOND_NS // 2)
        and untraced > each.first
        and (fault := recovery.fault_between(each.last, each.last + 2 * each.pause))
        and recovery.working_ns(each.last, recovery.until) >= max(MIN_GRACE_NS, 2 * each.pause)
    ]


def _stopped_commands(activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
    """Yield a warning for the commands that stopped at a fault, if scripts hid their items."""
    if stopped := _stopped(activity, recovery):
        last, _, fault = max(stopped)
        names = [command for _, command, other in stopped if other == fault]
        silence = recovery.working_ns(last, recovery.until)
        sentence = (
            f"{join_with_and(names, MAX_COMMANDS_NAMED)} stopped at {secs(last)}, around the "
            f"{fault.name} fault, although the application ran for {secs(silence)} after the "
            "database was back; the sender may have stalled, or may have finished its work"
        )
        yield symptom(sentence, last, silence, proven=False)
