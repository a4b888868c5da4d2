"""Condenses the tables of a configuration into its answer: where writes were kept or lost."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from harness.history.results import NOT_TESTED
from harness.history.schema.config_findings import Effect
from harness.report.comparison import NEEDS_REPAIR, REPAIRED_MARK, Column, Comparison
from harness.report.variant_conclusion import has_config, kept_writes, name_nodes, name_original
from harness.verdicts import UNKNOWN
from harness.wording.sentences import format_count

KEPT: Final = "kept"
LOST: Final = "lost"
NOT_RUN: Final = "not run"
# With these findings, a run without a loss is no evidence about the user's deployment.
_UNREPRESENTATIVE: Final = (Effect.NO_FAILOVER, Effect.UNDECIDED)


class GridCell(NamedTuple):
    """What happened to the acknowledged writes of one variant in one scenario.

    Attributes:
        verdict: Selects the colour; empty if the variant skips the scenario.
        column: The run that the cell describes, if there is one.
    """

    text: str
    verdict: str = ""
    column: Column | None = None


class Grid(NamedTuple):
    """The scenarios with one number of nodes, and each variant's cells in their order."""

    title: str
    scenarios: Sequence[str]
    rows: Sequence[tuple[str, Sequence[GridCell]]]


class Answer(NamedTuple):
    """The beginning of the output for a configuration.

    Attributes:
        headline: What happened with the first variant, which is usually the unchanged file.
    """

    headline: str
    grids: Sequence[Grid]
    legend: str


def answer_of(compared: Sequence[Comparison]) -> Answer:
    """Return the grids of tables for which `conclude_variants` has a conclusion."""
    by_nodes: dict[int, list[Comparison]] = {}
    for table in compared:
        started = next(filter(has_config, table.columns), None)
        if started is not None and started.record is not None:
            by_nodes.setdefault(started.record.spec.node_count, []).append(table)
    grids = [_grid(name_nodes(nodes), tables) for nodes, tables in by_nodes.items()]
    legend = f"{KEPT}: no acknowledged write was lost in these runs, which is no guarantee."
    if any(column.has_write_concern for table in compared for column in table.columns):
        legend += " With WAIT, only the confirmed writes count as acknowledged."
    columns = [column for table in compared for column in table.columns]
    if any(column.needs_repair for column in columns):
        legend += f" {NEEDS_REPAIR}: a node could not start again, which by itself loses no write."
    names = {column.name for column in columns if has_config(column)}
    first = next(column.name for column in columns if column.name in names)
    own = [column for column in columns if column.name == first]
    subject = name_original(next(filter(has_config, own)))
    return Answer(_headline(subject, [*map(_cell, own)]), grids, legend)


def _grid(title: str, tables: Sequence[Comparison]) -> Grid:
    cells = [{column.name: _cell(column) for column in table.columns} for table in tables]
    names = dict.fromkeys(name for each in cells for name in each)
    rows = [(name, [each.get(name, GridCell(NOT_RUN)) for each in cells]) for name in names]
    return Grid(title, [table.title for table in tables], rows)


def _cell(column: Column) -> GridCell:
    harms = ["evicted" if column.was_evicted else LOST] if column.lost_writes else []
    if harms := harms + [NEEDS_REPAIR] * column.needs_repair:
        return GridCell(", ".join(harms), "invalid", column)
    if column.missing_hazard:
        return GridCell(NOT_TESTED, "unknown", column)
    differs = any(each.effect in _UNREPRESENTATIVE for each in column.run.findings)
    if differs or not kept_writes(column):
        return GridCell("unknown", "unknown", column)
    return GridCell(KEPT + REPAIRED_MARK * column.run.is_repaired, "valid", column)


def _headline(subject: str, cells: Sequence[GridCell]) -> str:
    verdicts, total = [each.verdict for each in cells], format_count(len(cells), "scenario")
    columns = [each.column for each in cells if each.column]
    broken = sum(each.needs_repair for each in columns)
    if losing := sum(bool(each.lost_writes) for each in columns):
        repairs = f", and left a node unable to start in {broken}" if broken else ""
        return f"{subject} lost acknowledged writes in {losing} of {total}{repairs}"
    if broken:
        return f"{subject} left a node unable to start in {broken} of {total}"
    if undecided := verdicts.count(UNKNOWN):
        return f"It is unknown whether {subject} loses writes in {undecided} of {total}"
    return f"{subject} lost no acknowledged write in {total}"
