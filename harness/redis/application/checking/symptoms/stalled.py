"""The check `stalled`: work waits in a queue whose consumer did not come back after a fault.

A consumer that has finished looks like a consumer that has died. The proof of a stall is therefore
that a fault interrupted the consumer in the middle of its work, or that it is still blocked on a
queue that has work.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from harness.history.client_activity import ClientActivity, QueueActivity
from harness.history.sentences import format_count, join_with_and
from harness.redis.application.checking.symptoms.base import ClientCheck, Symptom, secs, symptom
from harness.redis.application.checking.symptoms.recovery import (
    MAX_GRACE_NS,
    MIN_GRACE_NS,
    SECOND_NS,
    SURVIVED_NS,
    Fault,
    Recovery,
)

# Fewer attempts do not show how long the consumer normally pauses.
MIN_ATTEMPTS: Final = 3
# Each blocked consumer on a dead connection may still take one element from the server.
MIN_ADDED: Final = 2
MAX_COMMANDS_NAMED: Final = 4


class StalledConsumer(ClientCheck):
    """Checks that the consumers of queues resume after a fault."""

    section = "stalled-consumer"
    limited_by = "queues"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        stalls = [each for queue in activity.queues if (each := _stall(queue, recovery))]
        yield from stalls or _stopped_commands(activity, recovery)

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        if not activity.queues:
            return "the application consumed from no list, sorted set or stream"
        return f"no consumer stalled after a fault ({format_count(len(activity.queues), 'queue')})"


def _stall(queue: QueueActivity, recovery: Recovery) -> Symptom | None:
    """Return the finding for a queue in which work waited after the last attempt to consume."""
    if queue.left is False or not (queue.added or queue.left):
        return None
    until = recovery.until if queue.deleted is None else queue.deleted
    since = queue.first_added if queue.added and queue.first_added is not None else queue.last
    waited = recovery.working_ns(since, until)
    fault = recovery.fault_between(queue.last, queue.hung_until or queue.interrupted or queue.last)
    if fault is None or waited < MIN_GRACE_NS:
        return None
    name = queue.key if queue.group is None else f"{queue.key} (group {queue.group})"
    added = f"; {format_count(queue.added, 'command')} added work since" if queue.added else ""
    stall = (
        f"the consumer of {name} stalled: work waited for {secs(waited)} after the database was "
        "back"
    )
    # A list or sorted set that exists has work, but a stream also keeps its consumed entries.
    has_work = queue.added >= MIN_ADDED or (bool(queue.left) and queue.command[0] != "X")
    # A client cannot tell that a pop hangs before the pop's own timeout has passed.
    noticeable = max(since, queue.last + queue.timeout)
    if has_work and recovery.calm_ns(noticeable, min(until, queue.hung_until or 0)) >= MAX_GRACE_NS:
        sentence = f"{stall}; {queue.command} has hung since {secs(queue.last)}{added}"
        return symptom(sentence, since, waited, proven=True, allowed_ns=MAX_GRACE_NS)
    if waited < 2 * queue.pause:
        return None
    if _has_died(queue, recovery, fault):
        sentence = (
            f"{stall}; {queue.command} was sent until the {fault.name} fault at "
            f"{secs(fault.since)} and never again{added}"
        )
        return symptom(sentence, since, waited, proven=True)
    sentence = (
        f"work waited in {name} for {secs(waited)} after the last {queue.command} at "
        f"{secs(queue.last)}; the consumer either finished or stalled after the {fault.name} fault"
    )
    return symptom(sentence, since, waited, proven=False)


def _has_died(queue: QueueActivity, recovery: Recovery, fault: Fault) -> bool:
    """Return whether a fault interrupted a consumer, which stayed away while work kept arriving."""
    if queue.interrupted is None or queue.last_added is None or not queue.concurrent:
        return False
    if queue.attempts < MIN_ATTEMPTS or queue.added < MIN_ADDED or queue.retried >= SURVIVED_NS:
        return False
    interrupted = queue.interrupted
    if fault.name == "half-open":  # only a timeout tells the client that its connection is dead
        interrupted = max(fault.since, queue.last + queue.timeout)
    return recovery.is_overdue(interrupted, queue.last_added, queue.comeback)


def _stopped_commands(activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
    """Yield a warning for the commands that were in regular use until a fault, and then stopped."""
    stopped = [
        (each.last, each.command, fault)
        for each in activity.commands
        if each.last - each.first >= max(3 * each.pause, SECOND_NS // 2)
        and (fault := recovery.fault_between(each.last, each.last + 2 * each.pause))
        and recovery.working_ns(each.last, recovery.until) >= max(MIN_GRACE_NS, 2 * each.pause)
    ]
    if stopped:
        last, _, fault = max(stopped)
        names = [command for _, command, other in stopped if other == fault]
        silence = recovery.working_ns(last, recovery.until)
        sentence = (
            f"{join_with_and(names, MAX_COMMANDS_NAMED)} stopped at {secs(last)}, around the "
            f"{fault.name} fault, although the application ran for {secs(silence)} after the "
            "database was back; the sender may have stalled, or may have finished its work"
        )
        yield symptom(sentence, last, silence, proven=False)
