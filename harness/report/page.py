"""The report of a run as one HTML file, rendered from the document of `data`."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from pathlib import Path

from harness.checkers.consistency.checker import implied
from harness.checkers.replication.sessions import ALL_MODELS, SourceResult
from harness.history.files import uncollected
from harness.history.operations import Op
from harness.history.record import Results, RunRecord
from harness.history.recorded import Recorded
from harness.history.wording import named
from harness.report.data import Document, document
from harness.report.drawings import charts
from harness.report.template import TEMPLATES, rendered
from harness.results import write_whole

TEMPLATE = TEMPLATES / "report.html.j2"


def write_report(
    path: Path,
    record: RunRecord,
    results: Results,
    recorded: Recorded,
    keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
) -> None:
    """Write report.html; raises `HistoryError` when it can't be written. `keys_of`: returns the
    keys that an operation uses."""
    with uncollected():
        shown = document(record, results, recorded, keys_of, path.parent)
    write_whole(path, render(shown, path.parent))


def render(
    shown: Document, folder: Path, template: Path = TEMPLATE, connect: str = "'none'"
) -> str:
    """Return the report of the run in a folder as HTML. `template`: one that extends the usual one.
    `connect`: whom the page may ask for more."""
    record = shown.record
    return rendered(
        template,
        document=shown.embedded(),
        connect=connect,
        shown=shown,
        spec=record.spec,
        world=record.spec.world,
        kinds=list(dict.fromkeys(named(fault.fault, shown.tested) for fault in shown.faults)),
        still=charts.still(shown.series, shown.axis.lanes),
        ladder=ladder(shown.ladder),
        where=_where(record),
        logs=sorted(each.name for each in folder.glob("logs/*")),
        folder=shlex.quote(str(folder)),
    )


def _where(record: RunRecord) -> dict[str, str]:
    """Return target, environment and versions by name, without the unknown ones."""
    target, environment = record.target, record.environment
    rows = {
        "target": target.target,
        "version": target.version,
        "binary": target.binary,
        "options": ", ".join(f"{name}={value}" for name, value in target.options.items()),
        "environment": environment.environment,
        "addresses": ", ".join(f"{node} {at}" for node, at in environment.addresses.items()),
        **record.versions,
    }
    return {name: text for name, text in rows.items() if text}


def ladder(places: Sequence[SourceResult]) -> list[tuple[str, list[str]]]:
    """Return a row for each model that was judged somewhere, the strongest first: its name, and
    `holds`, `violated`, `unknown` or nothing for each place."""
    rows = [(model, [_word(model, place) for place in places]) for model in ALL_MODELS]
    return [(model, words) for model, words in rows if any(words)]


def _word(model: str, place: SourceResult) -> str:
    if model in place.broke:
        return "violated"
    if model in place.unknown:
        return "unknown"
    # The strongest one implies all others.
    held = model in place.held or ALL_MODELS[0] in place.held
    return "holds" if held or any(model in implied(each) for each in place.held) else ""
