"""Lays out a comparison of many variants with one row for each: what it loses, and its cost."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from harness.account.blocked_failovers import BlockedFailover
from harness.checkers.health.available_time import may_include_lost_writes
from harness.checkers.health.longest_outage import blocked_failover_of
from harness.history.results import NOT_TESTED
from harness.history.schema.reasons import Reason
from harness.judging.principal import LOSS_WINDOW, WRITE_LATENCY
from harness.report.comparison import (
    CONFIRMED_MARK,
    NEEDS_REPAIR,
    NOT_MEASURED,
    REPAIRED_MARK,
    Column,
    Comparison,
)
from harness.report.run_labels import label_with_verdict, overrides_verdict, tone_of
from harness.report.variant_conclusion import conclude_variants
from harness.report.variant_grid import Answer, answer_of
from harness.results.listing import Entry
from harness.verdicts import UNKNOWN
from harness.wording.sentences import format_share, join_with_and

LATENCY: Final = "Write p50, p99"
MODELLED_LATENCY: Final = "Modelled p50, p99"
# The notes under the table state these reasons for an unknown verdict.
NOTED_REASONS: Final = frozenset({Reason.EVICTION, Reason.REPAIRED_CONFIGURATION})
LEGEND: Final = {
    "Window": "Window: the longest period in which writes could be lost.",
    "Writable": "Writable: the share of time in which writes succeeded, {} lost writes.",
    "Lost writes": '"No loss found" describes these runs; it is no guarantee.',
}


class Cell(NamedTuple):
    """A figure of one variant.

    Attributes:
        verdict: Selects the colour; empty for an unremarkable figure.
        anchor: The id of the evidence in the run's report, if any.
    """

    text: str
    verdict: str = ""
    anchor: str = ""


class VariantRow(NamedTuple):
    name: str
    run: Entry
    cells: Sequence[Cell]


class VariantTables(NamedTuple):
    """A table for each scenario. The tables share their headings and notes.

    Attributes:
        answer: Set, like `conclusion`, only if the variants change one user's configuration.
    """

    headings: Sequence[str]
    tables: Sequence[tuple[str, Sequence[VariantRow]]]
    notes: Sequence[str]
    conclusion: Sequence[str]
    answer: Answer | None = None


def variant_tables(compared: Sequence[Comparison]) -> VariantTables | None:
    """Lay out the comparisons that have many variants; None if there are none."""
    compared = [each for each in compared if each.has_variant_rows]
    columns = [column for each in compared for column in each.columns]
    if not columns:
        return None
    headings = _headings(columns)
    tables = [
        (each.title, [_row(column, headings) for column in each.columns]) for each in compared
    ]
    notes = [
        *_notes_on_hazards(compared),
        *_notes_on_failovers(compared),
        *_notes_on_figures(columns, headings),
        *_remarks(compared),
    ]
    if any(column.record and column.record.environment.simulated for column in columns):
        headings = [MODELLED_LATENCY if each == LATENCY else each for each in headings]
    of_configuration = [each for each in compared if each.tests_configuration]
    conclusion = conclude_variants(of_configuration)
    answer = answer_of(of_configuration) if conclusion else None
    return VariantTables(headings, tables, notes, conclusion, answer)


def _headings(columns: Sequence[Column]) -> list[str]:
    """Return the headings of the figures that any variant measured."""
    headings = [
        heading
        for heading, cell_of in _CELLS.items()
        if any(cell_of(column).text != NOT_MEASURED for column in columns)
    ]
    if headings[1:] and all(map(_figures_imply_verdict, columns)):
        headings.remove("Verdict")
    return headings


def _row(column: Column, headings: Sequence[str]) -> VariantRow:
    cells = [_CELLS[heading](column) for heading in headings]
    # The long phrase would widen every column of a run that did not start.
    cells = [Cell("n/a") if cell.text == NOT_MEASURED else cell for cell in cells]
    if overrides_verdict(column.run) and tone_of(column.run) == "valid":  # an accepted failure
        cells = [c._replace(verdict="") if c.verdict == "invalid" else c for c in cells]
    return VariantRow(column.name, column.run, cells)


def _notes_on_hazards(compared: Sequence[Comparison]) -> Iterator[str]:
    """Yield the reason for each row that was not tested."""
    for table in compared:
        names: dict[str, list[str]] = {}
        for column in table.columns:
            if column.missing_hazard:
                names.setdefault(column.missing_hazard, []).append(column.quoted_name)
            for check in column.checks.values():
                if check.is_untested and (limit := check.unreached_limit) is not None:
                    subject = f'{limit.option} of {column.quoted_name} in "{table.title}"'
                    yield f"Not tested: {subject}, because {limit.why}; {limit.remedy}."
        for reason, variants in names.items():
            yield f'Not tested in "{table.title}": {join_with_and(variants)}, because {reason}.'


def _notes_on_failovers(compared: Sequence[Comparison]) -> Iterator[str]:
    """Yield why failovers were delayed, once for a table's variants with the same obstacles."""
    for table in compared:
        alike: dict[tuple[str, ...], list[tuple[str, BlockedFailover]]] = {}
        for column in table.columns:
            if blocked := blocked_failover_of(column.checks):
                texts = (each.text for stage in blocked.stages for each in stage.obstacles)
                key = (*texts, blocked.remedy)
                alike.setdefault(key, []).append((column.quoted_name, blocked))
        for (name, blocked), *others in alike.values():
            same = join_with_and([other for other, _ in others])
            likewise = f" The same applies to {same}." if others else ""
            yield f'With {name} in "{table.title}", {blocked}.{likewise}'


def _notes_on_figures(columns: Sequence[Column], headings: Sequence[str]) -> list[str]:
    notes = []
    if any(column.frequency for column in columns):
        notes.append("Each row shows the variant's worst run.")
    if legend := " ".join(text for heading, text in LEGEND.items() if heading in headings):
        # Only the check `loss` identifies the lost writes.
        knows_losses = all("loss" in column.checks for column in columns if column.checks)
        notes.append(legend.format("excluding" if knows_losses else "which may include"))
    if any(c.run.verdict == "valid" and _primary_reads(c).verdict == "invalid" for c in columns):
        notes.append("A valid run that is not linearizable did not require linearizability.")
    return notes


def _remarks(compared: Sequence[Comparison]) -> list[str]:
    """Return each remark once, with the comparisons that it applies to unless those are all."""
    notes = []
    for remark in dict.fromkeys(remark for each in compared for remark in each.remarks):
        titles = [each.title for each in compared if remark in each.remarks]
        is_general = len(titles) == len(compared)
        notes.append(remark if is_general else f"{remark.removesuffix('.')} ({'; '.join(titles)}).")
    return notes


def shows_failure(run: Entry) -> bool:
    """Return whether the figures in a variant's row show why its run is invalid."""
    is_shown = bool(run.lost) or "linearizable" in run.failed
    return run.verdict == "invalid" and is_shown and "crashes" not in run.failed


def is_noted_as_unknown(column: Column) -> bool:
    """Return whether the findings about the configuration explain a run's unknown verdict."""
    unknown = [each for each in column.checks.values() if each.judged and each.valid == UNKNOWN]
    is_noted = all(NOTED_REASONS.intersection(each.reasons) for each in unknown)
    return column.run.verdict == "unknown" and bool(column.run.findings) and is_noted


def _figures_imply_verdict(column: Column) -> bool:
    if column.frequency or overrides_verdict(column.run) or column.run.is_repaired:
        return False
    return column.run.verdict == "valid" or shows_failure(column.run)


def _verdict(column: Column) -> Cell:
    label = label_with_verdict(column.run) + REPAIRED_MARK * column.run.is_repaired
    return Cell(f"{column.frequency} {label}".strip(), tone_of(column.run))


def _lost_writes(column: Column) -> Cell:
    lost, mark = column.lost_writes, CONFIRMED_MARK * column.has_write_concern
    check = column.checks.get("loss") or column.checks.get("kept-writes")
    if lost:
        how = "evicted" if column.was_evicted else "lost"
        repair = f", {NEEDS_REPAIR}" if column.needs_repair else ""
        return Cell(f"{lost:,} {how}{mark}{repair}", "invalid", column.anchor_of("loss"))
    if column.needs_repair:
        return Cell(NEEDS_REPAIR, "invalid", column.anchor_of("crashes"))
    if check is None:
        return Cell(NOT_MEASURED)
    if column.missing_hazard:
        return Cell(NOT_TESTED, "unknown")
    return Cell(f"no loss found{mark}") if check.valid is True else Cell("unknown", "unknown")


def _window(column: Column) -> Cell:
    if LOSS_WINDOW in column.results:
        return Cell(column.results[LOSS_WINDOW].brief)
    return Cell("-" if "loss" in column.checks else NOT_MEASURED)


def _primary_reads(column: Column) -> Cell:
    check = column.checks.get("linearizable")
    if check is None:
        return Cell(NOT_MEASURED)
    if check.valid is False:
        return Cell("not linearizable", "invalid", column.anchor_of("linearizable"))
    return Cell("linearizable") if check.valid is True else Cell("unknown", "unknown")


def _writable(column: Column) -> Cell:
    if (share := column.run.write_available) is None:
        return Cell(NOT_MEASURED)
    bound = "<=" if may_include_lost_writes(column.checks) else ""
    return Cell(bound + format_share(share) + CONFIRMED_MARK * column.has_write_concern)


def _latency(column: Column) -> Cell:
    found = column.results.get(WRITE_LATENCY)
    return Cell(found.brief or found.text if found else NOT_MEASURED)


_CELLS: Final = {
    "Verdict": _verdict,
    "Lost writes": _lost_writes,
    "Window": _window,
    "Primary reads": _primary_reads,
    "Writable": _writable,
    LATENCY: _latency,
}
