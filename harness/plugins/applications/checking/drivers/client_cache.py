"""Checks that a client-side cache (CLIENT TRACKING) serves no value after its invalidation.

Tracking guarantees an order, not a delay: a node that hangs, or cannot reach its client, sends no
invalidation. The invalidation for a write arrives on a connection before the reply to any command
that was sent after the write was acknowledged. So the readers keep sending uncacheable commands,
and the reply to one is a barrier after which the old value must not be served. A closed connection
or a redirection is a barrier too, after a grace period of one second.

A fixed bound in seconds would cause false positives on a busy machine, and would need an exception
for every kind of fault.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate, islice
from typing import Final

from harness.checkers.findings import Findings, seconds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import NO_REPLY, Pair
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.drivers.driver import calls_of
from harness.plugins.applications.checking.drivers.driver_effects import command_of, reply_to
from harness.plugins.applications.checking.formatting import connection_label, connection_of
from harness.plugins.applications.history.application import DriverCall, TrafficSeen
from harness.violations import TYPES
from harness.wording.sentences import format_count

STALE_CACHE_VALUE: Final = TYPES["cache-stale-value"]
VALUE_NEVER_READ: Final = TYPES["cache-value-never-read"]
# The time that a client is allowed for flushing its cache after its connection fails.
FLUSH_GRACE_NS: Final = 1_000_000_000
REDIRECT_ERRORS: Final = ("MOVED", "CLUSTERDOWN", "READONLY")
NEVER: Final = 1 << 62
# A verdict needs this many cache hits, and this many cached values that were overwritten.
MIN_SAMPLES: Final = 20


def _invocation_time(pair: Pair) -> int:
    return pair.invoke.time


def _completion_time(pair: Pair) -> int:
    return NEVER if pair.done is None else pair.done.time


def _ends_tracking(failed: Pair, read: Pair, write: Pair) -> bool:
    """Return whether a failed command shows the client that its cached read is no longer tracked.

    Args:
        failed: A failed command on the connection of `read`.
        write: The write that overwrote the value that `read` fetched.
    """
    error = "" if failed.done is None else failed.done.error or ""
    if error.startswith(REDIRECT_ERRORS) and command_of(failed)[1] == command_of(read)[1]:
        return True
    return error == NO_REPLY or _invocation_time(failed) > _completion_time(write)


class _TrafficIndex:
    """An index of the recorded commands, with each list in the order of sending.

    Each key has one writer, which writes each value once.
    """

    def __init__(self, pairs: Sequence[Pair]) -> None:
        self._reads: dict[tuple[str, str], list[Pair]] = {}  # by key and value
        self._writes: dict[str, list[Pair]] = {}  # acknowledged writes, by key
        self._succeeded: dict[int, list[Pair]] = {}  # successful commands, by connection
        # all other commands, by connection
        self._failed: dict[int, list[Pair]] = {}
        for pair in pairs:
            name, *args = command_of(pair)
            ok = pair.type == "ok"
            (self._succeeded if ok else self._failed).setdefault(connection_of(pair), []).append(
                pair
            )
            if ok and name == "GET":
                self._reads.setdefault((args[0], str(reply_to(pair))), []).append(pair)
            elif ok and name == "SET":
                self._writes.setdefault(args[0], []).append(pair)

    def read_that_cached(self, call: DriverCall) -> Pair | None:
        """Return the last GET sent to the server that fetched the value that a library call
        returned."""
        reads = self._reads.get((call.command[1], str(call.value)), [])
        at = bisect_right(reads, call.returned or NEVER, key=_invocation_time)
        return reads[at - 1] if at else None

    def first_overwrite(self, read: Pair) -> Pair | None:
        """Return the first write that certainly overwrote the value that a read fetched.

        Writes acknowledged before the read are skipped: missing those is the database's fault.
        """
        writes, value = self._writes.get(command_of(read)[1], []), str(reply_to(read))
        at = bisect_left(writes, _invocation_time(read), key=_completion_time)
        origin = next(
            (w for w in writes[max(0, at - 1) : at + 1] if command_of(w)[2] == value), None
        )
        after = (
            _completion_time(read)
            if origin is None
            else min(_completion_time(origin), _completion_time(read))
        )
        return next((write for write in writes[at:] if _invocation_time(write) > after), None)

    def invalidation_barrier(self, read: Pair, write: Pair) -> tuple[int, Pair | None]:
        """Return when the invalidation for `write` had certainly reached the reader's connection.

        The result is the time and the command that proves it, or (`NEVER`, None).
        """
        succeeded = self._succeeded[connection_of(read)]
        failed = self._failed.get(connection_of(read), [])
        barriers: list[tuple[int, Pair | None]] = [(NEVER, None)]
        at = bisect_right(succeeded, _completion_time(write), key=_invocation_time)
        barriers += [(_completion_time(each), each) for each in succeeded[at : at + 1]]
        later = failed[bisect_right(failed, _invocation_time(read), key=_invocation_time) :]
        revealing = islice((p for p in later if _ends_tracking(p, read, write)), 1)
        barriers += [
            (max(_completion_time(p), _completion_time(write)) + FLUSH_GRACE_NS, p)
            for p in revealing
        ]
        return min(barriers, key=lambda barrier: barrier[0])


class _DriverProgress:
    """Computes by when the driver must have processed data that arrived at a given time.

    A busy machine can delay the driver arbitrarily, so the only proof is that it has completed a
    call which began later.
    """

    def __init__(self, calls: Sequence[DriverCall]) -> None:
        self._called = [call.called for call in calls]
        returned = [call.returned or NEVER for call in reversed(calls)]
        # For each call, the earliest return of that call or any later call.
        self._earliest_return = [*reversed([*accumulate(returned, min)]), NEVER]

    def next_completion_after(self, time: int) -> int:
        """Return the earliest time at which a call that began after `time` returned."""
        return self._earliest_return[bisect_right(self._called, time)]


class FreshCache:
    """Checks that no call returned a cached value after its invalidation."""

    def check(self, recorded: Recorded, /) -> Verdict:
        calls = calls_of(recorded)
        traffic, progress = _TrafficIndex(recorded.pairs), _DriverProgress(calls)
        complete = all(event.what.whole for event in recorded.events.of(TrafficSeen))
        findings, counts = Findings(recorded), Counter(reads=0, cached=0)
        replaced: set[int] = set()
        longest_ns = 0
        for call in calls if complete else ():
            if call.command[0] != "GET" or call.error is not None or call.returned is None:
                continue
            counts["reads"] += 1
            read = traffic.read_that_cached(call)
            if read is None:
                findings.report(
                    VALUE_NEVER_READ, keys=call.command[1:2], time=call.called, call=call
                )
            # A call is a cache hit only if the server had sent the value before the call began.
            if read is None or _completion_time(read) >= call.called:
                continue
            counts["cached"] += 1
            write = traffic.first_overwrite(read)
            if write is None:
                continue
            invalidated_at, barrier = traffic.invalidation_barrier(read, write)
            replaced.add(write.invoke.index if barrier else -1)
            longest_ns = max(longest_ns, call.called - _completion_time(write))
            if barrier is not None and call.called > progress.next_completion_after(
                progress.next_completion_after(invalidated_at)
            ):
                _report_stale_value(findings, call, read, write, barrier)
        evidence = {**counts, "replaced": len(replaced - {-1}), "longest_s": longest_ns / 1e9}
        if findings:
            return findings.verdict(evidence, f"in {format_count(counts['cached'], 'cache hit')}, ")
        overwritten = len(replaced - {-1})
        if min(counts["cached"], overwritten) < MIN_SAMPLES:
            why = (
                "too little caching to check for stale values: the run had "
                f"{format_count(counts['cached'], 'cache hit')} and "
                f"{format_count(overwritten, 'cached value')} that a write replaced, and a verdict "
                f"needs {MIN_SAMPLES} of each; enable client-side caching in the library"
            )
            why = (
                why
                if complete
                else (
                    "some of the library's traffic was not recorded, so its cache could not be "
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


def _report_stale_value(
    findings: Findings, call: DriverCall, read: Pair, write: Pair, barrier: Pair
) -> None:
    findings.report(
        STALE_CACHE_VALUE,
        [(p, " ".join(command_of(p))) for p in (read, write, barrier)],
        keys=call.command[1:2],
        value=command_of(write)[2],
        first=read,
        wrong=barrier,
        call=call,
        write=write,
        connection=connection_label(read),
    )
