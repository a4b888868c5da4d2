"""Measures latencies by kind of operation, and rates, for the report; they are not judged."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any, Final

from harness.checkers.scope import omitted_operations
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Healed
from harness.history.operations import Pair
from harness.history.recorded import Recorded

NANOS: Final = 10**9
ENOUGH: Final = 100  # operations, from which their rate can be told
REACHED: Final = 0.8  # of the rate that was asked for


class Performance:
    """Measures the latency of successful operations, in ms, and all completions per second until
    faults were healed.
    `max_p99_s`: for each kind of operation, 99 % must take no longer, with those whose clients gave
    up; None: nothing is judged."""

    def __init__(self, max_p99_s: float | None = None) -> None:
        self._max_p99_s = max_p99_s

    def check(self, recorded: Recorded, /) -> Verdict:
        pairs = [p for p in recorded.pairs if p.done is not None]
        if not pairs:
            judged = self._max_p99_s is not None
            return Verdict(
                valid=UNKNOWN,
                judged=judged,
                why="no operation completed, so throughput and latency could not be measured",
            )
        # Healing and the final reads take as long as they take.
        until = next((event.time for event in recorded.events.of(Healed)), recorded.ended_at)
        seconds = max(1e-9, (until - recorded.began_at) / 1e9)
        latencies: dict[str, list[float]] = {}
        for p in pairs:
            if p.type == "ok" and p.done is not None:
                latencies.setdefault(p.invoke.f, []).append((p.done.time - p.invoke.time) / 1e6)
        rate = sum(p.done is not None and p.done.time <= until for p in pairs) / seconds
        rate *= 1 + sum(omitted_operations(recorded).values()) / len(pairs)
        evidence = {
            "ops_per_s": round(rate, 1),
            "seconds": round(seconds, 3),
            "latency_ms": {f: quantiles(v) for f, v in sorted(latencies.items())},
        }
        why = f"{rate:,.0f} operations per second over {seconds:.0f} s"
        if self._max_p99_s is None:
            return Verdict(valid=True, judged=False, evidence=evidence, why=why)
        waited = _waited(recorded)
        if not waited:
            return Verdict(
                valid=UNKNOWN,
                evidence=evidence,
                why="no operation was executed, so --max-p99 could not be checked",
            )
        slowest = {f: quantiles(v)["p99"] for f, v in waited.items()}
        f = max(slowest, key=slowest.__getitem__)
        why = f"the highest p99 latency of any kind of operation was {slowest[f]:g} ms ({f})"
        most_ms = self._max_p99_s * 1000
        if slowest[f] > most_ms:
            why = (
                f"the p99 latency of {f} operations was at least {slowest[f]:g} ms, but --max-p99 "
                f"allows {most_ms:g} ms"
            )
        return Verdict(valid=slowest[f] <= most_ms, evidence=evidence, why=why)


def unsent(recorded: Recorded, rate: float) -> str | None:
    """Return in words that clients never sent as many operations a second as they were asked to, in
    no second of the run; None if they did in one. Faults may hold them up in all others."""
    healed = recorded.events.of(Healed)
    until = healed[0].time if healed else recorded.ended_at
    width = max(NANOS, round(NANOS * ENOUGH / rate))
    times = [p.invoke.time - recorded.began_at for p in recorded.pairs if p.invoke.time < until]
    if until - recorded.began_at < width or not times:
        return None
    most = max(Counter(time // width for time in times).values()) * NANOS / width
    if most >= rate * REACHED:
        return None
    return (
        f"--rate {rate:g} was not reached: the harness sent at most {most:,.0f} operations per "
        "second, because each client waits for its reply and all clients share one CPU"
    )


def _waited(recorded: Recorded) -> dict[str, list[float]]:
    """Return how long clients waited for an answer, in ms, by kind of operation: those that gave up
    did so for as long as they had patience."""
    found: dict[str, list[float]] = {}
    for p in recorded.pairs:
        if p.type != "fail":
            until = recorded.ended_at if p.done is None else p.done.time
            found.setdefault(p.invoke.f, []).append((until - p.invoke.time) / 1e6)
    return found


def series(pairs: Sequence[Pair], buckets: int = 200) -> dict[str, Any]:
    """Return the data of plots over time, in about `buckets` intervals of equal length.

    `width_s`: their length. `buckets`: their number. `latency`: by kind of operation, {interval:
    (median, 95th percentile) in ms of those that succeeded}. `rate`: by outcome, {interval:
    completions per second}.
    """
    end = max([p.done.time for p in pairs if p.done is not None], default=1)
    width = max(1, -(-end // buckets))
    by_type: defaultdict[str, defaultdict[str, defaultdict[int, list[int]]]] = defaultdict(
        lambda: defaultdict(lambda: defaultdict(list))
    )  # one key of all three would be made and hashed for each operation
    for p in pairs:
        done, invoke = p.done, p.invoke
        if done is not None:
            by_type[done.type][invoke.f][done.time // width].append(done.time - invoke.time)
    found = {
        (type, f, bucket): took
        for type, by_f in by_type.items()
        for f, by_bucket in by_f.items()
        for bucket, took in by_bucket.items()
    }
    latency: defaultdict[str, dict[int, tuple[float, float]]] = defaultdict(dict)
    rate: defaultdict[str, Counter[int]] = defaultdict(Counter)
    for (type, f, bucket), took in sorted(found.items()):
        rate[type][bucket] += len(took)
        if type == "ok":
            took.sort()
            ranks = len(took) // 2, int(0.95 * len(took))
            median, p95 = (round(took[rank] / 1e6, 3) for rank in ranks)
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


def quantiles(values: Sequence[float]) -> dict[str, float]:
    """Return {name: quantile} for p50, p90, p99 and max; there must be a value."""
    ordered = sorted(values)
    at = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}
    return {
        name: round(ordered[min(len(ordered) - 1, int(q * len(ordered)))], 3)
        for name, q in at.items()
    }
