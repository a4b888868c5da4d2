"""The claim that a client-side cache (CLIENT TRACKING) is no staler than tracking promises.

Tracking promises no time: a node that hangs, or can't reach its client, tells it nothing. It
promises an order. The invalidation of a write is on the connection before the reply to any command
that was sent after the write was acknowledged. So the readers keep asking their connections
something that no cache answers, and such a reply ends the time in which the old value may be shown.
So does, a second later, the end of the connection, or its word that another node has the key.

A bound in seconds, except during certain faults, was rejected: it would be false on a busy machine,
and would have to know each fault.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate, islice
from typing import Final

from harness.checkers.findings import Findings, seconds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import DriverCall, TrafficSeen
from harness.history.operations import NO_REPLY, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.redis.application.checking.formatting import connection, connection_of
from harness.redis.checkers.driver import calls_of
from harness.redis.checkers.driver_effects import reply_to, words_of
from harness.violations import TYPES

STALE: Final = TYPES["cache-stale-value"]
UNREAD: Final = TYPES["cache-value-never-read"]
BROKEN_NS: Final = 1_000_000_000  # for a client to forget what it has by a connection that failed
ELSEWHERE: Final = ("MOVED", "CLUSTERDOWN", "READONLY")
NEVER: Final = 1 << 62
FEWEST: Final = 20  # answers of a cache, and values in it that were replaced, for a verdict


def _sent(pair: Pair) -> int:
    return pair.invoke.time


def _ended(pair: Pair) -> int:
    return NEVER if pair.done is None else pair.done.time


def _tells(failed: Pair, read: Pair, write: Pair) -> bool:
    """Return whether a command that failed shows that what was read before is not kept fresh."""
    error = "" if failed.done is None else failed.done.error or ""
    if error.startswith(ELSEWHERE) and words_of(failed)[1] == words_of(read)[1]:
        return True
    return error == NO_REPLY or _sent(failed) > _ended(write)


class _Traffic:
    """What went over the connections, each list in the order of sending. Each value is written
    once, by the one writer of its key."""

    def __init__(self, pairs: Sequence[Pair]) -> None:
        self._reads: dict[tuple[str, str], list[Pair]] = {}  # by key and value
        self._writes: dict[str, list[Pair]] = {}  # that were acknowledged, by key
        self._answered: dict[int, list[Pair]] = {}  # by connection
        self._failed: dict[int, list[Pair]] = {}
        for pair in pairs:
            name, *words = words_of(pair)
            ok = pair.type == "ok"
            (self._answered if ok else self._failed).setdefault(connection_of(pair), []).append(
                pair
            )
            if ok and name == "GET":
                self._reads.setdefault((words[0], str(reply_to(pair))), []).append(pair)
            elif ok and name == "SET":
                self._writes.setdefault(words[0], []).append(pair)

    def source(self, call: DriverCall) -> Pair | None:
        """Return the last read that got what a call has returned."""
        reads = self._reads.get((call.command[1], str(call.value)), [])
        at = bisect_right(reads, call.returned or NEVER, key=_sent)
        return reads[at - 1] if at else None

    def replacing(self, read: Pair) -> Pair | None:
        """Return the first write that surely came after the value that a read has got, and that was
        not acknowledged before it: else the database is at fault."""
        writes, value = self._writes.get(words_of(read)[1], []), str(reply_to(read))
        at = bisect_left(writes, _sent(read), key=_ended)
        made = next((w for w in writes[max(0, at - 1) : at + 1] if words_of(w)[2] == value), None)
        after = _ended(read) if made is None else min(_ended(made), _ended(read))
        return next((write for write in writes[at:] if _sent(write) > after), None)

    def sign(self, read: Pair, write: Pair) -> tuple[int, Pair | None]:
        """Return by when the connection of a read had told of a write, and by which command."""
        answered = self._answered[connection_of(read)]
        failed = self._failed.get(connection_of(read), [])
        signs: list[tuple[int, Pair | None]] = [(NEVER, None)]
        at = bisect_right(answered, _ended(write), key=_sent)
        signs += [(_ended(each), each) for each in answered[at : at + 1]]
        later = failed[bisect_right(failed, _sent(read), key=_sent) :]
        telling = islice((p for p in later if _tells(p, read, write)), 1)
        signs += [(max(_ended(p), _ended(write)) + BROKEN_NS, p) for p in telling]
        return min(signs, key=lambda sign: sign[0])


class _Awake:
    """When the driver's program has surely read what came at some time: when it has answered a
    later call. On a busy machine that may take long."""

    def __init__(self, calls: Sequence[DriverCall]) -> None:
        self._called = [call.called for call in calls]
        returned = [call.returned or NEVER for call in reversed(calls)]
        self._first = [*reversed([*accumulate(returned, min)]), NEVER]

    def after(self, time: int) -> int:
        return self._first[bisect_right(self._called, time)]


class FreshCache:
    """The claim that no call got a value from a cache that was told to forget it."""

    def check(self, recorded: Recorded, /) -> Verdict:
        calls = calls_of(recorded)
        traffic, awake = _Traffic(recorded.pairs), _Awake(calls)
        whole = all(event.what.whole for event in recorded.events.of(TrafficSeen))
        findings, counts = Findings(recorded), Counter(reads=0, cached=0)
        replaced: set[int] = set()
        longest_ns = 0
        for call in calls if whole else ():
            if call.command[0] != "GET" or call.error is not None or call.returned is None:
                continue
            counts["reads"] += 1
            read = traffic.source(call)
            if read is None:
                findings.report(UNREAD, keys=call.command[1:2], time=call.called, call=call)
            if read is None or _ended(read) >= call.called:
                continue
            counts["cached"] += 1
            write = traffic.replacing(read)
            if write is None:
                continue
            told_at, sign = traffic.sign(read, write)
            replaced.add(write.invoke.index if sign else -1)
            longest_ns = max(longest_ns, call.called - _ended(write))
            if sign is not None and call.called > awake.after(awake.after(told_at)):
                _report(findings, call, read, write, sign)
        evidence = {**counts, "replaced": len(replaced - {-1}), "longest_s": longest_ns / 1e9}
        if findings:
            return findings.verdict(evidence, f"in {counted(counts['cached'], 'cache hit')}, ")
        overwritten = len(replaced - {-1})
        if min(counts["cached"], overwritten) < FEWEST:
            why = (
                "too little caching to check for stale values: the run had "
                f"{counted(counts['cached'], 'cache hit')} and "
                f"{counted(overwritten, 'cached value')} that a write replaced, and a verdict "
                f"needs {FEWEST} of each; enable client-side caching in the driver"
            )
            why = (
                why
                if whole
                else (
                    "some of the driver's traffic was not recorded, so its cache could not be "
                    "checked"
                )
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"none of {counts['cached']:,} client-side cache hits returned a value after its "
            f"invalidation; an old value was served for at most {seconds(longest_ns)} after its "
            "key was overwritten"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


def _report(findings: Findings, call: DriverCall, read: Pair, write: Pair, sign: Pair) -> None:
    findings.report(
        STALE,
        [(p, " ".join(words_of(p))) for p in (read, write, sign)],
        keys=call.command[1:2],
        value=words_of(write)[2],
        first=read,
        wrong=sign,
        call=call,
        write=write,
        connection=connection(read),
    )
