"""Condenses the tables of a configuration into its answer: where writes were kept or lost."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from harness.history.results import NOT_TESTED
from harness.history.schema.config_findings import Effect
from harness.report.pooled.cells import NEEDS_REPAIR, REPAIRED_MARK
from harness.report.pooled.table import Row, Scenario, Table
from harness.report.variant_conclusion import (
    conclude_variants,
    has_config,
    name_nodes,
    name_original,
)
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
        row: The runs that the cell describes, if there are any.
    """

    text: str
    verdict: str = ""
    row: Row | None = None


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
    conclusion: Sequence[str]


def answer_of(pooled: Table) -> Answer | None:
    """Return the grids and the conclusion; None unless the variants change one user's file."""
    compared = [each for each in pooled.scenarios if each.tests_configuration]
    if not (conclusion := conclude_variants(compared)):
        return None
    by_nodes: dict[int, list[Scenario]] = {}
    for table in compared:
        started = next(filter(has_config, table.rows), None)
        if started is not None and started.record is not None:
            by_nodes.setdefault(started.record.spec.node_count, []).append(table)
    grids = [_grid(name_nodes(nodes), tables) for nodes, tables in by_nodes.items()]
    legend = f"{KEPT}: no acknowledged write was lost in these runs, which is no guarantee."
    if any(row.has_write_concern for table in compared for row in table.rows):
        legend += " With WAIT, only the confirmed writes count as acknowledged."
    rows = [row for table in compared for row in table.rows]
    if any(row.runs_needing_repair for row in rows):
        legend += f" {NEEDS_REPAIR}: a node could not start again, which by itself loses no write."
    names = {row.name for row in rows if has_config(row)}
    first = next(row.name for row in rows if row.name in names)
    own = [row for row in rows if row.name == first]
    subject = name_original(next(filter(has_config, own)))
    return Answer(_headline(subject, [*map(_cell, own)]), grids, legend, conclusion)


def _grid(title: str, tables: Sequence[Scenario]) -> Grid:
    cells = [{row.name: _cell(row) for row in table.rows} for table in tables]
    names = dict.fromkeys(name for each in cells for name in each)
    rows = [(name, [each.get(name, GridCell(NOT_RUN)) for each in cells]) for name in names]
    return Grid(title, [table.title for table in tables], rows)


def _cell(row: Row) -> GridCell:
    def in_runs(word: str, count: int) -> str:
        """Add the denominator, unless the variant has a single run."""
        return f"{word} in {count} of {len(row.samples)}" if row.samples[1:] else word

    counts = {
        "evicted" if row.was_evicted else LOST: row.runs_with_loss,
        NEEDS_REPAIR: row.runs_needing_repair,
    }
    if harms := [in_runs(word, count) for word, count in counts.items() if count]:
        return GridCell(", ".join(harms), "invalid", row)
    if row.missing_hazard:
        return GridCell(NOT_TESTED, "unknown", row)
    if not row.kept_writes or any(each.effect in _UNREPRESENTATIVE for each in row.findings):
        return GridCell("unknown", "unknown", row)
    text = in_runs(KEPT, row.lossless_runs) + REPAIRED_MARK * row.is_repaired
    return GridCell(text, "valid", row)


def _headline(subject: str, cells: Sequence[GridCell]) -> str:
    verdicts, total = [each.verdict for each in cells], format_count(len(cells), "scenario")
    rows = [each.row for each in cells if each.row]
    broken = sum(bool(each.runs_needing_repair) for each in rows)
    if losing := sum(bool(each.runs_with_loss) for each in rows):
        repairs = f", and left a node unable to start in {broken}" if broken else ""
        return f"{subject} lost acknowledged writes in {losing} of {total}{repairs}"
    if broken:
        return f"{subject} left a node unable to start in {broken} of {total}"
    if undecided := verdicts.count(UNKNOWN):
        return f"It is unknown whether {subject} loses writes in {undecided} of {total}"
    return f"{subject} lost no acknowledged write in {total}"
