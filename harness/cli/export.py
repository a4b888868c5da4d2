"""`harness export`: writes a history as Jepsen's EDN or JSON, or as CSV."""

from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from harness import printing
from harness.checkers.history_files import export_doubts
from harness.checkers.history_files.pipes import rereadable
from harness.checkers.history_files.whole_files import read_whole_file
from harness.cli.field_mapping import field_options, mapping_options
from harness.cli.output.text import LiveLine
from harness.cli.output_files import Kind, refuse_damage
from harness.cli.parameters import Command
from harness.errors import HistoryError, UsageError
from harness.formats import detect_format, export_marks, kafka, with_implied_options
from harness.formats.error_replies import possible_meaning
from harness.formats.exports import (
    ExportedEvent,
    group_by_key,
    has_transactions,
    to_exported_events,
    write_edn,
    write_json,
    write_table,
)
from harness.formats.layout import Assumption, FieldOptions, Layout, ReaderOptions
from harness.formats.log_records import KAFKA, LOG
from harness.formats.native_jsonl import is_in_run
from harness.formats.text import read_head
from harness.history import NEMESIS, History, Pair
from harness.history.files import gc_disabled
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import conceal
from harness.wording.sentences import format_count


@click.command(
    name="export",
    cls=Command,
    groups={
        "Common options": "--format --keys",
        "Reading files": "--field --operation --outcome --assume",
    },
    examples={
        "Export the most recent run for Knossos or Elle": (
            "harness export results/latest > history.edn"
        ),
        "Export it for a spreadsheet": "harness export results/latest --format csv > history.csv",
    },
)
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--format",
    "name",
    type=click.Choice(["edn", "json", "csv"]),
    default="edn",
    show_default=True,
    help="Output format.",
)
@click.option(
    "--keys",
    type=click.Path(path_type=Path, file_okay=False),
    default=None,
    metavar="FOLDER",
    help="Write one file per key into FOLDER. Knossos and elle-cli check one object at a time.",
)
@mapping_options
@gc_disabled()
def command(file: Path, name: str, keys: Path | None, **params: Any) -> int:
    """Export a history in Jepsen's EDN or JSON format, or as CSV.

    FILE is a run folder, or a history in any format that `harness check` reads. The output goes to
    standard output; Jepsen, Knossos, Elle and elle-cli can read it.
    """
    path = file / "history.jsonl" if file.is_dir() else rereadable(file)
    options = field_options(params)
    try:
        with LiveLine() as live:
            live(f"reading {file}")
            history, keyed, layout = _read_exportable_history(
                path, options, by_key=keys is not None
            )
        for note in layout.notes:
            printing.echo(f"note: {note}", err=True)
        for warning in layout.warnings:
            printing.echo(f"warning: {warning}", err=True)
        doubts = export_doubts.find(path, history, layout, options, keyed=keyed)
        for why in doubts.reasons:
            printing.echo(f"warning: the export may get the verdict unknown: {why}", err=True)
        events = to_exported_events(history, keyed=keyed)
        keyed = keyed and not has_transactions(history, keyed=True)
        checks_nil = _checks_nil(path, layout, options)
        marks = sorted({*_marks(path, history, checks_nil=checks_nil), *doubts.marks})
        if keys is None:
            printing.echo_data_lines(_format_lines(events, name, keyed, marks))
        elif not keyed:
            raise UsageError(
                f"--keys: {file} cannot be split by key, because its values are not [key, value] "
                "pairs; remove --keys"
            )
        else:
            _write_file_per_key(keys, group_by_key(events), name, marks, path)
    except HistoryError as e:
        raise UsageError(str(e)) from e
    return 0


def _read_exportable_history(
    path: Path, options: FieldOptions, *, by_key: bool
) -> tuple[History, bool, Layout]:
    """Read a history. Return (history, whether its values are [key, value] pairs, its layout).

    Operations that replicas served are omitted from a run's history, because they may be stale.

    Args:
        by_key: The user passed --keys.
    """
    independent = export_marks.INDEPENDENT in export_marks.read_marks(read_head(path))
    # The model is unknown, but the operations identify a log.
    reader_options = ReaderOptions(True, independent, options, models=(LOG, KAFKA, {}))
    history, layout = read_whole_file(path, reader_options)
    if not is_in_run(path):
        keyed = layout.keyed or independent or (by_key and _has_keys(history.pairs()))
        return history, keyed, layout
    recorded = Recorded(history)
    primary_pairs = recorded.primary_pairs
    keyed = _has_keys(primary_pairs)
    if len(primary_pairs) < len(recorded.pairs):
        omitted_ids = {id(op) for p in recorded.pairs for op in (p.invoke, p.done)}
        omitted_ids -= {id(op) for p in primary_pairs for op in (p.invoke, p.done)}
        history = History(
            op for op in history if op.process == NEMESIS or id(op) not in omitted_ids
        )
        left_out = len(recorded.pairs) - len(primary_pairs)
        layout.warnings.append(
            f"omitted {format_count(left_out, 'operation')} served by replicas from the export"
        )
    return history, keyed, layout


def _checks_nil(path: Path, layout: Layout, options: FieldOptions) -> bool:
    """Return whether `harness check` takes the reads of nil in the original file for values."""
    reading = with_implied_options([detect_format(path, None)], ReaderOptions())
    is_implied = reading.nil_is_a_value or layout.implies_nil_reads
    is_implied |= any(to == "ok" and possible_meaning(w) == "absent" for w, to in options.outcomes)
    return is_implied and not options.assumes(Assumption.NIL_IS_UNKNOWN)


def _marks(path: Path, history: History, *, checks_nil: bool) -> list[str]:
    """Return the marks with which the export's reads are checked like those of the original."""
    if is_in_run(path):
        is_log = any(op.f == "poll" for op in history)
        repeats = [export_marks.REPEATED_READS] if is_log else []
        return [export_marks.NIL_IS_A_VALUE, export_marks.STARTS_EMPTY, *repeats]
    marks = {*export_marks.read_marks(read_head(path))} - {export_marks.INDEPENDENT}
    if checks_nil and marks.isdisjoint((Assumption.NIL_IS_DOUBTFUL, Assumption.NIL_IS_UNKNOWN)):
        marks.add(export_marks.NIL_IS_A_VALUE)
    elif export_marks.NIL_IS_A_VALUE not in marks and export_doubts.has_nil_read(history):
        marks.add(Assumption.NIL_IS_DOUBTFUL)  # JSON and CSV would make nil a value
    if any(op.f == "subscribe" for op in history):
        is_recorded = kafka.records_rebalances(detect_format(path, None).suffix, marks)
        marks.add(export_marks.WITH_REBALANCES if is_recorded else export_marks.WITHOUT_REBALANCES)
    return sorted(marks)


def _has_keys(pairs: Sequence[Pair]) -> bool:
    return all(type(p.invoke.value) is list and len(p.invoke.value) == 2 for p in pairs)


def _format_lines(
    events: Iterator[ExportedEvent], name: str, keyed: bool, marks: Sequence[str]
) -> Iterator[str]:
    if name == "csv":
        return write_table(events, marks, keyed=keyed)
    return (write_edn if name == "edn" else write_json)(
        events, [*([export_marks.INDEPENDENT] if keyed else []), *marks]
    )


def _write_file_per_key(
    folder: Path,
    events: dict[str, list[ExportedEvent]],
    name: str,
    marks: Sequence[str],
    source: Path,
) -> None:
    """Write all files, or none if one of them would replace a file that is not an export."""

    def text_of(key: str, marks: Sequence[str]) -> str:
        lines = _format_lines(iter(events[key]), name, keyed=False, marks=marks)
        return conceal("".join(f"{line}\n" for line in lines))

    def is_export(key: str, _path: Path, head: str) -> bool:
        # Up to release 0.10, an export could lack marks, and then resembles a history of Jepsen.
        return bool(export_marks.read_marks(head)) or head == text_of(key, marks)

    paths = {key: folder / f"{quote(conceal(key), safe='')[:200]}.{name}" for key in events}
    for key, path in paths.items():
        kind = Kind("an export of harness", partial(is_export, key))
        refuse_damage("--keys", path, kind, {source: "an input"})
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for key, path in paths.items():
            path.write_text(text_of(key, sorted({*marks, export_marks.ONE_KEY})), encoding="utf-8")
    except OSError as e:
        raise UsageError(f"--keys: cannot write to {folder}: {e.strerror}") from e
