"""Measures throughput and latency by kind of operation, and enforces `--max-p99`."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from harness.account.attempts import WaitOf
from harness.account.primary_operations import PartsOf
from harness.account.read_contention import ReadContention
from harness.checkers.health.driver_errors import count_driver_errors
from harness.checkers.health.stalls import Stalls
from harness.checkers.health.zone_latency import operations_by_zone
from harness.checkers.scope import omitted_operations
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.table import OperationTable
from harness.wording.sentences import format_count

NS_PER_S: Final = 10**9
MIN_OPS_PER_WINDOW: Final = 100  # operations that a window needs for a rate estimate
RATE_TOLERANCE: Final = 0.8  # sending this share of --rate counts as reaching it


class Performance:
    """Measures the latency of successful operations, and the throughput in the planned duration.

    If `max_p99_s` is set, the p99 latency of every kind of operation must not exceed it. That
    figure includes operations that timed out, and excludes the deliberate waits that `wait_of`
    declares. For a scenario, it covers the `timed_requests`. With a workload's `reads` and
    `keys_of`, the primary's reads are also measured separately for keys with and without a write in
    flight. With `connection_of`, a request is not due while an earlier request of its connection
    waits on purpose.
    """

    def __init__(
        self,
        max_p99_s: float | None = None,
        reads: frozenset[str] = frozenset(),
        keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
        wait_of: WaitOf | None = None,
        timed_requests: PartsOf | None = None,
        connection_of: Callable[[Pair], int] | None = None,
    ) -> None:
        self._connection_of = connection_of
        self._wait_of = wait_of or (lambda op: 0)
        self._parts_of = timed_requests or (lambda pair: [pair])
        self._reads, self._keys_of = reads, keys_of
        self._max_p99_s = max_p99_s

    def check(self, recorded: Recorded, /) -> Verdict:
        pairs = recorded.table.completed()
        if not pairs:
            judged = self._max_p99_s is not None
            return Verdict(
                valid=UNKNOWN,
                judged=judged,
                why="no operation completed, so throughput and latency could not be measured",
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        until = recorded.planned_end
        seconds = max(1e-9, (until - recorded.began_at) / 1e9)
        by_f = pairs.succeeded().groups(lambda p: p.invoke.f)
        rate = len(pairs.between("ended", high=until)) / seconds
        # The history of a large application recording keeps only a sample of the operations, so
        # scale the rate up to include the rest.
        rate *= 1 + sum(omitted_operations(recorded).values()) / len(pairs)
        evidence: dict[str, Any] = {
            "ops_per_s": round(rate, 1),
            "seconds": round(seconds, 3),
            "latency_ms": {f: latency_quantiles(by_f[f]) for f in sorted(by_f)},
        }
        contention = ReadContention.of(recorded, self._reads, self._keys_of)
        if contention is not None and any(contention):
            groups = {name: reads for name, reads in contention._asdict().items() if reads}
            evidence["primary_reads"] = {name: len(reads) for name, reads in groups.items()}
            evidence["primary_read_latency_ms"] = {
                name: latency_quantiles(reads) for name, reads in groups.items()
            }
        if recorded.record is not None and (zones := recorded.record.environment.zones):
            evidence["by_zone"] = {
                kind: {name: latency_quantiles(group)["p50"] for name, group in by_zone.items()}
                for kind, by_zone in operations_by_zone(recorded, zones, self._reads).items()
            }
        why = f"{rate:,.0f} operations per second over {seconds:.0f} s"
        if self._max_p99_s is None:
            return Verdict(valid=True, judged=False, evidence=evidence, why=why)
        waited, deliberate = self._wait_times_ms(recorded)
        if not waited:
            return Verdict(
                valid=UNKNOWN,
                evidence=evidence,
                why="no operation was executed, so --max-p99 could not be checked",
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        slowest = {f: quantiles(v)["p99"] for f, v in waited.items()}
        f = max(slowest, key=slowest.__getitem__)
        evidence["limited_p99_ms"], omitted = dict(sorted(slowest.items())), ""
        if deliberate:
            evidence["deliberate_waits"] = deliberate
            omitted = f"; without the deliberate waits of {format_count(deliberate, 'operation')}"
        why = f"the highest p99 latency was {slowest[f]:g} ms, for {f} operations"
        limit_ms = self._max_p99_s * 1000
        if slowest[f] > limit_ms:
            why = (
                f"the p99 latency of {f} operations was at least {slowest[f]:g} ms, but --max-p99 "
                f"allows {limit_ms:g} ms"
            )
            unstalled, _ = self._wait_times_ms(recorded, Stalls(recorded))
            if all(quantiles(each)["p99"] <= limit_ms for each in unstalled.values()):
                why = f"the machine was overloaded, and stalls of the harness explain this: {why}"
                return Verdict(
                    valid=UNKNOWN, evidence=evidence, why=why + omitted, reasons=(Reason.OVERLOAD,)
                )
        return Verdict(valid=slowest[f] <= limit_ms, evidence=evidence, why=why + omitted)

    def _wait_times_ms(
        self, recorded: Recorded, without: Stalls | None = None
    ) -> tuple[dict[str, list[float]], int]:
        """Return how long results were overdue, in ms by kind, and the number of deliberate waits.

        An indeterminate operation counts until its timeout, or until the end of the run. The stalls
        in `without` are subtracted.
        """
        found: dict[str, list[float]] = {}
        executed, deliberate = recorded.table.where(lambda p: p.type != "fail"), 0
        unblocked_at = self._unblocked_times(recorded)
        for group in executed.groups(lambda p: p.invoke.f).values():
            for pair in _undelayed(group):
                deliberate += self._wait_of(pair.invoke) > 0
                for p in self._parts_of(pair):
                    until = recorded.ended_at if p.done is None else p.done.time
                    began = unblocked_at.get(pair.invoke.index, p.invoke.time)
                    due = min(until, began + self._wait_of(p.invoke))
                    until -= without.within(due, until) if without else 0
                    if p.type != "fail":
                        found.setdefault(p.invoke.f, []).append((until - due) / 1e6)
        return found, deliberate

    def _unblocked_times(self, recorded: Recorded) -> dict[int, int]:
        """Return when the deliberate waits ahead of a pipelined request ended, by its index."""
        if self._connection_of is None:
            return {}
        found: dict[int, int] = {}
        blocked_until: dict[int, int] = {}  # by connection
        for pair in recorded.pairs:
            connection, began = self._connection_of(pair), pair.invoke.time
            if blocked_until.get(connection, began) > began:
                began = found[pair.invoke.index] = blocked_until[connection]
            if wait_ns := self._wait_of(pair.invoke):
                ended = recorded.ended_at if pair.done is None else pair.done.time
                blocked_until[connection] = min(began + wait_ns, ended)
        return found


def rate_warning(recorded: Recorded, rate: float) -> str | None:
    """Return a warning if the clients never reached the requested rate, else None.

    Reaching the rate in one time window is enough, because faults may block the clients in all
    other windows.
    """
    until = recorded.planned_end
    width = max(NS_PER_S, round(NS_PER_S * MIN_OPS_PER_WINDOW / rate))
    times = recorded.table.between("began", high=until - 1).sorted_by("began").column("began")
    if until - recorded.began_at < width or not times:
        return None
    windows = _intervals(times, width, recorded.began_at)
    peak_rate = max(len(times[rows]) for _, rows in windows) * NS_PER_S / width
    if peak_rate >= rate * RATE_TOLERANCE:
        return None
    cause = "because each client waits for its reply and all clients share one CPU"
    if count_driver_errors(recorded).may_explain_outages:
        cause = "possibly because the driver program failed or did not reply"
    return (
        f"--rate {rate:g} was not reached: the harness sent at most {peak_rate:,.0f} operations "
        f"per second, {cause}"
    )


def series(pairs: Sequence[Pair], buckets: int = 200) -> dict[str, Any]:
    """Return time series for plots, in about `buckets` intervals of equal length.

    The result has these keys:

    - `width_s`: The length of an interval.
    - `buckets`: The number of intervals.
    - `latency`: By kind of operation, {interval: (median, p95)} of the successes, in ms.
    - `rate`: By outcome, {interval: completions per second}.
    """
    completed = OperationTable.of(pairs).completed().sorted_by("ended")
    end = completed.latest("ended", 1)
    width = max(1, -(-end // buckets))
    found = {
        (type, f, bucket): group[rows]
        for (type, f), group in completed.groups(lambda p: (p.type, p.invoke.f)).items()
        for bucket, rows in _intervals(group.column("ended"), width)
    }
    latency: defaultdict[str, dict[int, tuple[float, float]]] = defaultdict(dict)
    rate: defaultdict[str, Counter[int]] = defaultdict(Counter)
    for (type, f, bucket), operations in sorted(found.items()):
        rate[type][bucket] += len(operations)
        if type == "ok":
            durations = _undelayed(operations).latencies()
            ranks = len(durations) // 2, int(0.95 * len(durations))
            median, p95 = (round(durations[rank] / 1e6, 3) for rank in ranks)
            latency[f][bucket] = median, p95
    return {
        "width_s": width / 1e9,
        "buckets": -(-(end + 1) // width),
        "latency": dict(latency),
        "rate": {
            type: {bucket: count / (width / 1e9) for bucket, count in sorted(by.items())}
            for type, by in rate.items()
        },
    }


def _intervals(times: Sequence[int], width: int, origin: int = 0) -> Iterator[tuple[int, slice]]:
    """Split sorted times into intervals of equal width. Yield the number and the slice of each."""
    first = 0
    while first < len(times):
        number = (times[first] - origin) // width
        end = bisect_left(times, origin + (number + 1) * width)
        yield number, slice(first, end)
        first = end


def latency_quantiles(completed: OperationTable) -> dict[str, float]:
    """Return the `quantiles` of the latency of some operations, in ms."""
    sample = _undelayed(completed)
    found = dict(_quantiles_of_sorted(sample.latencies()))
    if len(sample) < len(completed):  # a sample could miss a single stall
        found["max"] = max(found["max"], completed.where(_is_delayed).latencies()[-1])
    return {name: round(ns / 1e6, 3) for name, ns in found.items()}


def _is_delayed(pair: Pair) -> bool:
    # The client's own delay does not explain a timeout.
    return pair.type == "ok" and pair.outcome.framing in ("confirmed", "split")


def _undelayed(operations: OperationTable) -> OperationTable:
    """Omit the random share of operations that the client itself delayed, unless none remains."""
    return operations.where(lambda p: not _is_delayed(p)) or operations


def quantiles(values: Sequence[float]) -> dict[str, float]:
    """Return the p50, p90, p99 and max of a non-empty sequence, by name."""
    return {name: round(value, 3) for name, value in _quantiles_of_sorted(sorted(values))}


def _quantiles_of_sorted(ordered: Sequence[float]) -> Iterator[tuple[str, float]]:
    for name, q in {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}.items():
        yield name, ordered[min(len(ordered) - 1, int(q * len(ordered)))]
