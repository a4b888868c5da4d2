"""Draws the outages and the latencies of a pooled table, with a range for each variant.

Positions are percentages, so that a chart fits any width and its text keeps its size.
"""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from markupsafe import Markup

from harness.report.drawings.charts import COLOURS, nice_step
from harness.report.drawings.text_metrics import escape
from harness.report.pooled import figures
from harness.report.pooled.cells import cell_of
from harness.report.pooled.figures import Figure
from harness.report.pooled.layout import modelled_mark, row_name
from harness.report.pooled.table import Row, Table

HEIGHT: Final = 28  # px, as in pooled.css
TICKS: Final = 5


class RangeChart(NamedTuple):
    """A chart, whose rows share `axis`.

    Attributes:
        series: The name and colour of each figure.
        groups: Each scenario's title, with the name and the drawing of each of its rows.
    """

    title: str
    series: Sequence[tuple[str, str]]
    groups: Sequence[tuple[str, Sequence[tuple[str, Markup]]]]
    axis: Markup


def range_charts(table: Table) -> list[RangeChart]:
    """Return the charts of the figures that at least two rows measured."""
    latencies = {"write": figures.WRITE_P50, "read": figures.READ_P50}
    if any(row.spread(figures.LOCAL_WRITES) for row in table.rows):
        latencies = {
            "write, primary's zone": figures.LOCAL_WRITES,
            "write, other zones": figures.REMOTE_WRITES,
            "read, primary's zone": figures.LOCAL_READS,
        }
    charts = (
        _chart(table, "Outage in s", {"outage": figures.OUTAGE}),
        _chart(table, "Median latency in ms", latencies),
    )
    return [each for each in charts if each is not None]


def _chart(table: Table, title: str, series: dict[str, Figure]) -> RangeChart | None:
    spreads = [[s for each in series.values() if (s := row.spread(each))] for row in table.rows]
    longest = max((each.max for own in spreads for each in own), default=0)
    if sum(map(bool, spreads)) < 2 or not longest:
        return None
    step = nice_step(longest, TICKS)
    ticks = [n * step for n in range(math.ceil(round(longest / step, 6)) + 1)]
    shown = [*series.values()]
    groups = [
        (each.title, [(row_name(table, row), _draw(row, shown, ticks)) for row in each.rows])
        for each in table.scenarios
    ]
    labels = "".join(
        f'<text class="tick" x="{_x(tick, ticks)}" y="18" text-anchor="middle">{tick:g}</text>'
        for tick in ticks
    )
    axis = Markup(f'<svg aria-hidden="true">{labels}</svg>')
    colours = [*zip(series, COLOURS, strict=False)]
    return RangeChart(title + modelled_mark(table), colours, groups, axis)


def _x(value: float, ticks: Sequence[float]) -> str:
    return f"{100 * value / ticks[-1]:.2f}%"


def _draw(row: Row, shown: Sequence[Figure], ticks: Sequence[float]) -> Markup:
    def line(low: float, high: float, y: float, style: str) -> str:
        ends = f'x1="{_x(low, ticks)}" x2="{_x(high, ticks)}"'
        return f'<line {ends} y1="{y}" y2="{y}" style="{style}"/>'

    parts = [
        f'<line class="grid" x1="{_x(tick, ticks)}" x2="{_x(tick, ticks)}" y2="{HEIGHT}"/>'
        for tick in ticks
    ]
    for at, (figure, colour) in enumerate(zip(shown, COLOURS, strict=False)):
        if (spread := row.spread(figure)) is None:
            continue
        y, stroke = HEIGHT * (at + 1) / (len(shown) + 1), f"stroke:{colour}"
        bar = f"{stroke};stroke-width:7;opacity:.45"
        # A hollow dot marks a median that is only a lower bound.
        fill = "var(--card)" if spread.lower_bounds else colour
        parts += [
            line(spread.min, spread.max, y, stroke),
            line(spread.lower_quartile, spread.upper_quartile, y, bar),
            f'<circle cx="{_x(spread.median, ticks)}" cy="{y}" r="3.5" '
            f'style="{stroke};fill:{fill}"/>',
        ]
    if not any(map(row.spread, shown)):
        parts.append(
            f'<text class="tick" x="6" y="18">{escape(cell_of(row, shown[0]).text)}</text>'
        )
    label = "; ".join(f"{each.heading}: {cell_of(row, each).text}" for each in shown)
    return Markup(f'<svg role="img"><title>{escape(label)}</title>{"".join(parts)}</svg>')
