"""Renders the report of a run as one HTML file, from the document that `data` computes."""

import os
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from urllib.parse import quote

from harness.checkers.consistency.checker import implied_models
from harness.checkers.replication.sessions import ALL_MODELS, SourceResult
from harness.history.files import gc_disabled
from harness.history.operations import Op
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.report.data import Document, document, own_sections
from harness.report.drawings import charts
from harness.report.template import TEMPLATES, rendered
from harness.results import Run, write_whole
from harness.results.campaigns import campaign_of
from harness.wording.details import label_faults
from harness.wording.simulation import describe_simulation

TEMPLATE = TEMPLATES / "report.html.j2"


def write_report(
    path: Path,
    record: RunRecord,
    results: Results,
    recorded: Recorded,
    keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
    folder: Path | None = None,
) -> None:
    """Write report.html. Raises `HistoryError` on failure.

    Args:
        keys_of: Returns the keys that an operation uses.
        folder: The run's folder, if the report is written elsewhere.
    """
    folder = folder or path.parent
    with gc_disabled():
        report = document(record, results, recorded, keys_of, folder)
    relative = os.path.relpath(folder.resolve(), path.parent.resolve())
    write_whole(
        path, render(report, folder, files="" if relative == "." else f"{quote(relative)}/")
    )


def render(
    shown: Document,
    folder: Path,
    template: Path = TEMPLATE,
    connect: str = "'none'",
    files: str = "",
    **data: str,
) -> str:
    """Return the HTML report of the run in `folder`.

    Args:
        template: The report template, or one that extends it.
        connect: The `connect-src` of the page's Content Security Policy.
        files: The URL of `folder` relative to the page, if the page is in another folder.
        data: Further variables of `template`.
    """
    record = shown.record
    return rendered(
        template,
        document=shown.embedded(),
        connect=connect,
        shown=shown,
        own=own_sections(shown),
        spec=record.spec,
        world=record.spec.world,
        simulation=describe_simulation(record.environment),
        kinds=list(
            dict.fromkeys(label_faults(fault.fault, shown.tested) for fault in shown.faults)
        ),
        still=charts.static_chart(shown.series, shown.axis.lanes),
        ladder=ladder(shown.ladder),
        where=_setup_rows(record),
        files=files,
        logs=_log_files(folder),
        campaign=_campaign_link(folder),
        companions=_companion_files(folder) if record.minimized else {},
        # The folder of a minimized run is meant to be moved, together with its report.
        folder="." if record.minimized and not files else shlex.quote(str(folder)),
        **data,
    )


def _log_files(folder: Path) -> list[Path]:
    """Return the relative paths of a run's logs. A link to a folder works only without a server."""
    return sorted(path.relative_to(folder) for path in folder.glob("logs/**/*") if path.is_file())


def _companion_files(folder: Path) -> dict[str, str]:
    """Return the relative paths of a minimized run's other files, by their descriptions."""
    campaign = campaign_of(folder)
    # A hunt keeps the test in the folder of the run's group.
    home = folder.parent if campaign and campaign.kind == "hunt" else folder
    files = {
        "its steps in reproduction.md": Run(folder).reproduction,
        "its regression test": min(home.glob("test_*.py"), default=None),
    }
    return {
        text: os.path.relpath(path, folder)
        for text, path in files.items()
        if path is not None and path.exists()
    }


def _campaign_link(folder: Path) -> tuple[str, str] | None:
    """Return the kind and the relative URL of the matrix or hunt that made a run, if any."""
    campaign = campaign_of(folder)
    if campaign is None:
        return None
    return campaign.kind, os.path.relpath(campaign.page, folder.resolve())


def _setup_rows(record: RunRecord) -> dict[str, str]:
    """Return the known details of the target, the environment and the versions, by name."""
    target, environment = record.target, record.environment
    hashes = environment.binaries.versions_by_sha256 if environment.binaries else {}
    rows = {
        "target": target.target,
        "version": target.version,
        "binary": target.binary,
        "options": ", ".join(f"{name}={value}" for name, value in target.options.items()),
        "environment": environment.environment,
        "SHA-256": ", ".join(f"{digest} ({version})" for digest, version in hashes.items()),
        "addresses": ", ".join(f"{node} {at}" for node, at in environment.addresses.items()),
        **record.versions,
    }
    return {name: text for name, text in rows.items() if text}


def ladder(places: Sequence[SourceResult]) -> list[tuple[str, list[str]]]:
    """Return a table row for each consistency model that was checked, the strongest first.

    A row has the model's name and one status per source of reads, such as one node or the primary:
    `holds`, `violated`, `unknown` or "".

    Args:
        places: The results for each source of reads.
    """
    rows = [(model, [_model_status(model, place) for place in places]) for model in ALL_MODELS]
    return [(model, statuses) for model, statuses in rows if any(statuses)]


def _model_status(model: str, result: SourceResult) -> str:
    if model in result.broke:
        return "violated"
    if model in result.unknown:
        return "unknown"
    # The strongest model implies all others.
    held = model in result.held or ALL_MODELS[0] in result.held
    return "holds" if held or any(model in implied_models(each) for each in result.held) else ""
