"""Draws a run as a static SVG, for printing and for browsers without JavaScript.

The drawing shows latency, throughput, and the rows of faults and node roles that the module `axis`
computes.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from markupsafe import Markup

from harness.report.drawings.text_metrics import escape
from harness.report.timeline_lanes import Lane

WIDTH, LEFT, RIGHT = 960, 110, 12
CHART_HEIGHT, GAP, LANE_HEIGHT = 90, 14, 20  # px
CHAR_WIDTH = 6.8  # approximate, in px
COLOURS: Final = tuple(
    f"light-dark({light}, {dark})"
    for light, dark in (
        ("#2f6fde", "#74a7ff"),
        ("#c2570c", "#ff9d57"),
        ("#0f7a5e", "#4cc3a0"),
        ("#a032b4", "#e08af0"),
        ("#7a5c10", "#d8b45a"),
        ("#5a6b7b", "#a9b8c6"),
    )
)
RATES: Final = {
    "ok": ("succeeded", COLOURS[0]),
    "fail": ("failed", COLOURS[1]),
    "info": ("unknown", COLOURS[3]),
}


def nice_step(span: float, count: int = 8) -> float:
    """Return 1, 2 or 5 times a power of ten, to divide a span into about `count` steps."""
    raw = span / count
    power: float = 10 ** math.floor(math.log10(raw)) if raw > 0 else 1
    return next((m * power for m in (1, 2, 5, 10) if m * power >= raw), raw)


def static_chart(series: Mapping[str, Any], lanes: Sequence[Lane] = ()) -> Markup:
    """Draw a run's latency, throughput, and rows of faults and node roles as an SVG.

    Args:
        series: The latency and throughput over time, as `performance.series` returns them.
    """
    end_s = max(1e-6, float(series["width_s"] * series["buckets"]))
    top = 2 * (CHART_HEIGHT + GAP)
    height = top + LANE_HEIGHT * len(lanes) + 20
    step = nice_step(end_s, 10)
    parts = [
        f'<svg class="still" viewBox="0 0 {WIDTH} {height}" role="img" '
        'aria-label="latency, throughput and faults over time">'
    ]
    for k in range(int(end_s / step) + 1):
        x = _x_position(k * step, end_s)
        parts.append(f'<path class="grid" d="M{x:.1f} 0V{height - 18}"/>')
        parts.append(_svg_text(x, height - 5, f"{k * step:g} s", "middle"))
    parts.append(_shade_faults(lanes, top - GAP, end_s))
    parts += _latency_chart(series, end_s)
    parts += _throughput_chart(series, end_s)
    for i, lane in enumerate(lanes):
        parts += _draw_lane(lane, top + LANE_HEIGHT * i, end_s)
    return Markup("\n".join([*parts, "</svg>"]))


def _x_position(seconds: float, end_s: float) -> float:
    return LEFT + (WIDTH - LEFT - RIGHT) * min(1.0, seconds / end_s)


def _shade_faults(lanes: Sequence[Lane], height: int, end_s: float) -> str:
    """Shade the periods with a fault. They form one path, so overlapping faults are no darker."""
    boxes = []
    for period in (each for lane in lanes for each in lane.periods if each.kind == "fault"):
        x, to = _x_position(period.begin / 1e6, end_s), _x_position(period.end / 1e6, end_s)
        boxes.append(f"M{x:.1f} 0H{max(to, x + 2):.1f}V{height}H{x:.1f}z")
    return f'<path class="axis-shade" d="{"".join(boxes)}"/>'


def _svg_text(x: float, y: float, text: str, anchor: str = "start", colour: str = "") -> str:
    fill = f' style="fill:{colour}"' if colour else ""
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"{fill}>{escape(text)}</text>'


def _plot_lines(
    lines: Mapping[str, tuple[str, Mapping[int, float]]],
    series: Mapping[str, Any],
    end_s: float,
    top: float,
) -> Iterator[str]:
    """Yield the SVG paths and legend of a line chart.

    Args:
        lines: For each name, a colour and the line's height (0 to 1) in each time bucket.
        top: The y coordinate of the chart's top edge.
    """
    x = LEFT + 5.0
    for name, (colour, heights) in lines.items():
        path, last = "", -2
        for bucket, share in heights.items():
            at = _x_position((bucket + 0.5) * series["width_s"], end_s)
            # Start a new subpath after a gap. Its 1 px stroke ("h1") keeps an isolated point
            # visible.
            pen = "L" if bucket == last + 1 else "M"
            path += f"{pen}{at:.1f} {top + CHART_HEIGHT * (1 - share):.1f}"
            if pen == "M":
                path += "h1"
            last = bucket
        yield f'<path d="{path}" class="axis-line" style="stroke:{colour}"/>'
        yield _svg_text(x, top + 11, name, colour=colour)
        x += CHAR_WIDTH * len(name) + 12


def _latency_chart(series: Mapping[str, Any], end_s: float) -> Iterator[str]:
    """Yield the median latency of each kind of operation, on a logarithmic scale."""
    medians = {
        f: {b: math.log10(max(1e-3, median)) for b, (median, _) in by.items()}
        for f, by in series["latency"].items()
    }
    values = [value for by in medians.values() for value in by.values()]
    low, high = math.floor(min(values, default=0)), math.ceil(max(values, default=1) + 0.2)
    yield _svg_text(LEFT - 6, 11, f"{10.0**high:g} ms", "end")
    yield _svg_text(LEFT - 6, CHART_HEIGHT, f"{10.0**low:g} ms", "end")
    yield _svg_text(LEFT - 6, CHART_HEIGHT / 2 + 5, "median", "end")
    lines = {
        f: (COLOURS[i % len(COLOURS)], {b: (v - low) / (high - low) for b, v in by.items()})
        for i, (f, by) in enumerate(medians.items())
    }
    yield from _plot_lines(lines, series, end_s, 0)


def _throughput_chart(series: Mapping[str, Any], end_s: float) -> Iterator[str]:
    """Yield the completions per second, by outcome."""
    top = CHART_HEIGHT + GAP
    max_rate = 1.2 * max((v for by in series["rate"].values() for v in by.values()), default=1.0)
    yield _svg_text(LEFT - 6, top + 11, f"{max_rate:,.0f}/s", "end")
    yield _svg_text(LEFT - 6, top + CHART_HEIGHT, "0", "end")
    buckets = range(series["buckets"])
    lines = {}
    for type, by in series["rate"].items():
        name, colour = RATES[type]
        lines[name] = colour, {b: by.get(b, 0.0) / max_rate for b in buckets}
    yield from _plot_lines(lines, series, end_s, top)


def _draw_lane(lane: Lane, top: float, end_s: float) -> Iterator[str]:
    yield _svg_text(LEFT - 6, top + 14, lane.name[:15], "end")
    if not lane.periods:
        yield _svg_text(LEFT + 5, top + 14, lane.nothing)
    for period in lane.periods:
        x, to = _x_position(period.begin / 1e6, end_s), _x_position(period.end / 1e6, end_s)
        width = max(2.0, to - x)
        yield (
            f'<rect class="axis-{period.kind}" x="{x:.1f}" y="{top + 1}" width="{width:.1f}" '
            f'height="{LANE_HEIGHT - 3}"><title>{escape(period.sentence)}</title></rect>'
        )
        fits = (label for label in period.labels if CHAR_WIDTH * len(label) + 8 < width)
        if label := next(fits, ""):
            yield _svg_text(x + 4, top + 14, label)
