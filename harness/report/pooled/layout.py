"""Arranges the pooled table as sections of text cells, which every output then only renders."""

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from harness.report.pooled import figures
from harness.report.pooled.cells import (
    ALLOWED_MARK,
    AT_LEAST,
    AT_MOST,
    CONFIRMED_MARK,
    Cell,
    cell_of,
)
from harness.report.pooled.conditions import conditions_of
from harness.report.pooled.figures import Figure, Group, figures_of
from harness.report.pooled.notes import TOO_CLOSE, describe_ranking, qualifications
from harness.report.pooled.statistics import FALSE_RANKING_RATE, MIN_RUNS_TO_RANK, Count, Spread
from harness.report.pooled.table import Row, Scenario, Table
from harness.report.run_labels import overrides_verdict
from harness.results.listing import Entry
from harness.wording.sentences import join_with_and
from harness.wording.simulation import MODELLED_MARK

SIMULATED_MARK: Final = " (simulated)"
_MEANINGS: Final = {
    figures.HAZARD.id: "Hazard: the event that can lose writes, such as a failover or a restart.",
    figures.OUTAGE.id: "Outage: a run's longest time without an acknowledged write that was kept.",
    figures.LOSS_WINDOW.id: "Loss window: the longest period in which writes could be lost.",
    figures.TWO_PRIMARIES.id: "Two primaries: the time in which both answered clients.",
    figures.WRITABLE.id: "Writable: the share of time in which writes succeeded, without the "
    "writes that are known to be lost.",
    figures.STALE_READS.id: "A stale read missed an acknowledged write, which may have been lost.",
    figures.REPLICA_LAG.id: "The replica lag counts only writes that were kept.",
}


class Line(NamedTuple):
    """A row's cells in one section. `run` is the run to which its name links."""

    name: str
    run: Entry
    cells: Sequence[Cell]


class Block(NamedTuple):
    """A scenario's part of a section. Scenarios with a single row each share an untitled block."""

    title: str
    lines: Sequence[Line]
    notes: Sequence[str]


class Section(NamedTuple):
    """One group of figures, for all scenarios."""

    title: str
    headings: Sequence[str]
    blocks: Sequence[Block]


class Layout(NamedTuple):
    """A table in words. `legend` explains its cells."""

    sections: Sequence[Section]
    legend: Sequence[str]
    conditions: Sequence[str]


def lay_out(table: Table, *, with_details: bool = True) -> Layout:
    """Word a table. Without details, it omits the figures that mostly repeat other figures."""
    shown = [*_shown_figures(table, with_details)]
    sections = [
        _section(table, group, own)
        for group in Group
        if (own := [each for each in shown if each.group is group])
    ]
    return Layout(sections, [*_legend(table, shown)], conditions_of(table))


def _shown_figures(table: Table, with_details: bool) -> Iterator[Figure]:
    """Yield the figures that any row measured, except those that add nothing to the others."""
    rows, samples = table.rows, [*table.samples]

    def values(figure: Figure) -> list[Count | Spread]:
        return [row.figures[figure.id] for row in rows if figure.id in row.figures]

    def has_occurred(figure: Figure) -> bool:
        return any(e.count if isinstance(e, Count) else e.max for e in values(figure))

    has_faults = any(each.record and each.record.faults for each in samples)
    hazard_is_failover = has_occurred(figures.FAILED_OVER) and all(
        row.figures.get(figures.HAZARD.id) == row.figures.get(figures.FAILED_OVER.id)
        for row in rows
    )
    checks_loss = any(each.loss_check for each in samples)
    is_shown = {
        figures.PASSED.id: any(overrides_verdict(each.run) for each in samples),
        figures.HAZARD.id: has_faults and bool(values(figures.HAZARD)) and not hazard_is_failover,
        figures.FAILED_OVER.id: has_occurred(figures.FAILED_OVER),
        figures.RUNS_WITH_LOSS.id: checks_loss,
        figures.WRITES_LOST.id: checks_loss,
        figures.OUTAGE.id: any("availability" in each.checks for each in samples),
        figures.TWO_PRIMARIES.id: has_occurred(figures.TWO_PRIMARIES),
    }
    has_zones = bool(values(figures.LOCAL_WRITES))
    for figure in figures_of(samples):
        has_check = any(figure.check in each.checks for each in samples)
        if not is_shown.get(figure.id, has_check or bool(values(figure))):
            continue
        is_detail = figure.is_detail
        if figure.group is Group.LATENCY and has_zones:
            is_detail = True
        elif figure is figures.READ_P50:
            is_detail = bool(values(figures.IDLE_KEY_P50))
        elif figure.id.startswith(figures.FAILED_CHECK):
            is_detail = checks_loss and not has_occurred(figure)
        if with_details or not is_detail:
            yield figure


def modelled_mark(table: Table) -> str:
    """Return the suffix of a time's heading if all rows are simulated; otherwise see `row_name`."""
    return MODELLED_MARK * table.is_simulated


def row_name(table: Table, row: Row) -> str:
    return row.name + SIMULATED_MARK * (row.is_simulated and not table.is_simulated)


def _section(table: Table, group: Group, shown: Sequence[Figure]) -> Section:
    headings = [each.heading + modelled_mark(table) * each.is_modelled for each in shown]

    def line(row: Row) -> Line:
        return Line(row_name(table, row), row.example, [cell_of(row, each) for each in shown])

    def notes(scenario: Scenario) -> list[str]:
        rankings = [
            describe_ranking(e) for e in table.rankings(scenario) if e.figure.group is group
        ]
        return [*rankings, *(qualifications(scenario) if group is Group.SAFETY else ())]

    blocks = [Block(each.title, [*map(line, each.rows)], notes(each)) for each in table.scenarios]
    if blocks[1:] and not any(
        each.rows[1:] or each.tests_configuration for each in table.scenarios
    ):
        lines = [e._replace(name=f"{e.name}, {each.title}") for each in blocks for e in each.lines]
        blocks = [Block("", lines, [f"{each.title}: {e}" for each in blocks for e in each.notes])]
    return Section(group.value + SIMULATED_MARK * table.is_simulated, headings, blocks)


def _legend(table: Table, shown: Sequence[Figure]) -> Iterator[str]:
    rows = table.rows
    spreads = [spread for row in rows for each in shown if (spread := row.spread(each))]
    if any(len(row.samples) > 1 for row in rows) and spreads:
        has_gaps = any(each.missing for each in spreads)
        gaps = " n is the number of runs that have the figure, if some do not." * has_gaps
        yield f"Measurements are medians over the runs, with their ranges.{gaps}"
    if meanings := [_MEANINGS[each.id] for each in shown if each.id in _MEANINGS]:
        yield " ".join(meanings)
    yield from _bounds(rows)
    if any(row.design_allows_unseen_loss for row in rows):
        yield f"{ALLOWED_MARK.strip()} The design allows a loss here, although no run showed one."
    if any(row.has_write_concern for row in rows):
        yield (
            f"{CONFIRMED_MARK} Counts only the writes that WAIT or WAITAOF confirmed. An "
            "unconfirmed write counts as unavailable; clients may read it, and it may be lost."
        )
    if any(each.lower_bounds for each in spreads):
        yield f"{AT_LEAST} In some runs, the figure is only a lower bound."
    if any(map(figures.may_overstate_writable, table.samples)):
        yield f"{AT_MOST} The share may include lost writes."
    if any(
        each.run.verdict == "valid" and each.run.is_violated("linearizable")
        for each in table.samples
    ):
        yield "A valid run that is not linearizable did not require linearizability."
    if any(map(table.rankings, table.scenarios)):
        yield f"Chance alone ranks equal variants in under {FALSE_RANKING_RATE:.0%} of tables."
    elif spreads and any(each.rows[1:] for each in table.scenarios):
        yield (
            f"Differences in outage and latency are {TOO_CLOSE}: a ranking needs "
            f"{MIN_RUNS_TO_RANK} measured runs of each variant."
        )


def _bounds(rows: Sequence[Row]) -> Iterator[str]:
    """Yield what the rows without a loss prove."""
    bounds = {row.lossless_runs: p for row in rows if (p := row.loss_chance_below) is not None}
    parts = [f"{math.ceil(round(100 * bounds[n], 6))}% for 0 of {n}" for n in sorted(bounds)]
    if parts:
        yield (
            "No loss in these runs is no guarantee. With 95% confidence, the chance of a loss per "
            f"run is below {join_with_and(parts)}."
        )
