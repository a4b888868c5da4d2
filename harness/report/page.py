"""The report of a run as one HTML file, rendered from the document of `data`."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.history.files import uncollected
from harness.history.operations import Op
from harness.history.record import Results, RunRecord
from harness.history.recorded import Recorded
from harness.history.wording import named
from harness.report import charts
from harness.report.data import Document, document
from harness.report.ladder import ladder
from harness.report.template import rendered
from harness.results import write_whole

TEMPLATE = Path(__file__).with_name("report.html.j2")

# Parts of a document that the viewer does not use: only the still picture has `series`.
UNSEEN: Final[Mapping[str, Any]] = {
    "series": {}, "violations": [], "witnesses": [], "marks": [], "roles": [],
}  # fmt: skip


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
        document=msgspec.structs.replace(shown, **UNSEEN),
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
