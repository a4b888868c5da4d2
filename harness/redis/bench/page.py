"""Writes the results of a benchmark as a page, bench.html, and as JSON, bench.json."""

from pathlib import Path
from typing import Any

from markupsafe import Markup

from harness.redis.bench.measure import MIXES, ROUNDS, Latency, Point, Results, SnapshotLatencies
from harness.redis.bench.paper_comparison import PaperComparison, compare_with_paper
from harness.redis.bench.plots import colour, plot
from harness.report.template import rendered
from harness.results import Run, write_json, write_whole

# The (width, height) of the small and of the wide plots.
SMALL_PLOT_SIZE, WIDE_PLOT_SIZE = ((340, 240), (960, 230))
# The CSS class for a result that agrees or disagrees with the MemoryDB paper.
AGREEMENT_CSS_CLASSES = {"yes": "valid", "no": "invalid"}


def write(folder: Run, results: Results) -> Path:
    """Write bench.html and bench.json; return the path of the page. Raises `HistoryError`."""
    write_json(folder.path / "bench.json", results)
    page = folder.path / "bench.html"
    write_whole(page, render(results))
    return page


def render(results: Results) -> str:
    plan = results.plan
    return rendered(
        Path(__file__).with_name("bench.html.j2"),
        results=results,
        plan=plan,
        rounds=ROUNDS,
        shapes=[_paper_comparison_row(shape) for shape in compare_with_paper(results)],
        sizes=[_size_section(results, size) for size in plan.sizes],
        spikes=[_snapshot_plot(spike) for spike in results.spikes],
        away=_remote_log_plot(results),
        away_lines=[{"name": n, "colour": colour(n, i)} for i, n in enumerate(REMOTE_LOG_LINES)],
        servers=[{"name": s, "colour": colour(s)} for s in plan.servers],
    )


def _paper_comparison_row(comparison: PaperComparison) -> dict[str, Any]:
    return {
        **comparison._asdict(),
        "word": comparison.agreement,
        "mark": AGREEMENT_CSS_CLASSES.get(comparison.agreement, "unknown"),
    }


def _size_section(results: Results, size: int) -> dict[str, Any]:
    points = [p for p in results.points if p.size == size]
    return {
        "size": size,
        "key_count": results.plan.keys_of(size),
        "mixes": {
            mix: _throughput_and_latency_plots(results, [p for p in points if p.mix == mix])
            for mix in MIXES
        },
        "points": points,
    }


def _worst_latency(point: Point) -> Latency:
    """Return, for each quantile, the higher of the read and write latencies."""
    r, w = point.reads, point.writes
    if not r.count or not w.count:
        return r if r.count else w
    return Latency(r.count + w.count, max(r.p50, w.p50), max(r.p99, w.p99), max(r.p100, w.p100))


def _throughput_and_latency_plots(results: Results, points: list[Point]) -> list[Markup]:
    clients = [float(c) for c in results.plan.clients]

    def lines(value: Any) -> dict[str, list[tuple[float, float]]]:
        return {
            server: [(float(p.clients), value(p)) for p in points if p.server == server]
            for server in results.plan.servers
        }

    return [
        plot(
            "requests per second",
            lines(lambda p: p.rate),
            size=SMALL_PLOT_SIZE,
            x_label="clients",
            logarithmic=False,
            x_ticks=clients,
        ),
        plot(
            "p50, ms",
            lines(lambda p: _worst_latency(p).p50),
            size=SMALL_PLOT_SIZE,
            x_label="clients",
            logarithmic=True,
            x_ticks=clients,
        ),
        plot(
            "p99, ms",
            lines(lambda p: _worst_latency(p).p99),
            size=SMALL_PLOT_SIZE,
            x_label="clients",
            logarithmic=True,
            x_ticks=clients,
        ),
    ]


def _snapshot_plot(spike: SnapshotLatencies) -> Markup:
    title = f"{spike.server}: maximum latency per 50 ms interval, in ms"
    return plot(
        title,
        {spike.server: spike.longest},
        size=WIDE_PLOT_SIZE,
        x_label="seconds",
        logarithmic=True,
        band=(spike.begins_s, spike.ends_s),
        dots=False,
    )


REMOTE_LOG_LINES = (
    "write",
    "read of a key that is being written",
    "read of a key with no pending write",
)


def _remote_log_plot(results: Results) -> Markup | None:
    if not results.away:
        return None
    lines = {
        REMOTE_LOG_LINES[0]: [(a.round_trip_ms, a.writes.p50) for a in results.away],
        REMOTE_LOG_LINES[1]: [(a.round_trip_ms, a.hot.p50) for a in results.away],
        REMOTE_LOG_LINES[2]: [(a.round_trip_ms, a.reads.p50) for a in results.away],
    }
    return plot(
        "p50, ms",
        lines,
        size=(480, 260),
        x_label="round trip to the log, ms",
        logarithmic=False,
        x_ticks=[a.round_trip_ms for a in results.away],
    )
