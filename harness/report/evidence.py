"""Formats the details that a check reports (its evidence) as text and tables.

results.json has the same data.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.history.evidence import conforming
from harness.violations import TYPES

MAX_ROWS: Final = 50  # limits the rows of a table and the items of a list
MAX_COLUMNS: Final = 6  # a wider table with few rows is transposed
# Fields that have their own section or picture in a report.
SHOWN_ELSEWHERE: Final = frozenset(
    {
        "witnesses",
        "operations",
        "findings",
        "anomalies",
        "cycle",
        "ladder",
        "terms",
        "lost_writes",
        "others",
        "windows",
        "others_by_id",
        "violations_by_id",
        "violation",
        "write_outages",
        "longest_outage",
        "longest_outage_at_least_s",
        "longest_outage_at_most_s",
        "longest_outage_at_s",
        "longest_outage_details",
        "longest_outage_s",
        "longest_outage_s_by_shard",
        "blocked_failover",
    }
)
UNITS: Final = ("s", "ms", "ns")  # field name suffixes that labels show as a unit
# Labels for evidence fields with unclear names. The names are part of results.json, so they cannot
# be changed.
LABELS: Final = {
    "available": "fraction of time available",
    "broken": "violated",
    "came_back": "reappeared",
    "configurations": "states searched",
    "dialogues": "scenarios",
    "doubled": "duplicated",
    "doubled_sample": "sample of duplicates",
    "fault_share": "fraction of time with a fault",
    "heard": "messages received",
    "holds": "satisfied",
    "index": "history index",
    "indices": "history indices",
    "kept_write_available": "fraction of time available for retained writes",
    "recovered_after_s": "recovered by itself after (s)",
    "deliberate_waits": "operations that waited on purpose",
    "limited_p99_ms": "p99 without deliberate waits (ms)",
    "writes_not_recognized": "no operation is known to have written",
    "locked_out_s": "time with a refused login (s)",
    "looks": "polls",
    "lost_unheard": "lost writes whose acknowledgement never arrived",
    "lost_sample": "sample of lost values",
    "ops_per_s": "operations per second",
    "read_after_deadline": "reads after expiry",
    "read_available": "fraction of time available for reads",
    "read_available_without_waits": "fraction of time available for reads, without long waits",
    "read_before_deadline": "reads before expiry",
    "unjudged": "keys with unchecked writes, by reason",
    "what": "description",
    "without_kept_write_details": "longest outage",
    "without_kept_write_is_exact": "that time is exact, and not a lower bound",
    "without_kept_write_is_open": "that time lasted until the clients stopped",
    "without_kept_write_s": "longest outage (s)",
    "why": "reason",
    "window_count": "periods without a successful operation",
    "write_available": "fraction of time available for writes",
    "write_available_without_waits": "fraction of time available for writes, without long waits",
}


class Table(msgspec.Struct, kw_only=True):
    """Structured evidence as a table.

    Attributes:
        columns: The headings; empty if the first cell of each row is its name.
        omitted: The number of rows beyond `MAX_ROWS`.
    """

    columns: list[str]
    rows: list[list[str]]
    omitted: int = 0


def evidence_rows(evidence: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return each field as (label, text), except those that the report shows elsewhere."""
    return [(label, _format_value(value)) for label, value in _labeled_fields(evidence).items()]


def evidence_tables(evidence: Mapping[str, Any]) -> dict[str, Table]:
    """Return the fields of `evidence_rows` that are easier to read as tables, by label."""
    tables = {label: _as_table(value) for label, value in _labeled_fields(evidence).items()}
    return {label: table for label, table in tables.items() if table is not None}


def _labeled_fields(evidence: Mapping[str, Any]) -> dict[str, Any]:
    """Return the evidence fields to display, as plain values keyed by their labels."""
    fields = {}
    for name, value in evidence.items():
        if name in SHOWN_ELSEWHERE and not isinstance(value, int):
            continue
        plain = msgspec.to_builtins(value)
        if name == "violations" and isinstance(plain, dict):
            by_id = conforming(evidence, "violations_by_id", dict[str, int]) or {}
            plain = _violation_counts(plain, by_id)
        label = _field_label(name)
        fields[name if label in fields else label] = plain
    return fields


def _violation_counts(by_kind: Mapping[str, Any], by_id: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the violation counts, keyed by the type names that the rest of the page uses.

    Falls back to `by_kind` if `by_id` is empty or contains an unknown violation type.
    """
    worded = {TYPES[id].many: count for id, count in by_id.items() if id in TYPES}
    return worded if len(worded) == len(by_id) > 0 else by_kind


def _field_label(name: object) -> str:
    text = str(name)
    stem, _, suffix = text.rpartition("_")
    if text not in LABELS and stem and suffix in UNITS:
        return f"{stem.replace('_', ' ')} ({suffix})"
    return LABELS.get(text) or text.replace("_", " ")


def _as_table(value: Any) -> Table | None:
    """Return a dict, or a list of dicts, as a table. Return None for any other value."""
    if not value or not isinstance(value, dict | list | tuple):
        return None
    records = list(value.values() if isinstance(value, dict) else value)
    shown, omitted = records[:MAX_ROWS], max(0, len(records) - MAX_ROWS)
    names = [[str(name)] for name in value] if isinstance(value, dict) else [[]] * len(shown)
    if all(isinstance(record, dict) for record in shown):
        fields = list(dict.fromkeys(field for record in shown for field in record))
        columns = ["name"] * len(names[0]) + [_field_label(field) for field in fields]
        cells = [[_format_cell(record, field) for field in fields] for record in shown]
    elif isinstance(value, dict):
        columns, cells = [], [[_format_value(record)] for record in shown]
    else:
        return None
    rows = [[*name, *row] for name, row in zip(names, cells, strict=False)]
    if len(columns) > max(MAX_COLUMNS, len(rows)):
        columns, rows = [], [list(row) for row in zip(columns, *rows, strict=True)]
    return Table(columns=columns, rows=rows, omitted=omitted)


def _format_cell(record: Mapping[str, Any], field: str) -> str:
    if field not in record:
        return ""
    value = record[field]
    if field == "time" and type(value) is int:  # nanoseconds, as everywhere in a history
        return f"{value / 1e9:.3f} s"
    return _format_value(value)


def _format_value(value: Any) -> str:
    """Format a value as a phrase. Dict keys are not reworded, since they may be database keys."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return _join_truncated([f"{name}: {_format_nested(each)}" for name, each in value.items()])
    if isinstance(value, list | tuple):
        if _is_command(value):
            return " ".join(value)
        return _join_truncated([_format_nested(each) for each in value])
    return "none" if value is None else str(value)


def _format_nested(value: Any) -> str:
    return (
        f"({_format_value(value)})"
        if value and isinstance(value, dict | list | tuple)
        else _format_value(value)
    )


def _join_truncated(items: Sequence[str]) -> str:
    more = [f"and {len(items) - MAX_ROWS:,} more"] if len(items) > MAX_ROWS else []
    return ", ".join([*items[:MAX_ROWS], *more]) or "none"


def _is_command(value: Sequence[Any]) -> bool:
    """Return whether a list looks like a Redis command: an upper-case name and arguments."""
    are_tokens = all(isinstance(each, str) and each and " " not in each for each in value)
    return are_tokens and len(value) > 1 and value[0].isalpha() and value[0].isupper()
