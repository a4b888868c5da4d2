"""Support for checking data that expires: clock error bounds and expiry operations.

An expiry takes effect at one instant between the earliest and the latest expiry time that the
clocks allow. Adding one `expire` operation per TTL, spanning that interval, lets the ordinary
linearizability checker handle locks and keys with a TTL.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Hashable, Iterable, Sequence
from dataclasses import dataclass
from functools import wraps
from typing import Any, Final

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.checkers.linearizability.checker import check_columns, unknown_unless_write_observed
from harness.checkers.linearizability.outcome import Budget
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.columns import columns_of
from harness.history.events import ClocksSeen
from harness.history.operations import NEMESIS, History, Op, Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import key_of
from harness.models.base import Model

RELATIVE_TTL_NOTE: Final = (
    "before Redis 7.0, replicas receive a relative TTL instead of the expiry time, so a lagging "
    "replica keeps the key longer, even after its promotion"
)
DEFAULT_CLOCK_ERROR_MS: Final = 10  # clock error assumed for a history without a run record
# Multiplies history indices, so that synthetic `expire` operations fit between the recorded ones.
INDEX_SCALE: Final = 1 << 22
EXPIRE: Final = "expire"
# These fields identify a clock fault, because no other fault records them.
CLOCK_FAULT_FIELDS: Final = ("ppm", "clock_ms")
UNBOUNDED_ERROR_NS: Final = 1 << 60
END_OF_TIME: Final = 1 << 62
MIGRATED_TTL_NOTE: Final = (
    "MIGRATE sends a relative TTL, so each slot migration postpones a key's expiry by the time in "
    "transit, which the history does not record"
)


class ClockErrors:
    """Bounds the error of a duration that is measured with the target's wall clocks.

    A duration takes two clock readings, so errors count twice. The bound is twice the target's
    declared clock error, or less if the clocks were monitored, plus twice the offset that each
    clock fault measured. A clock fault that was never healed allows any error.

    Attributes:
        usual: The bound without faults, in ns.
    """

    def __init__(self, recorded: Recorded) -> None:
        record = recorded.record
        declared = DEFAULT_CLOCK_ERROR_MS if record is None else record.target.clock_error_ms
        self.usual = 2 * declared * 1_000_000
        measured_spread = _measured_clock_spread(recorded)
        if measured_spread is not None:
            self.usual = min(self.usual, measured_spread + 2 * DEFAULT_CLOCK_ERROR_MS * 1_000_000)
        binaries = record and record.environment.binaries
        self._return_trip = binaries.latency_ns + binaries.spread_ns if binaries else 0
        if zones := record and record.environment.zones:
            self._return_trip += zones.round_trip_ns // 2
        self._faults: list[tuple[int, int, int]] = []  # (start, end, error), all in ns
        for each in _clock_faults(recorded):
            if each.healed is None or "ahead_ms" not in each.effect:
                self._faults.append((each.began, recorded.ended_at, UNBOUNDED_ERROR_NS))
            else:
                error = round(abs(each.effect["ahead_ms"]) * 1e6)
                self._faults.append((each.began, each.healed, error))
        is_lenient = isinstance(recorded, _WithPostponedExpiries)
        self._postponed_since = _first_relative_migration(recorded) if is_lenient else None

    def since(self, begin: int) -> int:
        """Return the error bound in ns for clock readings from `begin` on.

        All later faults count, because a clock that is set back can make an expired key reappear.
        """
        return self.bound_between(begin, END_OF_TIME)

    def against_client_ms(self) -> int:
        """Return the bound for a time that a client derives from a reply to TIME.

        That reply is stale by its return trip, which a simulated network may make long.
        """
        return math.ceil((self.since(0) + self._return_trip) / 1e6)

    def bound_between(self, begin: int, end: int) -> int:
        """Return the error bound in ns for clock readings between two times of the history."""
        return self.early_bound_between(begin, end) + self.postponement_by(end)

    def postponement_by(self, time: int) -> int:
        """Return by how much the slot migrations until a time may postpone an expiry, in ns."""
        is_postponed = self._postponed_since is not None and self._postponed_since <= time
        return UNBOUNDED_ERROR_NS if is_postponed else 0

    def early_bound_between(self, begin: int, end: int) -> int:
        """Like `bound_between`, but only for the errors that can make a key expire early."""
        return self.usual + 2 * sum(
            error for began, until, error in self._faults if until >= begin and began <= end
        )


class _WithPostponedExpiries(Recorded):
    """A history in which keys may expire arbitrarily late once slots have begun to migrate."""


def _first_relative_migration(recorded: Recorded) -> int | None:
    """Return when Redis Cluster may first have moved a key with MIGRATE, or None."""
    spec = recorded.record and recorded.record.spec
    if not spec or spec.target != "cluster" or spec.options.get("moves") == "atomic":
        return None
    return min((each.began for each in Faults.of(recorded).tagged("reshards")), default=None)


def unknown_if_migrations_explain[C](
    check: Callable[[C, Recorded], Verdict],
) -> Callable[[C, Recorded], Verdict]:
    """Decorate a checker's `check`, so that an expiry postponed by MIGRATE is no violation.

    The delay has no known bound. Allowing it from the start would leave every migration untested,
    so only a failed check is repeated with that allowance.
    """

    @wraps(check)
    def checked(self: C, recorded: Recorded, /) -> Verdict:
        verdict = check(self, recorded)
        if verdict.valid is not False or _first_relative_migration(recorded) is None:
            return verdict
        lenient = _WithPostponedExpiries(recorded.history, recorded.record, fenced=recorded.fenced)
        if (remaining := check(self, lenient)).valid is False:
            return remaining
        why = f"{MIGRATED_TTL_NOTE}: {verdict.why}"
        return Verdict(valid=UNKNOWN, why=why, reasons=(Reason.BLIND_SPOT,))

    return checked


class WithoutClockTolerance:
    """Runs a checker on TTLs without allowing for the clock error that clock faults add.

    The result is a measurement, not a verdict. It shows the effect of clock faults on clients that
    rely on expiry times.
    """

    def __init__(self, checker: Checker) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        history = History(
            replace(op, value={**op.value, "did": {}}) if _is_clock_fault(op) else op
            for op in recorded.history
        )
        without_clock_faults = Recorded(history, recorded.record, fenced=recorded.fenced)
        return replace(self._checker.check(without_clock_faults), judged=False)


def has_clock_faults(recorded: Recorded) -> bool:
    return bool(_clock_faults(recorded))


def _clock_faults(recorded: Recorded) -> Faults:
    return Faults.of(recorded).where(lambda each: each.details.keys() & CLOCK_FAULT_FIELDS)


def _is_clock_fault(op: Op) -> bool:
    details = op.value.get("did") if op.process == NEMESIS and isinstance(op.value, dict) else None
    return isinstance(details, dict) and not details.keys().isdisjoint(CLOCK_FAULT_FIELDS)


def _measured_clock_spread(recorded: Recorded) -> int | None:
    """Return the largest measured spread of the clock offsets of the primaries, in ns.

    Returns None if a node that served clients as the primary was not monitored.
    """
    ahead: dict[str, tuple[int, int]] = {}
    for event in recorded.events.of(ClocksSeen):
        ahead |= event.what.ahead
    used = {p.done.node for p in recorded.primary_pairs if p.done is not None and p.done.node}
    if not used or not used <= ahead.keys():
        return None
    return max(ahead[node][1] for node in used) - min(ahead[node][0] for node in used)


@dataclass(frozen=True, slots=True)
class Deadline:
    """The interval in which a TTL or lease ends, in ns.

    Attributes:
        latest: None if the operation that set the TTL may take effect at any later time.
    """

    earliest: int
    latest: int | None


def deadline_of(
    written: Pair,
    ttl_ms: int,
    clocks: ClockErrors,
    shown: Pair | None = None,
    *,
    until: int = END_OF_TIME,
) -> Deadline:
    """Return the interval in which the TTL that an operation set ends.

    Args:
        written: The operation that set the TTL.
        ttl_ms: The TTL.
        clocks: The clock error bounds.
        shown: The first operation to complete that observed the write. It provides the upper bound
            if the write is indeterminate.
        until: The result is compared only with operations that completed by this time, so later
            clock faults are ignored.
    """
    ttl = ttl_ms * 1_000_000
    # A reply that arrives before the TTL ends was computed from clock readings before `end`, so
    # later clock faults cannot affect the lower bound.
    begin, end = written.invoke.time, written.invoke.time + ttl
    earliest = end - clocks.early_bound_between(begin, end)
    done = written.done if written.type == "ok" else None
    if done is None and shown is not None:
        done = shown.done
    if done is None:
        return Deadline(earliest, None)
    latest = done.time + ttl + clocks.early_bound_between(begin, until)
    # MIGRATE does not move a key that has already expired.
    return Deadline(earliest, latest + clocks.postponement_by(min(latest, until)))


def _observed_deadline(
    written: Pair, ttl_ms: int, clocks: ClockErrors, shown: Pair | None, lookups: Sequence[Pair]
) -> Deadline:
    """Like `deadline_of`, but ignore the clock faults after a reply that had to show the expiry.

    Until a server looks a key up, a clock that is set back can revive the key. `lookups` are the
    successful operations that do so, in order of invocation.
    """
    deadline = deadline_of(written, ttl_ms, clocks, shown, until=written.invoke.time)
    while deadline.latest is not None:
        at = bisect_right(lookups, deadline.latest, key=lambda p: p.invoke.time)
        if at == len(lookups):
            break
        deadline = deadline_of(written, ttl_ms, clocks, shown, until=lookups[at].outcome.time)
        if deadline.latest is not None and deadline.latest < lookups[at].invoke.time:
            return deadline
    return deadline_of(written, ttl_ms, clocks, shown)


# Returns the TTLs that an operation sets, as (value of the `expire` operation, TTL in ms).
TtlsOf = Callable[[Pair], Iterable[tuple[Any, int]]]
# Returns the first operation to complete that observed an indeterminate operation's effect.
ObservedBy = Callable[[Pair], Pair | None]


def _never_observed(pair: Pair) -> None:
    """The default `ObservedBy`: no operation observes an indeterminate write."""
    return


def check_expiring(
    recorded: Recorded,
    model: Model,
    ttls_of: TtlsOf,
    rename: Callable[[Op], Op] = lambda op: op,
    *,
    pairs: Sequence[Pair] | None = None,
    optional: bool = False,
    shown_by: ObservedBy = _never_observed,
    budget: Budget | None = None,
    lookups: Container[str] = (),
) -> Verdict:
    """Check that each key's operations are linearizable together with their expiries.

    Args:
        recorded: The history.
        model: The model, which must have an `expire` operation.
        ttls_of: Returns the TTLs that an operation sets.
        rename: Maps a recorded operation to an operation of the model.
        pairs: The operations to check; by default, all operations on the primary.
        optional: Whether an expiry may be left out, because the model itself removes overdue keys.
        shown_by: Returns the first operation to complete that observed an indeterminate write.
        budget: The limits of the search, or None for the default.
        lookups: The kinds of operation whose reply shows whether the key has expired.
    """
    indexer = _ExpiryIndexer(recorded)
    clocks = ClockErrors(recorded)
    with_expiries: list[Pair] = []
    shown: dict[int, Pair] = {}
    pairs = recorded.primary_pairs if pairs is None else pairs
    lookups_of: dict[Hashable, list[Pair]] = {}
    for p in pairs:
        if p.invoke.f in lookups and p.type == "ok":
            lookups_of.setdefault(key_of(p.invoke), []).append(p)
    for p in pairs:
        scaled = indexer.scaled(p, rename)
        shown[scaled.invoke.index] = p
        with_expiries.append(scaled)
        for value, ttl_ms in () if p.type == "fail" else ttls_of(p):
            own_lookups = lookups_of.get(key_of(p.invoke), ())
            deadline = _observed_deadline(p, ttl_ms, clocks, shown_by(p), own_lookups)
            if optional:
                deadline = Deadline(deadline.earliest, None)
            expiry, for_witness = indexer.expiry(p, value, deadline)
            shown[expiry.invoke.index] = for_witness
            with_expiries.append(expiry)
    with_expiries.sort(key=lambda p: p.invoke.index)
    columns = columns_of(with_expiries, independent=True)
    verdict = check_columns(columns, model, lambda: shown, budget, recorded=recorded)
    return unknown_unless_write_observed(verdict, columns, model, besides=EXPIRE)


class _ExpiryIndexer:
    """Gives synthetic `expire` operations unique indices in the history.

    The indices of the recorded operations are multiplied by `INDEX_SCALE` to make room.
    """

    def __init__(self, recorded: Recorded) -> None:
        self._times = [op.time for op in recorded.history]
        self._indices = [op.index for op in recorded.history]
        self._offset = 0  # distance of the last `expire` index from the adjacent recorded operation

    @staticmethod
    def scaled(p: Pair, rename: Callable[[Op], Op]) -> Pair:
        """Return an operation with its indices multiplied by `INDEX_SCALE`."""

        def scaled(op: Op) -> Op:
            return replace(rename(op), index=INDEX_SCALE * op.index)

        return Pair(scaled(p.invoke), None if p.done is None else scaled(p.done))

    def expiry(self, p: Pair, value: Any, deadline: Deadline) -> tuple[Pair, Pair]:
        """Return the `expire` operation for a TTL, and its form for counterexamples.

        It is concurrent with operations recorded at exactly its earliest or latest time.
        """
        self._offset += 2  # a step of 2 leaves room for both a call and its return
        index, op_value = p.invoke.index, [key_of(p.invoke), value]
        begins = bisect_left(self._times, deadline.earliest)
        before = self._indices[begins] if begins < len(self._times) else self._indices[-1] + 1
        call = max(INDEX_SCALE * before - self._offset, INDEX_SCALE * index + self._offset)
        invoke = Op(call, deadline.earliest, "invoke", p.invoke.process, EXPIRE, op_value)
        shown = replace(invoke, index=index)
        if deadline.latest is None:
            return Pair(invoke), Pair(shown)
        last = self._indices[bisect_right(self._times, deadline.latest) - 1]
        ret = max(INDEX_SCALE * last + self._offset, call + 1)
        ends = {"type": "ok", "time": deadline.latest}
        return Pair(invoke, replace(invoke, index=ret, **ends)), Pair(shown, replace(shown, **ends))
