"""Checks outages during a run."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.checkers.health.driver_errors import count_driver_errors
from harness.checkers.health.hidden_outages import longest_possible_outage_ns, shard_of_node
from harness.checkers.health.outages import (
    OUTAGE_ENDING_IDLE_NS,
    Outages,
    Window,
    find_outages,
    idle_between_faults,
    long_gaps,
    merged,
    outages_by_client,
)
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history import remedies
from harness.history.application_events import ApplicationEnded, DriverCalled
from harness.history.attempts import Attempt
from harness.history.client_activity import HALF_OPEN
from harness.history.events import FaultEnded, FinalBegan, SlotsSeen
from harness.history.observations import ACCESS, OPERATIONS, TIMING, BlindSpot
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import format_count
from harness.history.table import OperationTable, aspect_of
from harness.native import _core
from harness.spec import Spec
from harness.topology import slot_of

MIN_OUTAGE_NS = 500_000_000
# A run that was available for a smaller share of its time gets a warning.
LOW_AVAILABILITY_SHARE = 0.5
MAX_STORED_OUTAGES = 1000  # outage windows in a verdict's evidence
TRUNCATION_MARK = "…"  # ends a truncated list of slot owners, possibly in the middle of an entry


class _Writes(NamedTuple):
    """The attempts to write in one run, and their outages.

    Attributes:
        attempts: The attempts by shard; the key is "" if the shard is unknown.
        until: When the clients stopped.
    """

    attempts: dict[str, list[Attempt]]
    until: int
    overall: Outages
    by_shard: dict[str, Outages]
    by_client: dict[str, Outages]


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
        attempts: Returns the attempts to write, if they differ from the operations. The clients are
            then not steady, and the limit also applies to each caller and connection.
    """

    def __init__(
        self,
        max_outage_s: float | None = None,
        reads: frozenset[str] = frozenset(),
        keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
        *,
        steady: bool = True,
        primary_part: Callable[[Pair], Pair | None] | None = None,
        attempts: Callable[[Recorded], Sequence[Attempt]] | None = None,
    ) -> None:
        self._max_outage_s = max_outage_s
        self._reads = reads
        self._keys_of = keys_of
        self._steady = steady and attempts is None
        self._attempts = attempts
        self._primary_part = primary_part
        self._cached: tuple[Recorded, _Writes] | None = None

    def could_hide(self, spot: BlindSpot, recorded: Recorded) -> bool:
        """Return whether an outage above the limit fits into a blind spot."""
        # A driver's calls show every attempt, whatever the recording of its traffic lacks.
        if self._max_outage_s is None or (
            spot.observation != TIMING and recorded.events.of(DriverCalled)
        ):
            return False
        writes = self._writes(recorded)
        since, until = spot.since or 0, min(spot.until or writes.until, writes.until)
        if since >= until or spot.observation == OPERATIONS:
            return since < until
        shard = shard_of_node(recorded, spot.where.removesuffix(HALF_OPEN))
        retry_ns = 0 if spot.observation == TIMING else OUTAGE_ENDING_IDLE_NS
        return any(
            longest_possible_outage_ns((since, until), attempts, writes.by_shard[name], retry_ns)
            > self._max_outage_s * 1e9
            for name, attempts in writes.attempts.items()
            if name == shard or shard not in writes.attempts
        )

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict = self._check_observed(recorded)
        spots = recorded.events.of(BlindSpot)
        if not verdict.judged and any(each.what.observation == ACCESS for each in spots):
            why = f"{verdict.why}; this includes times when the harness's own access failed"
            return replace(verdict, why=why)
        if verdict.valid is not False or self._max_outage_s is None:
            return verdict
        writes, stalls = self._writes(recorded), Stalls(recorded)
        excused = (
            stalls.excuse(verdict, since, until, late_ns)
            for found in (writes.overall, *writes.by_shard.values(), *writes.by_client.values())
            for since, until in found.windows
            if (late_ns := until - since - self._max_outage_s * 1e9) > 0
        )
        # One outage that the stalls cannot explain is proof.
        return min(excused, key=lambda each: each.valid is not False, default=verdict)

    def _check_observed(self, recorded: Recorded) -> Verdict:
        measured = None
        if self._steady:
            attempts = self._primary_attempts(recorded).sorted_by("began")
            shards = self._by_shard(attempts, recorded)
            measured = _measure_availability(recorded, attempts, shards, self._reads)
        if self._max_outage_s is None and measured is not None:
            return measured
        writes, until, overall, by_shard, by_client = self._writes(recorded)
        longest_s, why = _describe_longest(overall, by_shard, by_client)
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
        evidence: dict[str, Any] = {"longest_outage_s": overall.longest_s}
        if named := {shard: by_shard[shard].longest_s for shard in sorted(by_shard) if shard}:
            evidence["longest_outage_s_by_shard"] = named
        if by_client:
            client = max(by_client, key=lambda name: by_client[name].longest_s)
            evidence["longest_client_outage_s"] = by_client[client].longest_s
            evidence["client_with_longest_outage"] = client
        if measured is None:
            return Verdict(valid=valid, why=why, evidence=evidence)
        evidence = {**measured.evidence, **evidence}
        if valid is not False or measured.valid is not True:
            return Verdict(valid=valid, why=f"{why}; {measured.why}", evidence=evidence)
        # The measurement also counts reads and healthy shards, so it could report no outage.
        windows = merged(w for found in (overall, *by_shard.values()) for w in found.windows)
        share, total = _outage_total(windows, self._min_listed_ns, (recorded.began_at, until))
        evidence["available"] = min(evidence["available"], math.floor(share * 1e4) / 1e4)
        if overall.longest_s == longest_s:
            evidence["longest_outage_at_s"] = round(overall.longest[0] / 1e9, 3)
            total += f"; the longest began at {overall.longest[0] / 1e9:.3f} s"
        return Verdict(valid=valid, why=f"{why}; {total}", evidence=evidence)

    def _primary_attempts(self, recorded: Recorded) -> OperationTable:
        """Return the operations meant for the primary; see `_is_success` for their outcome."""
        routed = recorded.table.where(lambda p: p.invoke.node is None)
        if self._primary_part is None:
            return routed
        parts = (self._primary_part(p) if recorded.on_primary(p) else p for p in routed)
        return OperationTable.of([part for part in parts if part is not None])

    def _by_shard(self, attempts: OperationTable, recorded: Recorded) -> dict[str, OperationTable]:
        """Group the attempts by shard, if there are shards. An unknown shard has the name ""."""
        if (owner := _shard_lookup(recorded)) is None:
            return {}
        return attempts.groups(
            lambda p: next(map(owner, self._keys_of(p.invoke)), ""), aspect_of(self._keys_of)
        )

    def _writes(self, recorded: Recorded) -> _Writes:
        """Return the writes until the clients stopped, so that no later phase extends an outage."""
        if self._cached is None or self._cached[0] is not recorded:
            owner, until = _shard_lookup(recorded), self._clients_stopped_at(recorded)
            writes: dict[str, list[Attempt]] = {}
            for each in self._write_attempts(recorded):
                if each.began <= until:
                    shard = (
                        "" if owner is None else each.shard if each.key is None else owner(each.key)
                    )
                    attempt = each if each.ended <= until else each._replace(ended=until)
                    writes.setdefault(shard, []).append(attempt)
            self._cached = recorded, self._find_outages(writes, until, recorded)
        return self._cached[1]

    def _clients_stopped_at(self, recorded: Recorded) -> int:
        if not self._steady:  # a program may continue after healing
            ends = [event.time for event in recorded.events.of(ApplicationEnded)]
            ends += [event.time for event in recorded.events.of(FinalBegan)]
            return min(ends, default=recorded.ended_at)
        if (healed := recorded.healed_at) is None:
            return recorded.ended_at
        before = recorded.table.between("began", high=healed - 1)
        completed = before.completed()
        last = completed.latest("ended", healed)
        return last if len(completed) == len(before) else max(last, healed)

    def _write_attempts(self, recorded: Recorded) -> Sequence[Attempt]:
        if self._attempts is not None:
            return self._attempts(recorded)
        has_shards = bool(_final_slot_owners(recorded))
        return [
            Attempt(
                p.invoke.time,
                recorded.ended_at if p.done is None else p.done.time,
                _is_success(p, recorded),
                next(iter(self._keys_of(p.invoke)), None) if has_shards else None,
            )
            for p in self._primary_attempts(recorded).where(lambda p: p.invoke.f not in self._reads)
        ]

    def _find_outages(
        self, writes: dict[str, list[Attempt]], until: int, recorded: Recorded
    ) -> _Writes:
        """Return the write outages of the whole database, of each shard and of each client.

        None implies another. A healthy shard or client hides a failed one from the overall figure.
        And a workload that moves from key to key sees only a part of a long outage in each shard.
        """
        # The last outage of a client that may be idle ends with its last failure.
        end, min_ns = until if self._steady else recorded.ended_at, self._min_listed_ns
        is_idle = None if self._steady else idle_between_faults(recorded)
        everything = [each for in_shard in writes.values() for each in in_shard]
        idle_ns = end + 1 if self._steady else OUTAGE_ENDING_IDLE_NS
        overall = find_outages(everything, end, min_ns, idle_ns=idle_ns, is_idle=is_idle)
        # Even clients that send continuously may have nothing to write in one of several shards.
        by_shard = {
            shard: find_outages(in_shard, end, min_ns, is_idle=is_idle)
            if len(writes) > 1
            else overall
            for shard, in_shard in writes.items()
        }
        by_client = outages_by_client(everything, end, min_ns, is_idle)
        return _Writes(writes, until, overall, by_shard, by_client)

    @property
    def _min_listed_ns(self) -> int:
        """The length from which an outage is counted, which includes all that exceed the limit."""
        if self._max_outage_s is None:
            return MIN_OUTAGE_NS
        return max(1, round(min(MIN_OUTAGE_NS, self._max_outage_s * 1e9)))


def _describe_longest(
    overall: Outages, by_shard: Mapping[str, Outages], by_client: Mapping[str, Outages]
) -> tuple[float, str]:
    """Return the length of the longest outage in seconds, and a clause that describes it."""
    shards = {f"in {s} " if s else "": by_shard[s] for s in sorted(by_shard, reverse=True)}
    clients = {f"of {client} ": found for client, found in by_client.items()}
    where, found = max(
        [("", overall), *shards.items(), *clients.items()], key=lambda each: each[1].longest_s
    )
    return found.longest_s, f"the longest write outage {where}lasted {found.longest_s:.3f} s"


def _outage_total(windows: Sequence[Window], min_ns: int, run: Window) -> tuple[float, str]:
    """Return the share of the run without a write outage, and a clause about those outages."""
    share = _available_share(windows, *run)
    length = f"of {min_ns / 1e9:g} s or longer"
    # Round up, so that an outage is never shown as 0%.
    percent = min(100, math.ceil((1 - share) * 100))
    return (
        share,
        f"{format_count(len(windows), 'write outage')} {length} took {percent}% of the run",
    )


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


def _longest_gap_across_fault(
    writes: Mapping[str, Sequence[Attempt]], faults: Sequence[int]
) -> int:
    """Return the longest gap between two successes of a shard that spans a fault's start.

    This reveals outages without failures: a driver that waits for a primary sends nothing that
    could fail. Returns 0 if there is no such gap.
    """
    longest = 0
    for in_shard in writes.values():
        successes = sorted(each.ended for each in in_shard if each.ok)
        for began in faults:
            after = bisect_right(successes, began)
            if 0 < after < len(successes):
                longest = max(longest, successes[after] - successes[after - 1])
    return longest


def _is_success(attempt: Pair, recorded: Recorded) -> bool:
    """Return whether an attempt succeeded. It counts as failed if a replica served it."""
    return attempt.type == "ok" and recorded.on_primary(attempt)


def _success_times(attempts: OperationTable, recorded: Recorded) -> Sequence[int]:
    return _core.sort(attempts.where(lambda p: _is_success(p, recorded)).column("ended"))


def _measure_availability(
    recorded: Recorded,
    pairs: OperationTable,
    shards: Mapping[str, OperationTable],
    reads: frozenset[str],
) -> Verdict:
    """Return the availability measurement for the operations meant for the primary."""
    times = _success_times(pairs, recorded)
    if not times:
        why = "no operation on the primary succeeded, so availability could not be measured"
        return Verdict(valid=UNKNOWN, judged=False, why=why)
    begin = recorded.began_at
    end = recorded.ended_at if recorded.healed_at is None else recorded.healed_at
    windows = _outage_windows(pairs, recorded, begin, end)
    recoveries: list[dict[str, Any]] = []
    for event in recorded.events.of(FaultEnded):
        if event.ended is not None:
            after = next(iter(times[bisect_right(times, event.time) :]), None)
            recoveries.append(
                {
                    "after": event.what.fault,
                    "time": event.time,
                    "ms": None if after is None else round((after - event.time) / 1e6, 1),
                }
            )
    share = _available_share(windows, begin, end)
    slowest = max((r["ms"] for r in recoveries if r["ms"] is not None), default=None)
    writes = pairs.where(lambda p: p.invoke.f not in reads)
    write_windows = _outage_windows(writes, recorded, begin, end)
    by_driver = bool(windows) and count_driver_errors(recorded).may_explain_outages
    why = _describe_availability(share, windows, write_windows, by_driver=by_driver)
    if slowest is not None:
        why += (
            f"; after a fault was healed, it took at most {slowest:,.0f} ms until an operation "
            "succeeded"
        )
    by_shard = {
        shard: round(
            _available_share(_outage_windows(shard_pairs, recorded, begin, end), begin, end), 4
        )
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


def _describe_availability(
    share: float, windows: Sequence[Window], write_windows: Sequence[Window], *, by_driver: bool
) -> str:
    """Describe the outages, or the periods without a successful write if reads hide them.

    `by_driver` means that the driver program may have caused the outages.
    """
    length = f"of {MIN_OUTAGE_NS / 1e9} s or longer"
    outages = f"{format_count(len(windows), 'outage') if windows else 'no outage'} {length}"
    if by_driver:
        return (
            f"operations succeeded {share:.0%} of the time, with {outages} that the driver "
            "program may have caused"
        )
    write_outages_ns = [b - a for a, b in write_windows]
    if sum(write_outages_ns) - sum(b - a for a, b in windows) >= MIN_OUTAGE_NS:
        return (
            f"reads or writes succeeded {share:.0%} of the time, but no write succeeded in "
            f"{format_count(len(write_windows), 'period')} {length} (at most "
            f"{max(write_outages_ns) / 1e9:.1f} s)"
        )
    return f"the database was available {share:.0%} of the time, with {outages}"


def _outage_windows(
    pairs: OperationTable, recorded: Recorded, begin: int, end: int
) -> list[Window]:
    """Return the windows of at least `MIN_OUTAGE_NS` in which all attempts failed.

    A window starts at the first attempt, so that a low request rate does not count as an outage.
    `pairs` must be sorted by the time of invocation.
    """
    times = _success_times(pairs, recorded)
    gaps = list(long_gaps(times, begin, end, MIN_OUTAGE_NS))
    starts = pairs.column("began")
    # After the time limit, the run only waits for pending operations. If the newest attempt has
    # succeeded, an older request that the database dropped does not make that wait an outage.
    if gaps and gaps[-1][1] == end and (count := bisect_left(starts, end)):
        newest = pairs[bisect_left(starts, starts[count - 1])]
        if _is_success(newest, recorded) and newest.outcome.time < end:
            gaps.pop()
    busy_until, windows = _core.running_max(pairs.column("ended")), []
    for since, until in gaps:
        first = bisect_right(busy_until, since)  # the first attempt that had not ended by then
        if first < len(starts) and until - starts[first] >= MIN_OUTAGE_NS:
            windows.append((max(since, starts[first]), until))
    return windows


def _available_share(windows: Sequence[tuple[int, int]], begin: int, end: int) -> float:
    return 1 - sum(b - a for a, b in windows) / max(1, end - begin)


def low_availability_warning(
    verdict: Verdict, *, faults: bool = False, by_driver: bool = False, spec: Spec | None = None
) -> str | None:
    """Return a warning if no primary was available for most of the run, else None.

    Such a run tested little, however long it took.

    Args:
        verdict: The result of the `Availability` check.
        faults: Whether the run injected any faults.
        by_driver: Whether the driver program may have caused the outages.
    """
    shares: dict[str, float] = verdict.evidence.get("by_shard", {})
    worst = min(shares, key=shares.__getitem__, default="")
    share = min(shares.get(worst, 1.0), verdict.evidence.get("available", 1.0))
    if share >= LOW_AVAILABILITY_SHARE:
        return None
    if by_driver:
        where = f" in {worst}" if worst else ""
        return (
            f"no operation succeeded{where} for {1 - share:.0%} of the time, so this run tested "
            "little; the driver program may be the cause: see logs/driver.log"
        )
    advice = remedies.fewer_faults(spec) if faults else "see the server logs"
    return (
        f"{worst or 'the database'} was unavailable for {1 - share:.0%} of the time, so "
        f"this run tested little: {advice}"
    )
