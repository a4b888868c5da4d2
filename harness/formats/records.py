"""Turns the records of tables and of JSON and EDN files into a history.

All three formats share these steps: the module `fields` decides what each field means,
`ignored_fields` examines the remaining fields, and `events` orders the records by real time.
"""

from collections import Counter
from collections.abc import Sequence
from shlex import quote
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.errors import HistoryError
from harness.formats import expiry, ignored_fields
from harness.formats.completions import WRITE_OPERATIONS, match_completion
from harness.formats.error_replies import possible_meaning
from harness.formats.field_names import READS, normalize_word
from harness.formats.fields import FieldMap
from harness.formats.history_builder import (
    LOCK_OPERATIONS,
    HistoryBuilder,
    index_operations,
    nil_reads_note,
)
from harness.formats.layout import (
    Assumption,
    FieldOptions,
    Layout,
    ParsedHistory,
    ReaderOptions,
    RecordSource,
)
from harness.formats.log_records import select_signatures
from harness.formats.record_fields import (
    BLANK,
    Row,
    doubtful_errors,
    doubtful_failures,
    report_unclear_outcomes,
    unchecked_versions,
)
from harness.history import NEMESIS, History, Op
from harness.history.files import gc_disabled
from harness.history.operations import OpType

_OUTCOME_ROLES = ("status", "error", "type", "result")

# A fast path for Jepsen histories that need no special handling. It returns the same result as
# `events` and `HistoryBuilder`, and falls back to them for unusual or invalid input, so that errors
# include the line number.

_STEP_NAMES = frozenset(("r", "w", "append"))
# The operations whose values the general reader changes.
INTERPRETED_OPERATIONS = frozenset((*LOCK_OPERATIONS, "drain"))


class JepsenEvent(msgspec.Struct, gc=False):
    type: OpType
    process: int | str
    f: str
    time: int = 0
    value: Any = None
    error: str | None = None


def read_fast_path(source: RecordSource, how: ReaderOptions) -> ParsedHistory | None:
    """Quickly convert records that have only Jepsen's fields to a history.

    Returns None if an operation needs the general reader.
    """
    try:
        lines = msgspec.convert(source.records, list[JepsenEvent])
    except msgspec.ValidationError:
        return None
    ops = _convert_events(lines, how.nil_is_a_value, how.independent)
    if ops is None:
        return None
    dropped = (len(lines) - sum(op is not None for op in ops)) // 2
    history = index_operations(ops, bool(lines) and lines[-1].time > 0, dropped=dropped > 0)
    try:
        for op in history:
            op.value = source.parse(op.value)
    except ValueError:
        return None
    return ParsedHistory(
        history, Layout(notes=nil_reads_note(source.path, dropped), nil_reads=dropped)
    )


def _convert_events(
    lines: list[JepsenEvent], nil_is_a_value: bool, keyed: bool
) -> list[Op | None] | None:
    """Return the events as `Op`s, with None in place of the invocations of ignored reads.

    Returns None if an event needs the general reader.
    """
    in_flight: dict[int | str, int] = {}  # the position of each process's invocation
    ops: list[Op | None] = []
    last = 0
    for line in lines:
        process, kind, f, value, time = line.process, line.type, line.f, line.value, line.time
        if time < last:
            return None
        last = time
        if kind == "invoke":
            if (
                f in INTERPRETED_OPERATIONS
                or process in in_flight
                or (type(process) is str and not process.isidentifier())
            ):
                return None
            if keyed and (type(value) is not list or len(value) != 2 or value[1] is None):
                if f != "read":
                    return None
            elif value is None and f.lower() in WRITE_OPERATIONS:
                return None
            in_flight[process] = len(ops)
        else:
            at = in_flight.pop(process, -1)
            invocation = ops[at] if at >= 0 else None
            if invocation is None or invocation.f != f:
                return None
            argument = invocation.value
            if kind == "ok":
                if f == "read" and not keyed and type(value) is not list:
                    is_nil_read = value is None and not nil_is_a_value
                elif value is None:
                    is_nil_read = f == "read" and not nil_is_a_value
                    if not is_nil_read and argument is not None:
                        return None
                else:
                    is_nil_read = False
                    if (argument != value or type(value) is bool) and not _completion_matches(
                        invocation, value, keyed
                    ):
                        return None
                    if keyed and f == "read" and not nil_is_a_value:
                        is_nil_read = type(value) is list and len(value) == 2 and value[1] is None
                if is_nil_read:
                    ops[at] = None
                    continue
            elif kind == "info" and f != "read" and value is not None and value != argument:
                return None
            if line.error and f.lower() in READS and possible_meaning(line.error) == "absent":
                return None
        error = None if kind == "invoke" else line.error
        ops.append(Op(len(ops), time, kind, process, f, value, error))
    return ops


def _completion_matches(invocation: Op, value: Any, keyed: bool) -> bool:
    """Return whether a completion's value matches its invocation, trying common shapes first."""
    argument = invocation.value
    try:
        if keyed and invocation.f == "read" and type(value[1]) is not list:
            if len(argument) == len(value) == 2 and argument[0] == value[0]:
                return True
        elif not keyed and value[0][0] in _STEP_NAMES and _steps_match(argument, value):
            return True
    except TypeError, LookupError:
        pass  # Not a common shape: use the general comparison.
    found = match_completion(invocation.f, argument, value, keyed=keyed)
    return found.value is value and found.wrong is None and found.differs is None


def _steps_match(argument: list[Any], value: list[Any]) -> bool:
    for step, seen in zip(argument, value):  # noqa: B905
        if seen[0] != "r":
            if step != seen:
                return False
        elif step[0] != "r" or step[1] != seen[1]:
            return False
    return len(argument) == len(value)


def read_records(sources: Sequence[RecordSource], how: ReaderOptions) -> ParsedHistory:
    """Return the history in one file, or the merged history of several. Raises `HistoryError`."""
    sources = [source for source in sources if source.records] or sources[:1]
    if not sources[0].names and not sources[0].records and not sources[0].is_table:
        return ParsedHistory(History(), Layout())
    maps = map_fields(sources, how)
    for fields in maps:
        fields.require_roles()
    try:
        with gc_disabled():
            history, layout = _build_history(maps, how)
    except HistoryError as e:
        raise HistoryError(f"{e}{mapping_hint(maps[0].unrecognized)}") from e
    for fields in reversed(maps):
        add_fields_to_layout(fields, layout)
    layout.warnings += unmatched_options(maps, how.options)
    return ParsedHistory(history, layout)


def unmatched_options(maps: Sequence[FieldMap], options: FieldOptions) -> list[str]:
    """Return a warning for each --outcome and --operation whose word is in none of the files.

    It is not an error, because the same options may serve runs in which the word does occur.
    """
    return [
        f"{maps[0].source.path}: {option} {quote(f'{word}={meaning}')} has no effect, because no "
        f"{what} is {word!r}"
        for option, pairs, what, roles in (
            ("--outcome", options.outcomes, "status or error", _OUTCOME_ROLES),
            ("--operation", options.operations, "operation", ("f", "steps")),
        )
        for word, meaning in pairs
        if word != BLANK
        and not any(fields.mentions(normalize_word(word), *roles) for fields in maps)
    ]


def map_fields(sources: Sequence[RecordSource], how: ReaderOptions) -> list[FieldMap]:
    maps = [
        FieldMap(source, _options_for(source, sources, how.options), how.models, how.independent)
        for source in sources
    ]
    if len(maps) == 1 or len(how.models) <= 1:
        return maps
    # A producer's file and a consumer's file identify the model only together.
    names = {name for fields in maps for name in fields.operation_names}
    return map_fields(sources, how._replace(models=[select_signatures(how.models, names)]))


def _options_for(
    source: RecordSource, sources: Sequence[RecordSource], options: FieldOptions
) -> FieldOptions:
    """Return the options for one file of a merge, omitting fields that only other files have."""

    def has(candidate: RecordSource, pair: tuple[str, str]) -> bool:
        return not {name.lower() for name in candidate.names}.isdisjoint(map(str.lower, pair))

    fields = (p for p in options.fields if has(source, p) or not any(has(s, p) for s in sources))
    return replace(options, fields=tuple(fields))


def add_fields_to_layout(fields: FieldMap, layout: Layout) -> None:
    """Record in `layout` how the file's fields were interpreted, and other plausible readings."""
    source = fields.source
    alternatives, warnings = ignored_fields.find_alternative_mappings(fields)
    alternatives = [*expiry.doubts(fields), *alternatives, *fields.doubtful_conditions]
    layout.keyed, layout.timed = fields.keyed, fields.timed
    layout.implies_nil_reads = source.is_table or not fields.has_events
    layout.notes[:0] = [f"{source.path}: {note}" for note in (fields.summary(), *source.notes)]
    layout.warnings[:0] = [f"{source.path}: {why}" for why in warnings]
    layout.unchecked = sorted({*layout.unchecked, *source.unchecked, *fields.unchecked_conditions})
    layout.unrecognized = list(dict.fromkeys((*fields.unrecognized, *layout.unrecognized)))
    layout.alternatives = list(dict.fromkeys((*alternatives, *layout.alternatives)))


def mapping_hint(unrecognized: Sequence[str]) -> str:
    """Return a suffix for an error message that lists the file's ignored fields."""
    if not unrecognized:
        return ""
    return f"; ignored fields: {', '.join(unrecognized)} (map one with --field NAME=ROLE)"


def new_builder(maps: Sequence[FieldMap], how: ReaderOptions) -> HistoryBuilder:
    """Return an empty builder for the records of one file, or of several merged files."""
    first = maps[0]
    # Knossos ignores a read of nil. Such reads are kept in a table or a list of whole operations,
    # which records what the database returned: there a lost write looks like a read of nil.
    keeps_nil = how.nil_is_a_value or not (
        first.has_events or how.options.assumes(Assumption.NIL_IS_UNKNOWN)
    )
    keeps_nil |= any(
        outcome == "ok" and (possible_meaning(word) == "absent" or first.mentions(word, "error"))
        for word, outcome in first.outcomes.items()
    )
    keeps_nil |= first.source.is_table and not how.options.assumes(
        Assumption.NIL_IS_UNKNOWN, Assumption.NIL_IS_DOUBTFUL
    )
    return HistoryBuilder(
        first.source.path,
        nil_is_a_value=keeps_nil,
        invoked=first.timed,
        keyed=first.keyed or first.has_keys_in_values,
        has_time_unit=any(fields.units for fields in maps),
        options=how.options,
    )


def _build_history(maps: Sequence[FieldMap], how: ReaderOptions) -> ParsedHistory:
    from harness.formats.events import add_events, add_operations

    first, merged = maps[0], len(maps) > 1
    keys_expire = how.options.assumes(Assumption.KEYS_EXPIRE)
    if not merged and first.is_jepsen and first.timed and not keys_expire:
        ordinary = read_fast_path(first.source, how)
        if ordinary is not None:
            return ordinary
    files = [rows for fields in maps if (rows := _client_rows(fields, merged=merged))]
    builder = new_builder(maps, how)
    if merged:
        _check_same_shape(maps)
        _check_same_units(files)
        _separate_processes(files)
    if keys_expire:
        expiry.mark_rows(files)
    if files and first.has_events:
        add_events(builder, files)
    elif files:
        add_operations(builder, files)
    alternatives = [each for rows in files for each in report_unclear_outcomes(builder, rows)]
    alternatives += [each for rows in files for each in doubtful_errors(rows)]
    alternatives += doubtful_failures(files)
    parsed = builder.build()
    parsed.layout.alternatives += alternatives
    parsed.layout.unchecked += [each for rows in files for each in unchecked_versions(rows)]
    if merged:
        clock = "by timestamp, assuming that all were recorded with the same clock"
        parsed.layout.notes.append(
            f"merged {len(maps)} files {clock if first.timed else 'as separate sessions'}"
        )
    return parsed


def _client_rows(fields: FieldMap, *, merged: bool) -> list[Row]:
    source = fields.source
    rows = (
        Row(fields, f"{source.path}:{line}" if merged else line, record)
        for line, record in zip(source.lines, source.records, strict=True)
    )
    return [row for row in rows if row.process != NEMESIS]


def _describe_shape(fields: FieldMap) -> tuple[str, str, str]:
    """Describe a file's rows, keys and times; all files of a merge must agree in these."""
    rows = "one row per operation"
    if "transaction" in fields.roles:
        rows = "one row per transaction step"
    elif fields.has_events:
        rows = "separate rows for invocations and completions"
    keys = "a key field" if fields.keyed else "no key field"
    return rows, keys, "start and end times" if fields.timed else "no start and end times"


def _check_same_shape(maps: Sequence[FieldMap]) -> None:
    for fields in maps[1:]:
        pairs = zip(_describe_shape(maps[0]), _describe_shape(fields), strict=True)
        differences = [
            f"{maps[0].source.path} has {first}, but {fields.source.path} has {other}"
            for first, other in pairs
            if first != other
        ]
        if differences:
            raise HistoryError(
                f"--merge requires files with the same layout: {'; also, '.join(differences)}"
            )


def _check_same_units(files: Sequence[Sequence[Row]]) -> None:
    """Raise `HistoryError` if the unit of the times is known for some files but not for others."""
    by_unit = {}
    for row, *_ in files:
        role = "time" if row.fields.has_events else "start"
        if row.value(role) is not None:
            by_unit[role in row.fields.units or row.is_date(role)] = row, role
    if len(by_unit) > 1:
        row, role = by_unit[False]
        raise row.history_error(
            f"--merge: the time field {row.fields.roles[role][0]} has no unit, unlike the times in "
            f"{by_unit[True][0].fields.source.path}; add _s, _ms, _us or _ns to its name"
        )


def _separate_processes(files: Sequence[Sequence[Row]]) -> None:
    """Prefix process ids with a label of their file, if the files' ids collide or are missing.

    Clients that write separate files often each number their processes from 0.
    """
    counts = Counter(process for rows in files for process in {row.process for row in rows})
    if None not in counts and all(count == 1 for count in counts.values()):
        return
    paths = [rows[0].fields.source.path for rows in files]
    labels = next(
        labels
        for labels in ([p.stem for p in paths], [p.parent.name for p in paths], [*map(str, paths)])
        if len(set(labels)) == len(set(paths))
    )
    for label, rows in zip(labels, files, strict=True):
        for row in rows:
            row.process = label if row.process is None else f"{label}:{row.process}"
