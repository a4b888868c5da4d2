"""The reading of a history file in which keys expire as an ignored field, such as `ttl`, states.

No model has expiry. In this reading, an operation is therefore indeterminate if it may have found
its key expired. A violation among the other operations stands in both readings.
"""

import re
from collections.abc import Hashable, Iterator, Sequence
from shlex import quote
from typing import Any, Final

from harness.formats import field_names, scalars
from harness.formats.fields import FieldMap
from harness.formats.layout import AlternativeMapping, Assumption, Record, RecordSource, assuming
from harness.formats.record_fields import Row
from harness.formats.scalars import Time
from harness.history.columns import freeze

_NAME: Final = re.compile(
    r"\b(p?ttl\w*|p?expir\w*|exp(time)?|[ep]x(at)?|time ?to ?live|max ?age|life ?time|lease"
    r"|valid (until|for))\b"
)
_DURATION_NAME: Final = re.compile(r"\b(p?ttl|[ep]x|time to live)\b")
_NO_TTL: Final = ("", "0", "0.0", "0s", "-1", "-2", "false", "no", "none", "null", "nil", "never")
_MILLISECOND: Final = 10**6  # in nanoseconds
_MAX_UNITLESS_TTL: Final = 10**6  # a larger number may be in nanoseconds, or a point in time
_REGISTER_OPERATIONS: Final = frozenset(
    {*field_names.READS, *field_names.REPLACING_WRITES, "cas", "txn", "begin", "commit", "rollback"}
)
_EVERY_KEY: Final = object()


def doubts(fields: FieldMap) -> list[AlternativeMapping]:
    """Return the reading in which keys expire, if an ignored field may hold a TTL."""
    names = [name for name in _ttl_fields(fields) if _may_have_ttl(fields.source, name)]
    if not names:
        return []
    ignore = " ".join(f"--field {quote(f'{name}={field_names.IGNORE}')}" for name in names)
    reason = (
        f"the field {names[0]} is ignored but looks like a TTL, so a key may have expired; pass "
        f"{ignore} if no key expired, or else remove the keys with a TTL from the file"
    )
    options = assuming(Assumption.KEYS_EXPIRE)
    return [AlternativeMapping(options, reason, is_likely=True, affects_valid=False)]


def mark_rows(files: Sequence[Sequence[Row]]) -> None:
    """Set `may_see_expiry` in the last row of each operation that may find its key expired."""
    operations = [each for rows in files for each in _operations(rows)]
    ttl_fields = {rows[0].fields: _ttl_fields(rows[0].fields) for rows in files}
    deadlines: dict[Hashable, Time | float] = {}  # the earliest expiry of each key
    for first, last in operations:
        for name in ttl_fields[first.fields]:
            for row in (first, last):
                if _has_ttl(row.record, name):
                    key, at = _key(first), _deadline(first, name, row.record[name])
                    deadlines[key] = min(at, deadlines.get(key, at))
    has_only_registers = all(
        field_names.normalize_word(first.f or "txn") in _REGISTER_OPERATIONS
        and "append" not in _parts(first.argument())
        for first, _ in operations
    )
    for first, last in operations:
        key, end = _key(first), last.time("time" if last.fields.has_events else "end")
        keys = deadlines.keys() if key is _EVERY_KEY else deadlines.keys() & {key, _EVERY_KEY}
        if any(end is None or deadlines[each] <= end for each in keys):
            last.may_see_expiry = not has_only_registers or _sees_absence(first, last)


def _words(name: str) -> str:
    return " ".join(field_names.split_name(name))


def _ttl_fields(fields: FieldMap) -> list[str]:
    return [name for name in fields.unrecognized if _NAME.search(_words(name))]


def _has_ttl(record: Record, name: str) -> bool:
    return field_names.normalize_word(record.get(name)) not in _NO_TTL


def _may_have_ttl(source: RecordSource, name: str) -> bool:
    if source.is_partial:  # a table's selection has a filled cell if the whole table has one
        return not source.is_table or any(record.get(name) for record in source.records)
    return any(_has_ttl(record, name) for record in source.records)


def _operations(rows: Sequence[Row]) -> Iterator[tuple[Row, Row]]:
    """Yield the first and the last row of each operation."""
    pending: dict[int | str | None, Row] = {}
    for row in rows:
        if row.fields.has_events and row.event_type == "invoke":
            pending[row.process] = row
        else:
            yield pending.pop(row.process, row), row
    yield from ((row, row) for row in pending.values())


def _key(row: Row) -> Hashable:
    key, value = row.value("key"), row.value("value")
    if row.fields.has_keys_in_values and type(value) is list and value:
        key = value[0]
    return _EVERY_KEY if key is None else freeze(key)


def _deadline(invocation: Row, name: str, contents: Any) -> Time | float:
    """Return the earliest time at which a TTL can end. An unclear TTL may end at once."""
    role = "time" if invocation.fields.has_events else "start"
    start, ttl = invocation.time(role), scalars.parse_timestamp(contents)
    if start is None:
        return float("-inf")
    clock = _MILLISECOND if invocation.is_date(role) else invocation.fields.units.get(role)
    if clock is None or ttl is None or not _DURATION_NAME.search(_words(name)):
        return start
    unit = field_names.unit_of(name) or (min(clock, _MILLISECOND) if ttl < _MAX_UNITLESS_TTL else 0)
    return scalars.add_times(start, int(ttl * unit))


def _sees_absence(first: Row, last: Row) -> bool:
    """Return whether an operation on registers found a key, or a part of its value, absent."""
    f = first.f or "txn"
    if field_names.normalize_word(f) in _REGISTER_OPERATIONS - field_names.READS - {"cas", "txn"}:
        return False
    _, value = last.values(f, last.process or 0, None if first is last else first)
    return any(part in (None, "", []) or type(part) is dict for part in _parts(value))


def _parts(value: Any) -> Iterator[Any]:
    yield value
    for each in value if type(value) is list else ():
        yield from _parts(each)
