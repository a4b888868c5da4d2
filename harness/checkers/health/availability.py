"""Checks outages during a run, and the recovery of the database after all faults are healed."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.events import FaultEnded, Settled, SlotsSeen
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import format_count
from harness.topology import slot_of

MIN_OUTAGE_NS = 500_000_000
OUTAGE_ENDING_IDLE_NS = 10**9  # a pause this long between write attempts ends an outage
LOW_AVAILABILITY_SHARE = (
    0.5  # a run that was available for a smaller share of its time gets a warning
)
MAX_STORED_OUTAGES = 1000  # outage windows in a verdict's evidence
TRUNCATION_MARK = "…"  # ends a truncated list of slot owners, possibly in the middle of an entry
DEFAULT_RECOVERY_LIMIT_S: Final = 60.0
# If the harness itself stalls for more than this share of the recovery time limit, a late recovery
# gives an unknown verdict.
MAX_STALLED_SHARE: Final = 0.1


class Availability:
    """Measures outages of the primary, and the time from each healed fault to the next success.

    An outage is a window of at least `MIN_OUTAGE_NS` in which no attempted operation succeeded.

    Args:
        max_outage_s: The longest allowed write outage, from the first attempt to the next success,
            overall and in each shard. If None, outages are only measured.
        reads: The read-only kinds of operation.
        keys_of: Returns the keys of an operation.
        steady: Whether clients send operations continuously. If not, as with an application that
            may be idle, only the time during which writes failed counts.
        primary_part: Returns the part of an operation that the primary served; see `Workload`.
    """

    def __init__(
        self,
        max_outage_s: float | None = None,
        reads: frozenset[str] = frozenset(),
        keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
        *,
        steady: bool = True,
        primary_part: Callable[[Pair], Pair | None] | None = None,
    ) -> None:
        self._max_outage_s = max_outage_s
        self._reads = reads
        self._keys_of = keys_of
        self._steady = steady
        self._primary_part = primary_part or (lambda pair: pair)

    def check(self, recorded: Recorded, /) -> Verdict:
        owner = _shard_lookup(recorded)

        def shard_of(pair: Pair) -> str:
            keys = [] if owner is None else self._keys_of(pair.invoke)
            return owner(keys[0]) if owner is not None and keys else ""

        attempts = list(self._primary_attempts(recorded))
        measured = _measure_availability(recorded, attempts, shard_of)
        if self._max_outage_s is None and self._steady:
            return measured
        writes: dict[str, list[Pair]] = {}  # by shard; the key is "" if the shard is unknown
        for p in attempts:
            if p.invoke.f not in self._reads:
                writes.setdefault(shard_of(p), []).append(p)
        overall_s, by_shard_s = self._longest_outages(writes, recorded.ended_at)
        worst = max(by_shard_s, key=lambda shard: (by_shard_s[shard], shard), default="")
        longest_s = max(overall_s, by_shard_s.get(worst, 0.0))
        where = f"in {worst} " if worst and longest_s > overall_s else ""
        why = f"the longest write outage {where}lasted {longest_s:.3f} s"
        if self._max_outage_s is None:
            gap_ns = _longest_gap_across_fault(
                writes, [began.time for began, _ in recorded.events.faults()]
            )
            if gap_ns:
                why += (
                    "; the longest time between two successful writes that spans the start of a "
                    f"fault was {gap_ns / 1e9:.3f} s"
                )
            return Verdict(valid=True, judged=False, why=why)
        if longest_s > self._max_outage_s:
            why += f", more than the {self._max_outage_s:g} s that --max-unavailable allows"
        valid: Valid = longest_s <= self._max_outage_s if writes else UNKNOWN
        if valid is True and "" in writes and TRUNCATION_MARK in _final_slot_owners(recorded):
            valid = UNKNOWN  # a healthy shard may hide a failed one
            why += (
                "; the verdict on --max-unavailable is unknown, because the cluster's slots are "
                "split into too many ranges to measure the outages of each shard separately"
            )
        outages: dict[str, Any] = {"longest_outage_s": overall_s}
        if named := {shard: by_shard_s[shard] for shard in sorted(by_shard_s) if shard}:
            outages["longest_outage_s_by_shard"] = named
        if not self._steady:
            return Verdict(valid=valid, why=why, evidence=outages)
        why = f"{why}; {measured.why}"
        return Verdict(valid=valid, why=why, evidence={**measured.evidence, **outages})

    def _primary_attempts(self, recorded: Recorded) -> Iterator[Pair]:
        """Yield the operations meant for the primary; any that a replica served count as failed."""
        for pair in recorded.pairs:
            if pair.invoke.node is not None:
                continue
            if pair.done is not None and not recorded.on_primary(pair):
                yield Pair(pair.invoke, pair.done.completed("fail"))
            elif (part := self._primary_part(pair)) is not None:
                yield part

    def _longest_outages(
        self, writes: Mapping[str, Sequence[Pair]], end: int
    ) -> tuple[float, dict[str, float]]:
        """Return the longest write outage in seconds, of the whole database and of each shard.

        Neither implies the other. A healthy shard hides a failed one from the overall figure. And
        a workload that moves from key to key sees only a part of a long outage in each shard."""
        everything = [p for shard_pairs in writes.values() for p in shard_pairs]
        overall = (
            _longest_outage_ns(everything, end, end + 1 if self._steady else OUTAGE_ENDING_IDLE_NS)
            / 1e9
        )
        if len(writes) <= 1:
            return overall, dict.fromkeys(writes, overall)
        # Even clients that send continuously may have nothing to write in one of several shards.
        return overall, {
            s: _longest_outage_ns(shard_pairs, end, OUTAGE_ENDING_IDLE_NS) / 1e9
            for s, shard_pairs in writes.items()
        }


def _final_slot_owners(recorded: Recorded) -> str:
    """Return the slot owners as a node reported them at the end of the run, or ""."""
    seen = recorded.events.of(SlotsSeen)
    return next((owners for owners in seen[-1].what.owners.values() if owners), "") if seen else ""


def _shard_lookup(recorded: Recorded) -> Callable[[str], str] | None:
    """Return a function from a key to its shard; None if no slot owners were reported.

    The function returns "" for a slot whose owner is not known.
    """
    owners, truncated, _ = _final_slot_owners(recorded).partition(TRUNCATION_MARK)
    ranges = []
    # If the list was truncated, its last entry may be incomplete, so drop it.
    for entry in owners.rpartition(" ")[0].split() if truncated else owners.split():
        slots, _, shard = entry.partition("=")
        first, _, last = slots.partition("-")
        ranges.append((int(first), int(last), shard))

    def owner(key: str) -> str:
        slot = slot_of(key)
        return next((shard for first, last, shard in ranges if first <= slot <= last), "")

    return owner if ranges else None


def _longest_outage_ns(writes: Sequence[Pair], end: int, idle_ns: int) -> int:
    """Return the longest time from a first attempt to the next success or the run's end.

    Failed attempts with no success between them form one outage, however far apart they are. If no
    attempt follows them for `idle_ns`, the outage ends with the last failure.
    """
    successes = sorted(p.done.time for p in writes if p.type == "ok" and p.done is not None)
    attempts = sorted(
        (p.invoke.time, end if p.done is None else p.done.time, p.type == "ok") for p in writes
    )
    longest = 0
    for last, following in pairwise([-1, *successes, end]):
        first = bisect_right(attempts, last, key=lambda each: each[0])
        until = bisect_right(attempts, following, key=lambda each: each[0])
        tried = attempts[first:until]
        failed = [(invoked, min(ended, following)) for invoked, ended, ok in tried if not ok]
        waited = [(invoked, following) for invoked, _, ok in tried if ok]
        if failed:
            waited.append((failed[0][0], max(ended for _, ended in failed)))
        longest = max(longest, _longest_merged_span(waited, following, idle_ns))
    return longest


def _longest_merged_span(spans: Sequence[tuple[int, int]], following: int, idle_ns: int) -> int:
    """Return the length of the longest span, merging spans at most `idle_ns` apart.

    The last span extends to `following` if that is within `idle_ns` too.
    """
    longest, began, until = 0, -1, -1
    for first, last in [*sorted(spans), (following, following)]:
        if began < 0 or first - until > idle_ns:
            began = first
        until = max(until, last)
        longest = max(longest, until - began)
    return longest


def _longest_gap_across_fault(writes: Mapping[str, Sequence[Pair]], faults: Sequence[int]) -> int:
    """Return the longest gap between two successes of a shard that spans a fault's start.

    This reveals outages without failures: a driver that waits for a primary sends nothing that
    could fail. Returns 0 if there is no such gap.
    """
    longest = 0
    for shard_pairs in writes.values():
        successes = sorted(
            p.done.time for p in shard_pairs if p.type == "ok" and p.done is not None
        )
        for began in faults:
            after = bisect_right(successes, began)
            if 0 < after < len(successes):
                longest = max(longest, successes[after] - successes[after - 1])
    return longest


def _measure_availability(
    recorded: Recorded, pairs: Sequence[Pair], shard_of: Callable[[Pair], str]
) -> Verdict:
    """Return the availability measurement for the operations meant for the primary.

    `shard_of` returns the shard of an operation, or "" if there is only one.
    """
    times = sorted(p.done.time for p in pairs if p.type == "ok" and p.done is not None)
    if not times:
        why = "no operation on the primary succeeded, so availability could not be measured"
        return Verdict(valid=UNKNOWN, judged=False, why=why)
    begin = recorded.began_at
    end = recorded.ended_at if recorded.healed_at is None else recorded.healed_at
    windows = _outage_windows(pairs, begin, end)
    recoveries: list[dict[str, Any]] = []
    for event in recorded.events.of(FaultEnded):
        if event.ended is not None:
            after = next((t for t in times if t > event.time), None)
            recoveries.append(
                {
                    "after": event.what.fault,
                    "time": event.time,
                    "ms": None if after is None else round((after - event.time) / 1e6, 1),
                }
            )
    share = _available_share(windows, begin, end)
    slowest = max((r["ms"] for r in recoveries if r["ms"] is not None), default=None)
    outages = format_count(len(windows), "outage") if windows else "no outage"
    why = (
        f"the primary was available {share:.0%} of the time, with {outages} of "
        f"{MIN_OUTAGE_NS / 1e9} s or longer"
    )
    if slowest is not None:
        why += (
            f"; after a fault was healed, it took at most {slowest:,.0f} ms until an operation "
            "succeeded"
        )
    shards: dict[str, list[Pair]] = {}
    for p in pairs:
        shards.setdefault(shard_of(p), []).append(p)
    by_shard = {
        shard: round(_available_share(_outage_windows(shard_pairs, begin, end), begin, end), 4)
        for shard, shard_pairs in sorted(shards.items())
        if shard
    }
    return Verdict(
        valid=True,
        judged=False,
        why=why,
        evidence={
            "windows": [{"from": a, "to": b} for a, b in windows[:MAX_STORED_OUTAGES]],
            "window_count": len(windows),
            "recoveries": recoveries[:50],
            "available": round(share, 4),
            **({"by_shard": by_shard} if by_shard else {}),
        },
    )


def _outage_windows(pairs: Sequence[Pair], begin: int, end: int) -> list[tuple[int, int]]:
    """Return the windows of at least `MIN_OUTAGE_NS` in which all attempts failed.

    A window starts at the first attempt, so that a low request rate does not count as an outage.
    """
    times = sorted(p.done.time for p in pairs if p.type == "ok" and p.done is not None)
    points = [begin, *(t for t in times if begin < t < end), end]
    gaps = [(a, b) for a, b in pairwise(points) if b - a >= MIN_OUTAGE_NS]
    first_attempts = [b for _, b in gaps]  # the first attempt in each gap
    ends = list(first_attempts)
    for p in pairs if gaps else ():
        done = end if p.done is None else p.done.time
        for i in range(bisect_right(ends, p.invoke.time), len(gaps)):
            if gaps[i][0] >= done:
                break
            first_attempts[i] = min(first_attempts[i], max(gaps[i][0], p.invoke.time))
    return [(a, b) for a, b in zip(first_attempts, ends, strict=True) if b - a >= MIN_OUTAGE_NS]


def _available_share(windows: Sequence[tuple[int, int]], begin: int, end: int) -> float:
    return 1 - sum(b - a for a, b in windows) / max(1, end - begin)


def low_availability_warning(verdict: Verdict, *, faults: bool = False) -> str | None:
    """Return a warning if no primary was available for most of the run, else None.

    Such a run tested little, however long it took.

    Args:
        verdict: The result of the `Availability` check.
        faults: Whether the run injected any faults.
    """
    shares: dict[str, float] = verdict.evidence.get("by_shard", {})
    worst = min(shares, key=shares.__getitem__, default="")
    share = min(shares.get(worst, 1.0), verdict.evidence.get("available", 1.0))
    if share >= LOW_AVAILABILITY_SHARE:
        return None
    advice = "increase --interval or choose other faults" if faults else "see the server logs"
    return (
        f"{worst or 'the database'} had no available primary for {1 - share:.0%} of the time, so "
        f"this run tested little: {advice}"
    )


class Recovers:
    """Checks that the database recovers within `limit_s` after all faults are healed.

    Every shard must accept writes, and every replica must follow its primary. The default limit is
    a minute, or longer if the servers' settings require it.
    """

    def __init__(self, limit_s: float | None) -> None:
        self._limit_s = limit_s

    def check(self, recorded: Recorded, /) -> Verdict:
        found = recorded.events.of(Settled)
        if not found:
            return Verdict(valid=UNKNOWN, why="the run ended before recovery could be checked")
        event, seen = found[-1], found[-1].what
        limit_s = self._limit_s or max(DEFAULT_RECOVERY_LIMIT_S, seen.usual_ms / 1000)
        evidence = {"ms": seen.ms, "waited_ms": seen.waited_ms, "stalled_ms": seen.stalled_ms}
        if event.error is None and seen.ms is not None and seen.ms <= limit_s * 1000:
            asked = recorded.record and recorded.record.asked
            state = "every shard accepted writes and every replica followed its primary"
            if asked and "await_writes" in asked.unchecked:
                state = "every node was ready"
            why = f"{state} {seen.ms / 1000:.3f} s after the faults were healed"
            return Verdict(valid=True, why=why, evidence=evidence)
        if seen.stalled_ms > limit_s * 1000 * MAX_STALLED_SHARE:
            why = (
                "the machine was too busy to measure recovery: the harness stalled for "
                f"{seen.stalled_ms / 1000:.1f} s"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if seen.unfinished:
            why = (
                "the harness could not finish a change that it had begun, such as a slot "
                f"migration, so recovery was not checked: {event.error}"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        what = event.error or f"recovery took {(seen.ms or 0) / 1000:.1f} s"
        if event.error is not None and seen.waited_ms < limit_s * 1000:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "it is unknown whether the database would have recovered in time, because the "
                    f"harness stopped waiting for recovery before the time limit: {what}"
                ),
                evidence=evidence,
            )
        why = (
            f"the database did not recover within {limit_s:g} s after the faults were healed: "
            f"{what}"
        )
        return Verdict(valid=False, why=why, evidence=evidence)
