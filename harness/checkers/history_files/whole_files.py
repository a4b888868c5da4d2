"""Reads all events of a history file for the library and `harness export`, as `check` does."""

import re
from pathlib import Path

from harness import formats
from harness.checkers.history_files import assumed_values, other_readings, synonyms
from harness.checkers.history_files.export_doubts import has_nil_read
from harness.checkers.history_files.loading import (
    MIN_SCANNED_RECORD_BYTES,
    HistoryFileOptions,
    HistoryUnderCheck,
)
from harness.checkers.history_files.pipes import rereadable
from harness.errors import HistoryError, UsageError
from harness.formats import export_marks
from harness.formats.last_lines import Truncation
from harness.formats.layout import Assumption, ParsedHistory, ReaderOptions, assuming
from harness.formats.lazy_history import map_or_read
from harness.formats.missing_results import may_lack_results
from harness.formats.native_jsonl import is_foreign_json, is_in_run
from harness.formats.record_scanner import scan_records
from harness.formats.text import read_head
from harness.history import NEMESIS, History, files


def read_history(path: str | Path, *, model: str = "register") -> tuple[History, list[str]]:
    """Read a history in any format that `harness check` reads, and return it with any warnings.

    Raises `HistoryError`.

    Args:
        path: A history file, or a run's folder.
        model: The name of the model, as for --model. It decides what another tool's operation
            names mean, for example that `get` is `read`.
    """
    try:
        return _read_any_history(Path(path), model)
    except UsageError as e:
        raise HistoryError(str(e)) from e


def _read_any_history(path: Path, model: str) -> tuple[History, list[str]]:
    path = path / "history.jsonl" if path.is_dir() else rereadable(path)
    head = read_head(path).lstrip()
    if path.suffix in ("", ".jsonl") and (not head or is_in_run(path)):
        return files.read_history(path)
    if re.match(r'\{\s*"', head) and not is_foreign_json(head):
        # The native format has the model's own operation names, and its reads of nil count.
        history, layout = formats.read_files(
            [path], [formats.FORMATS["jsonl"]], ReaderOptions(True, False)
        )
        history.keyed = layout.keyed or export_marks.INDEPENDENT in export_marks.read_marks(head)
        is_doubtful = layout.alternatives or layout.unchecked
        names = {op.f for op in history if op.process != NEMESIS}
        if not (is_doubtful or synonyms.translations(names, model, has_lists=False)):
            return history, layout.warnings
    subject = HistoryUnderCheck(path, HistoryFileOptions(model=model))
    history, warnings = _read_foreign_history(subject)
    if not assumed_values.ACCUMULATING.isdisjoint(subject.known_names) and has_nil_read(history):
        return _read_foreign_history(subject.reread(assuming(Assumption.NIL_IS_EMPTY)))
    return history, warnings


def _read_foreign_history(subject: HistoryUnderCheck) -> tuple[History, list[str]]:
    lines = subject.incomplete_last_lines()
    cut = [line for line in lines if line.truncation is Truncation.CERTAIN]
    if cut:
        subject = subject.without_last_lines([line.path for line in cut])
    history, layout = subject.recorded.history, subject.known_layout
    subject.require_written_values()
    history.keyed, history.timed = layout.keyed or bool(subject.how.independent), layout.timed
    warnings = [f"{line.location}: the last line is incomplete and was ignored" for line in cut]
    readings = [*layout.alternatives, *other_readings.sets_without_order(subject)]
    doubts = [layout.unproven, *(each.reason for each in readings)]
    doubts += [f"{part} will not be checked" for part in layout.unchecked]
    if layout.nil_reads and other_readings.doubts_nil(subject):
        doubts.append("reads of nil were dropped, as in Knossos; `harness check` tries them too")
    warnings += [f"{subject.file}: {doubt}" for doubt in doubts if doubt]
    return history, [*layout.warnings, *warnings]


def read_whole_file(path: Path, how: ReaderOptions) -> ParsedHistory:
    """Read a file without renaming its operations, in C++ if possible. Raises `HistoryError`."""
    form = formats.detect_format(path, None)
    if _is_scannable(path, form):
        is_own = form.dialect is not None and form.dialect.own
        if scanned := scan_records(path, how, lambda parsed: None, form.suffix, is_own=is_own):
            return ParsedHistory(scanned.history(), scanned.layout(path))
    return formats.read_files([path], [form], how)


def _is_scannable(path: Path, form: formats.Format) -> bool:
    if not form.source or form.suffix not in (".csv", ".edn", ".json", ".jsonl"):
        return False
    if is_in_run(path) or not path.is_file() or path.stat().st_size < MIN_SCANNED_RECORD_BYTES:
        return False
    # The scanner returns only the events of clients.
    return not may_lack_results(path) and not re.search(
        NEMESIS.encode(), map_or_read(path)[0], re.IGNORECASE
    )
