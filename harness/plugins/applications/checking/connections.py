"""Measures how an application's connections recovered from faults, and which writes were retried.

Neither measurement affects the verdict: a client library that waits too long, or repeats an
unanswered write, is not the database's fault. A retry can only be suspected, because an application
may send the same write again on purpose.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Hashable, Iterator, Sequence
from typing import Any, Final

import msgspec

from harness.account.attempts import Attempt, Attempts
from harness.account.outages import MIN_OUTAGE_NS, OutageFinder
from harness.checkers.findings import Findings
from harness.checkers.health.outage_figures import longest_bounds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import freeze
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import POSSIBLE_LABEL
from harness.plugins.applications.checking.attempts import application_attempts, sent_writes
from harness.plugins.applications.checking.formatting import (
    connection_label,
    connection_of,
    describe_command,
)
from harness.plugins.applications.checking.program_outages import AttemptsOf, program_outages
from harness.plugins.applications.checking.symptoms.base import GUIDE
from harness.plugins.applications.history.script_events import strip_call_numbers
from harness.redis.command_table import BLOCKING_POPS, FLUSHES
from harness.redis.history.recorded_commands import command_of, database_of, group_of
from harness.violations import TYPES
from harness.wording.sentences import format_count

# A write that takes at least this long counts as an interruption.
SLOW_WRITE_NS: Final = MIN_OUTAGE_NS
WRITE_RESENT: Final = TYPES["write-perhaps-resent"]
# Writes that are harmless to repeat, and blocking pops, which consumers send in a loop anyway.
_IDEMPOTENT_COMMANDS: Final = frozenset(
    b"DEL EXPIRE EXPIREAT GEOADD HDEL HMSET HSET LSET MSET PERSIST PEXPIRE PEXPIREAT PFADD PSETEX "
    b"SADD SETBIT SETEX SETRANGE SREM UNLINK XACK XDEL XREADGROUP XTRIM ZREM ZREMRANGEBYLEX "
    b"ZREMRANGEBYSCORE".decode().split()
).union(BLOCKING_POPS, FLUSHES)
# With these options, a second SET or ZADD changes the value again, or reports a false conflict.
_UNREPEATABLE_OPTIONS: Final = frozenset({"GET", "INCR", "NX"})


class Interruption(msgspec.Struct, kw_only=True):
    """A period in which a connection could not write.

    Attributes:
        connection: The number of the connection.
        from_s: The invocation time of the first write that failed, got no reply or was slow.
        until_s: The time of the next successful write; None if the connection never recovered.
        waited_s: The length of the period, or how long the connection kept waiting for replies.
    """

    connection: int
    from_s: float
    until_s: float | None
    waited_s: float


def interruptions(connection: int, writes: Sequence[Attempt]) -> list[Interruption]:
    """Return the interruptions of one connection."""
    finder = OutageFinder(clients="steady", end=max(each.ended for each in writes))
    return [
        Interruption(
            connection=connection,
            from_s=each.since / 1e9,
            until_s=None if each.recovered is None else each.recovered / 1e9,
            waited_s=each.observed / 1e9,
        )
        for each in finder.find(Attempts.of(writes))
    ]


def _is_hung(unrecovered: Interruption, success_times: Sequence[float]) -> bool:
    """Return whether a connection kept waiting long after writes on other connections succeeded."""
    first = bisect_left(success_times, unrecovered.from_s + SLOW_WRITE_NS / 1e9)
    return (
        first < len(success_times)
        and success_times[first] + SLOW_WRITE_NS / 1e9 < unrecovered.from_s + unrecovered.waited_s
    )


class InterruptionChecker:
    """Measures how long each connection could not write, and which connections never recovered.

    A client library should replace a connection that hangs, instead of waiting on it.
    """

    def __init__(self, attempts: AttemptsOf = application_attempts) -> None:
        self._attempts = attempts

    def check(self, recorded: Recorded, /) -> Verdict:
        writes: dict[int, list[Attempt]] = {}
        for pair, attempt in sent_writes(recorded):
            writes.setdefault(connection_of(pair), []).append(attempt)
        found = [each for number, own in writes.items() for each in interruptions(number, own)]
        found.sort(key=lambda each: -each.waited_s)
        recovered = [each for each in found if each.until_s is not None]
        unrecovered = [each for each in found if each.until_s is None]
        outages = program_outages(self._attempts, recorded)
        parts = []
        if recovered:
            parts.append(
                f"{len({each.connection for each in recovered})} of {len(writes)} connections had "
                "writes that failed, got no reply or took 0.5 s or longer (longest on connection "
                f"{recovered[0].connection}, starting at {recovered[0].from_s:.3f} s)"
            )
        success_times = sorted(w.began / 1e9 for own in writes.values() for w in own if w.ok)
        hung = [each for each in unrecovered if _is_hung(each, success_times)]
        if hung:
            parts.append(
                f"{format_count(len(hung), 'connection')} hung while others received replies "
                f"(connection {hung[0].connection} waited {hung[0].waited_s:.3f} s)"
            )
        if closed := len(unrecovered) - len(hung):
            last = max(each.from_s for each in unrecovered)
            writes_continued = success_times and success_times[-1] > last
            parts.append(
                f"{format_count(closed, 'connection')} ended after a failed or "
                "unanswered write, and "
                + (
                    "other connections continued writing"
                    if writes_continued
                    else "no later write succeeded"
                )
            )
        why = (
            "; ".join(parts)
            or f"every write on {format_count(len(writes), 'connection')} succeeded within 0.5 s"
        )
        evidence = {"interruptions": msgspec.to_builtins(found[:100]), **longest_bounds(outages)}
        return Verdict(valid=bool(writes) or UNKNOWN, judged=False, why=why, evidence=evidence)


def _command_identity(write: Pair) -> Hashable:
    """Return a hashable (database, command) that is equal for a write and its retry.

    The serial numbers (`#n`) that the recorder inserts into some commands, such as FLUSHALL, are
    removed.
    """
    args = strip_call_numbers(command_of(write).args)
    return database_of(write), freeze(args[2] if args[0] == "EXEC" else args)


def _is_unanswered(write: Pair) -> bool:
    """Return whether the application got no reply, even if the server sent one too late."""
    return write.done is None or write.type == "info" or write.done.how == "unheard"


def _once_per_command(writes: Sequence[Pair]) -> Iterator[Pair]:
    """Yield the writes, without duplicates of commands that were recorded several times.

    The history is split into groups of related keys, and a command that may use any key is recorded
    once for each group.
    """
    groups: dict[Hashable, Any] = {}
    for p in writes:
        if p.invoke.f == "other":
            group, args = group_of(p), command_of(p).args
            if groups.setdefault((connection_of(p), p.invoke.time, freeze(args)), group) != group:
                continue
        yield p


def retries(writes: Sequence[Pair]) -> Iterator[tuple[Pair, Pair]]:
    """Yield each unanswered write with its retry, given all writes in order of invocation.

    A retry is the next identical write on a connection that had not sent this command before the
    unanswered write. This rule excludes connections that send the same write all the time, such as
    increments of a shared counter.
    """
    waiting: dict[Hashable, deque[Pair]] = {
        _command_identity(p): deque() for p in writes if _is_unanswered(p)
    }
    # The history index at which each (command, connection) pair first occurs.
    first_sent: dict[tuple[Hashable, int], int] = {}
    for p in _once_per_command(writes) if waiting else ():
        command = _command_identity(p)
        unanswered = waiting.get(command)
        if unanswered is None:
            continue
        since = first_sent.setdefault((command, connection_of(p)), p.invoke.index)
        if unanswered and unanswered[0].invoke.index < since:
            yield unanswered.popleft(), p
        if _is_unanswered(p):
            unanswered.append(p)


def _is_repeatable(args: Sequence[Any]) -> bool:
    """Return whether sending a command twice has the same effect and meaning as sending it once."""
    name = str(args[0]).upper()
    if name == "EXEC":
        return all(_is_repeatable(command) for command in args[2])
    if name in ("SET", "ZADD"):
        options = args[3:] if name == "SET" else args[2:6]
        return _UNREPEATABLE_OPTIONS.isdisjoint(str(option).upper() for option in options)
    return name in _IDEMPOTENT_COMMANDS


class RetriedWritesChecker:
    """Warns of unanswered, non-idempotent writes that were sent again on another connection."""

    def check(self, recorded: Recorded, /) -> Verdict:
        writes = [p for p in recorded.pairs if p.invoke.f != "read" and p.type != "fail"]
        findings = Findings(recorded)
        for first, retry in retries(writes):
            if _is_repeatable(command_of(first.invoke).args):
                continue
            rows = [(pair, describe_command(pair)) for pair in (first, retry)]
            findings.report(
                WRITE_RESENT,
                rows,
                first=first,
                wrong=retry,
                command=describe_command(first),
                connection=connection_label(first),
                other_connection=connection_label(retry),
            )
        why = "no unanswered, non-idempotent write was sent again on another connection"
        evidence: dict[str, Any] = {}
        if findings:
            found = findings.verdict({"guide": f"{GUIDE}#possible-duplicate"})
            why = POSSIBLE_LABEL + found.why
            evidence = {**found.evidence, "possible": [why]}
        return Verdict(valid=True, judged=False, of_application=True, why=why, evidence=evidence)
