"""Reads and writes the history formats of other tools.

These are Jepsen's EDN, JSON and logs, Porcupine's test data, the transaction formats of AWDIT and
Plume, and tables such as CSV.

A reader returns the `History` in a file; values are JSON data, with keywords as strings. Errors
name the file, the line, and what was expected. docs/reference/histories.md describes the formats.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from harness.errors import HistoryError, UsageError
from harness.formats.fields import FieldMap
from harness.formats.layout import (
    Assumption,
    FieldOptions,
    HistoryWithWarnings,
    Layout,
    ParsedHistory,
    ReaderOptions,
    RecordSource,
)
from harness.formats.lazy_history import Dialect
from harness.formats.native_jsonl import is_foreign_json, read_native_jsonl
from harness.formats.records import read_records
from harness.formats.text import read_head
from harness.history import History
from harness.history.compressed import strip_compression_suffix


class Format(NamedTuple):
    """A history file format and its readers.

    Attributes:
        about: A short description for users.
        read: Takes a path, whether a read of nil is kept, and whether values are [key, value].
            Returns the history and warnings. Raises `HistoryError`.
        keyed: Whether values are always [key, value].
        timed: Whether the file gives the real-time order of operations.
        dialect: The syntax for the fast C++ parser; None if that parser does not support the
            format.
        parse: Like `read`, but takes all `ReaderOptions` and also returns a `Layout`, which says
            how the file was interpreted.
        source: Returns the records of a file, if the format has named fields.
    """

    about: str
    suffix: str
    read: Callable[[Path, bool, bool], HistoryWithWarnings]
    keyed: bool = False
    timed: bool = True
    dialect: Dialect | None = None
    parse: Callable[[Path, ReaderOptions], ParsedHistory] | None = None
    source: Callable[[Path, FieldOptions], RecordSource] | None = None


def _define_format(
    about: str,
    suffix: str,
    parse: Callable[[Path, ReaderOptions], ParsedHistory] | None = None,
    source: Callable[[Path, FieldOptions], RecordSource] | None = None,
    *,
    keyed: bool = False,
    timed: bool = True,
    dialect: Dialect | None = None,
) -> Format:
    def read(path: Path, nil_is_a_value: bool = False, keyed: bool = False) -> HistoryWithWarnings:
        history, layout = read_files([path], [form], ReaderOptions(nil_is_a_value, keyed))
        return history, layout.warnings

    form = Format(about, suffix, read, keyed, timed, dialect, parse, source)
    return form


def _untimed_parser(
    read: Callable[[Path], History],
) -> Callable[[Path, ReaderOptions], ParsedHistory]:
    return lambda path, how: ParsedHistory(read(path), Layout(timed=False))


def _lazy(module: str, function: str) -> Callable[..., Any]:
    """Return a function of a reader that is imported on first use, since most files need none."""
    return lambda *args: getattr(import_module(f"{__name__}.{module}"), function)(*args)


_json_source = _lazy("jepsen", "json_source")
_edn_source = _lazy("jepsen", "edn_source")
_has_table_of_operations = _lazy("tables", "has_operations")

FORMATS: Final[Mapping[str, Format]] = {
    "jsonl": _define_format(
        "the native JSON Lines format of harness",
        ".jsonl",
        read_native_jsonl,
        _json_source,
        dialect=Dialect(own=True),
    ),
    "edn": _define_format("Jepsen's EDN", ".edn", source=_edn_source, dialect=Dialect(edn=True)),
    "json": _define_format(
        "the JSON format of Jepsen, elle-cli and Porcupine",
        ".json",
        source=_json_source,
        dialect=Dialect(),
    ),
    "jepsen-log": _define_format("Jepsen's log", ".log", _lazy("jepsen_logs", "read_jepsen_log")),
    "kv": _define_format(
        "Porcupine's text format for key-value histories",
        ".txt",
        source=_edn_source,
        keyed=True,
    ),
    "jepsen-txt": _define_format(
        "Jepsen's history.txt", ".txt", _lazy("jepsen_logs", "read_history_txt")
    ),
    "awdit": _define_format(
        "AWDIT's text format for transactions grouped by session",
        ".txt",
        _untimed_parser(_lazy("transactions", "read_awdit")),
        timed=False,
    ),
    "plume": _define_format(
        "the text format for transactions that Plume, IsoVista and PolySI use",
        ".txt",
        _untimed_parser(_lazy("transactions", "read_plume")),
        timed=False,
        dialect=Dialect(sessions=True),
    ),
    "dbcop": _define_format(
        "dbcop's JSON format for transactions grouped by session",
        ".json",
        _untimed_parser(_lazy("transactions", "read_dbcop")),
        timed=False,
    ),
    "csv": _define_format(
        "CSV and similar tables with a header row", ".csv", source=_lazy("tables", "table_source")
    ),
}


def with_implied_options(forms: Sequence[Format], how: ReaderOptions) -> ReaderOptions:
    """Keep reads of nil in the formats in which they saw an absent key, such as JSON."""
    if how.options.assumes(Assumption.NIL_IS_UNKNOWN, Assumption.NIL_IS_DOUBTFUL):
        return how
    implied = all(form.keyed or form.suffix in (".json", ".jsonl", ".csv") for form in forms)
    return how._replace(nil_is_a_value=how.nil_is_a_value or implied)


def read_files(paths: Sequence[Path], forms: Sequence[Format], how: ReaderOptions) -> ParsedHistory:
    """Read one history file, or merge several into one history. Raises `HistoryError`.

    Args:
        forms: The format of each file.
    """
    path, form = paths[0], forms[0]
    how = with_implied_options(forms, how)
    try:
        if len(paths) == 1 and form.parse is not None and not (how.options and form.source):
            if how.options.fields or how.options.outcomes:
                raise HistoryError(
                    f"{path}: this format has no named fields, so --field and --outcome do not "
                    "apply"
                )
            parsed = form.parse(path, how)
            if how.options.operations:
                parsed.layout.warnings.append(f"{path}: --operation has no effect on this format")
            return parsed
        sources = []
        for path, form in zip(paths, forms, strict=True):
            if form.source is None:
                raise HistoryError(
                    f"{path}: --merge supports only CSV, JSON and EDN files with timestamps"
                )
            sources.append(form.source(path, how.options))
        return read_records(sources, how)
    except RecursionError:
        raise HistoryError(f"cannot read {path}: values are nested too deeply") from None


# Patterns for the start of each format, used when the file's suffix is ambiguous.
_START_PATTERNS: Final = (
    ("dbcop", r'(\{(?s:.*)"data"\s*:\s*)?\[\s*\[[\[\],\s]*\{\s*"(events|committed)"'),
    ("jsonl", r'\{"index":'),
    ("json", r'[\[\s]*\{\s*"'),
    ("kv", r"\{.*:key\s"),
    ("edn", r"(;.*\s+)*[\[(]?\s*(#\S+\s*)?\{\s*:\w"),
    ("jepsen-txt", r"\S+\s+:(invoke|info)\s"),
    ("plume", r"[rw]\("),
    ("jepsen-log", r"(.*\n)*?.*\bjepsen\.\S+.*\s:(invoke|info)\s"),
    ("awdit", r"[rw]\s+\S+\s+\S+\s*$|-+\s*$|=+\s*$"),
)

# The syntax of each format. The file's suffix decides between formats with the same syntax.
_SYNTAX: Final = {name: name for name in FORMATS} | {"jsonl": "json", "kv": "edn"}


def format_of(path: Path, name: str | None) -> Format:
    """Return `detect_format`'s result, refined from the first lines of the file.

    Whether operations have keys (`keyed`) and a real-time order (`timed`) is determined from the
    first lines of a table. For other files, only `read_files` knows that for certain.

    Raises:
        UsageError: The format is unknown, or a table lacks a required column.
    """
    text = read_head(path)
    form = detect_format(path, name, text)
    if form is FORMATS["csv"]:
        from harness.formats import tables

        try:
            whole_lines = text.rpartition("\n")[0] or text
            fields = FieldMap(tables.source_of_text(path, whole_lines), FieldOptions())
            fields.require_roles()
        except HistoryError as e:
            raise UsageError(str(e)) from e
        return form._replace(keyed=fields.keyed, timed=fields.timed)
    if form.source is not None and _lacks_invocations(text):
        return form._replace(timed=False, dialect=None)
    return form


def detect_format(path: Path, name: str | None, head: str | None = None) -> Format:
    """Return the format called `name`, or detect a file's format if `name` is None.

    Detection uses the start of the file, or else its suffix. Raises `UsageError`.

    Args:
        head: The result of `read_head`, if the caller has it.
    """
    text = read_head(path) if head is None else head
    form = FORMATS[name or _guess_format_name(path, text)]
    if form.dialect is not None and form.dialect.own and is_foreign_json(text):
        return form._replace(dialect=Dialect())
    return form


def _guess_format_name(path: Path, text: str) -> str:
    suffix = strip_compression_suffix(path).suffix.lower().replace(".tsv", ".csv")
    # Only its content identifies a file of dbcop.
    names = [name for name, form in FORMATS.items() if form.suffix == suffix and name != "dbcop"]
    begins = text.lstrip()
    found = next((n for n, start in _START_PATTERNS if re.match(start, begins, re.MULTILINE)), None)
    if len(names) == 1 and (found is None or _SYNTAX.get(found) == _SYNTAX.get(names[0])):
        is_table = found is None and begins[:1] not in "{[(;" and _has_table_of_operations(text)
        return "csv" if is_table else names[0]
    if (
        len(names) == 1
        and names[0] == "csv"
        and _has_table_of_operations(text)
        and found == "awdit"
    ):
        return "csv"  # The table starts with a line of dashes, which also matches AWDIT's format.
    if found is not None:
        return found
    if _has_table_of_operations(text):
        return "csv"
    if names and begins[:1] in ("", "{"):
        return names[0]  # That format's reader reports the specific error.
    if names:
        raise UsageError(
            f"{path}: cannot detect the history format from the start of the file; pass --format "
            f"with one of {', '.join(names)}"
        )
    if not path.exists():
        raise UsageError(f"cannot read {path}: No such file or directory")
    suffixes = ", ".join(f"{f.suffix} ({n})" for n, f in FORMATS.items())
    raise UsageError(f"{path}: unknown file extension; pass --format, or use one of {suffixes}")


def _lacks_invocations(text: str) -> bool:
    """Return whether a history has only completions, as in a list of committed transactions."""
    has_ok = False
    for match in re.finditer(r":type\s+:?\"?(\w+)|\"type\"\s*:\s*\":?(\w+)", text):
        word = (match[1] or match[2]).lower()
        if word == "invoke":
            return False
        has_ok |= word == "ok"
    return has_ok
