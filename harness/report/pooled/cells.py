"""Words one figure of one row."""

import math
from typing import Final, NamedTuple

from harness.history.results import NOT_TESTED, CheckState
from harness.report.pooled import figures
from harness.report.pooled.figures import Figure
from harness.report.pooled.sample import Sample
from harness.report.pooled.statistics import Count, Spread
from harness.report.pooled.table import Row
from harness.report.run_labels import tone_of
from harness.results.listing import Entry
from harness.wording.sentences import format_whole_percent, rounded_share

NOT_MEASURED: Final = "not measured"
NOT_APPLICABLE: Final = "-"
NEEDS_REPAIR: Final = "needs repair"
REPAIRED_MARK: Final = " (repaired)"
CONFIRMED_MARK: Final = "*"
ALLOWED_MARK: Final = " !"
AT_LEAST, AT_MOST = ">=", "<="
_ABOUT_LOSS: Final = (figures.RUNS_WITH_LOSS, figures.WRITES_LOST)
_OF_CONFIRMED_WRITES: Final = (*_ABOUT_LOSS, figures.OUTAGE, figures.WRITABLE)


class Cell(NamedTuple):
    """A figure as text.

    Attributes:
        tone: The verdict whose colour it has; empty for an unremarkable figure.
        run: A run that shows the failure that the cell counts, if any.
        anchor: The id of the evidence in that run's report.
    """

    text: str
    tone: str = ""
    run: Entry | None = None
    anchor: str = ""


def cell_of(row: Row, figure: Figure) -> Cell:
    value = row.figures.get(figure.id)
    if value is None:
        return _absent(row, figure)
    is_confirmed = row.has_write_concern and figure in _OF_CONFIRMED_WRITES
    mark = CONFIRMED_MARK * is_confirmed
    if isinstance(value, Spread):
        return Cell(_spread_text(row, figure, value, mark))
    text = format_ratio(value) + mark
    if figure is figures.STALE_READS and value.total:
        return Cell(f"{format_whole_percent(value.count / value.total)} ({text})")
    if figure in (figures.PASSED, figures.VALID):
        is_outcome = figure is figures.PASSED or all(
            tone_of(each.run) == each.run.verdict for each in row.samples
        )
        tone = tone_of(row.example) if is_outcome else ""
        tone = "unknown" if tone == "valid" and value.count < value.runs else tone
        return Cell(text + REPAIRED_MARK * (row.is_repaired and figure is figures.VALID), tone)
    if figure is figures.RUNS_WITH_LOSS and row.design_allows_unseen_loss:
        return Cell(text + ALLOWED_MARK)
    if not figure.check or not value.count:
        return Cell(text)
    failed = [each for each in row.samples if _shows_failure(each, figure)]
    shown = next((each for each in failed if tone_of(each.run) != "valid"), failed[0])
    is_accepted = tone_of(shown.run) == "valid" and shown.run.verdict != "valid"
    text += " evicted" * (figure is figures.WRITES_LOST and row.was_evicted)
    return Cell(text, "" if is_accepted else "invalid", shown.run, shown.anchor_of(figure.check))


def _shows_failure(sample: Sample, figure: Figure) -> bool:
    value = figure.pooled([sample])
    return isinstance(value, Count) and value.count > 0


def _absent(row: Row, figure: Figure) -> Cell:
    """Return why no run of a row has a figure."""
    if figure is figures.LOSS_WINDOW and any("loss" in each.checks for each in row.samples):
        return Cell(NOT_APPLICABLE)
    if figure.id.startswith(figures.FAILED_CHECK) and _lacks_check(row, figure.check):
        return Cell(NOT_APPLICABLE)
    if figure in _ABOUT_LOSS:
        checks = [each.loss_check for each in row.samples if each.loss_check]
        if row.runs_needing_repair:
            shown = next(each for each in row.samples if each.needs_repair)
            return Cell(NEEDS_REPAIR, "invalid", shown.run, shown.anchor_of("crashes"))
        if checks and row.missing_hazard:
            return Cell(NOT_TESTED, "unknown")
    else:
        checks = [each.checks[figure.check] for each in row.samples if figure.check in each.checks]
        finished = [each for each in row.samples if each.results]
        have_missed = finished and all(each.faults_missed for each in finished)
        is_about_faults = figure.id.startswith(("outage", "writable", "readable"))
        states = {each.state_of(figure.check) for each in finished} - {None}
        if (have_missed and is_about_faults) or states == {CheckState.NOT_TESTED}:
            return Cell(NOT_TESTED, "unknown")
    return Cell("unknown", "unknown") if checks else Cell(NOT_MEASURED)


def _lacks_check(row: Row, check: str) -> bool:
    """Return whether a row has finished runs, of which none has a check."""
    finished = [each for each in row.samples if each.results]
    return bool(finished) and not any(check in each.checks for each in finished)


def format_ratio(count: Count) -> str:
    return f"{count.count:,}" + ("" if count.total is None else f" of {count.total:,}")


def _spread_text(row: Row, figure: Figure, spread: Spread, mark: str) -> str:
    """Return a text such as `3.5 (3.1-3.9)`, which ends with `n=14` if some runs lack a value."""
    low, middle, high = (format_number(x, figure) for x in (spread.min, spread.median, spread.max))
    bound = AT_LEAST if spread.lower_bounds else ""
    if figure is figures.WRITABLE and any(map(figures.may_overstate_writable, row.samples)):
        bound = AT_MOST
    text = bound + middle + ("" if low == high else f" ({low}-{high})") + mark
    return text + (f" n={spread.runs}" if spread.missing else "")


def format_number(value: float, figure: Figure) -> str:
    """Format a value in the unit of its figure's heading."""
    if figure.id.endswith("_percent"):  # rounded down, so that no outage appears as 100
        return f"{100 * rounded_share(value / 100):g}"
    if figure.id == "ops_per_s" or (value >= 10 and figure.id.endswith("_ms")):
        return f"{value:,.0f}"
    if 0 < value < (1 if figure.id.endswith("_ms") else 0.1):
        return f"{value:.{min(3, 1 - math.floor(math.log10(value)))}f}"
    return f"{value:.1f}"
