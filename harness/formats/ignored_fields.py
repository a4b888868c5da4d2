"""Examines the ignored fields of a history file for any that could change the verdict.

A field is suspect if its name or its contents fit a role, such as key or outcome, that no other
field has. The reader does not guess. It returns each such interpretation as an
`AlternativeMapping`, and the verdict is unknown if checking the alternative gives a different
result. An irrelevant field thus requires no action from the user.

For example, a table has no key column, but an ignored column `account`. Read as one register, the
history is invalid; with `account` as the key, it is valid. The verdict is unknown, and the user is
asked to pass `--field account=key` or `--field account=ignore`.

A valid history of more than `MAX_ACCIDENTALLY_VALID_OPS` operations is rechecked with another key
only if the field's name suggests a key.

Of a large file, only the rows that `record_shapes` selects are examined. Where other rows could
make a field fit, it is taken to fit. Such an alternative is provisional: if it changes the verdict,
all rows are examined.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from itertools import groupby, pairwise
from shlex import quote
from typing import Any, Final, NamedTuple

from harness.formats import field_names
from harness.formats.completions import WRITE_OPERATIONS, is_transaction
from harness.formats.field_names import normalize_word
from harness.formats.fields import FieldMap
from harness.formats.layout import AlternativeMapping, FieldOptions, Record
from harness.formats.scalars import Time, parse_timestamp

# Beyond this length, a history of several keys is unlikely to be valid by chance when it is checked
# as a single key.
MAX_ACCIDENTALLY_VALID_OPS: Final = 50
# An ignored field may be the key if at least this fraction of the values that reads returned were
# written under the same value of that field.
MIN_KEY_AGREEMENT: Final = 0.8
_ROLE_DESCRIPTIONS: Final = {
    "key": "a key",
    "result": "a value",
    "status": "an outcome",
    "error": "an error",
    "process": "a process",
    "time": "a time",
    "transaction": "a transaction",
    "type": "an event type",
}


class _Operation(NamedTuple):
    """The records of one operation.

    Attributes:
        first: The invocation.
        last: The completion; the same record as `first` if the file has one row per operation.
    """

    f: str
    first: Record
    last: Record


def find_alternative_mappings(fields: FieldMap) -> tuple[list[AlternativeMapping], list[str]]:
    """Return the plausible alternative interpretations of a file's fields, and warnings.

    There is a warning for each ignored field whose name suggests a key, a value or an outcome.
    """
    alternatives, warnings = [], []
    operations = _operations_to_examine(fields) if fields.unrecognized else []
    for name in fields.unrecognized:
        column = _IgnoredField(fields, operations, name)
        if not column.distinct:
            continue
        suggested = field_names.suggested_role(name)
        if suggested is not None:
            warnings.append(_ignored_field_message(fields, name, suggested))
        for role, fits in _ROLE_TESTS.items():
            if role == "key" and suggested not in (None, "key"):
                continue
            if fits(column, role == suggested):
                by_contents = role == "key" and suggested != "key"
                alternatives.append(
                    AlternativeMapping(
                        FieldOptions(fields=_field_options(fields, name, role)),
                        _ignored_field_message(fields, name, role),
                        is_likely=role == suggested,
                        affects_valid=not by_contents
                        or len(operations) <= MAX_ACCIDENTALLY_VALID_OPS,
                        is_provisional=fields.source.is_partial,
                    )
                )
    return alternatives, warnings


def _field_options(fields: FieldMap, name: str, role: str) -> tuple[tuple[str, str], ...]:
    """Return the --field pairs that give the field `name` a meaning (`role`), such as `key`.

    A new key or error field is combined with the existing fields of that role.
    """
    others = fields.roles.get(role, ()) if role in ("key", "error") else ()
    return tuple((each, role) for each in (name, *others))


def _ignored_field_message(fields: FieldMap, name: str, role: str) -> str:
    use = " ".join(
        f"--field {quote('='.join(pair))}" for pair in _field_options(fields, name, role)
    )
    return (
        f"the field {name} is ignored but looks like {_ROLE_DESCRIPTIONS[role]}; "
        f"pass {use} to use it, or --field {quote(f'{name}={field_names.IGNORE}')} "
        "to confirm that it is irrelevant"
    )


def _operations_to_examine(fields: FieldMap) -> list[_Operation]:
    """Return the operations in which to examine the ignored fields."""

    f_of = fields.operation_name
    if not fields.has_events or not fields.timed:
        return [_Operation(f_of(record), record, record) for record in fields.source.records]
    found: list[_Operation] = []
    pending: dict[str, int] = {}
    for record in fields.source.records:
        process = str(fields.read_or_none(record, "process"))
        if fields.event_type(record) == "invoke":
            pending[process] = len(found)
            found.append(_Operation(f_of(record), record, record))
        elif process in pending:
            at = pending.pop(process)
            found[at] = found[at]._replace(last=record)
        else:  # the invocation is among the omitted rows of a large file
            found.append(_Operation(f_of(record), dict(record), record))
    return found


def _scalars_in(value: Any) -> Iterator[str]:
    """Yield the scalars in a value as strings; for a transaction, only its steps' values."""
    if type(value) is list:
        for part in [step[-1] for step in value] if is_transaction(value) else value:
            yield from _scalars_in(part)
    elif value is not None:
        yield str(value)


class _IgnoredField:
    """Tests whether an ignored field could be the key, the result, the status and so on.

    Each `fits_ROLE` method returns whether the field could have the meaning ROLE. Its parameter
    `named` is whether the field's name suggests that meaning.

    Attributes:
        values: For each operation, the field's value in the last record that has one.
        distinct: The distinct values, normalized as lower-case strings.
    """

    def __init__(self, fields: FieldMap, operations: Sequence[_Operation], name: str) -> None:
        self._fields, self._operations, self._name = fields, operations, name
        self._roles, self._is_partial = fields.roles, fields.source.is_partial
        self._invocation_values = [self._value(op.first) for op in operations]
        lasts = (self._value(op.last) for op in operations)
        self.values = [
            a if b is None else b for a, b in zip(self._invocation_values, lasts, strict=True)
        ]
        self.distinct = {normalize_word(value) for value in self.values if value is not None}

    def _value(self, record: Record) -> Any:
        try:
            return self._fields.value(record, self._name)
        except ValueError:
            return None

    def _values_of_role(self, role: str) -> list[Hashable]:
        return [str(self._fields.read_or_none(op.first, role)) for op in self._operations]

    def _read_result(self, op: _Operation) -> Any:
        """Return the result of a completed read, according to the fields that are not ignored."""
        result = self._fields.read_or_none(op.last, "result")
        return self._fields.read_or_none(op.last, "value") if result is None else result

    def _written_values(self, op: _Operation) -> set[str]:
        value = self._fields.read_or_none(op.first, "value")
        if is_transaction(value):
            return set(_scalars_in([step for step in value if step[0] not in field_names.READS]))
        return set(_scalars_in(value)) if op.f in WRITE_OPERATIONS else set()

    @property
    def _could_group_operations(self) -> bool:
        """Whether every operation has a scalar in the field, and the scalars are not all equal."""
        scalars = all(
            v is not None and type(v) not in (list, dict) for v in self._invocation_values
        )
        return scalars and self._invocation_values == self.values and len(self.distinct) > 1

    def fits_key(self, named: bool) -> bool:
        if "transaction" in self._roles or "steps" in self._roles or len(self.distinct) < 2:
            return False
        if any(
            is_transaction(self._fields.read_or_none(op.first, "value")) for op in self._operations
        ):
            return False
        keys = list(zip(self._values_of_role("key"), map(normalize_word, self.values), strict=True))
        if len(set(keys)) == len({key for key, _ in keys}):
            # using this field as a key would not separate the operations of any existing key
            return False
        if named:
            return True
        if "key" in self._roles or not self._could_group_operations:
            return False
        if self._is_partial:
            return True
        if len(set(keys)) == len(keys) > 2:
            return False
        # If the field is the key, reads return values that were written under the same key.
        pairs = list(zip(keys, self._operations, strict=True))
        written = {(key, atom) for key, op in pairs for atom in self._written_values(op)}
        anywhere = {atom for _, atom in written}
        agrees = [
            (key, atom) in written
            for key, op in pairs
            if op.f not in WRITE_OPERATIONS
            for atom in _scalars_in(self._read_result(op))
            if atom in anywhere
        ]
        return sum(agrees) >= MIN_KEY_AGREEMENT * len(agrees)

    def fits_result(self, named: bool) -> bool:
        written = {atom for op in self._operations for atom in self._written_values(op)}
        reads = [
            (op, value, self._read_result(op))
            for op, value in zip(self._operations, self.values, strict=True)
            if op.f not in WRITE_OPERATIONS
            and (op.first is not op.last or not self._fields.timed or not self._fields.has_events)
        ]
        names_with_results = {
            op.f for op, _, seen in reads if next(_scalars_in(seen), None) is not None
        }
        candidates = [
            value
            for op, value, seen in reads
            if value is not None
            and (value != seen or self._is_partial)
            and (named or op.f not in names_with_results)
        ]
        if candidates and (self._is_partial or (named and not names_with_results)):
            return True
        return any(not written.isdisjoint(_scalars_in(value)) for value in candidates)

    def fits_status(self, named: bool) -> bool:
        is_boolean = self.distinct <= field_names.BOOLEANS.keys() | {"0", "1"}
        if self._fields.has_events or "status" in self._roles:
            # The file already states the outcome, so only a field named like a status can overrule
            # it.
            words = {normalize_word(value) for value in self._values_in_ok_operations()} - {""}
            not_ok_words = {
                w for w in words if field_names.OUTCOMES.get(w) != "ok" and w[:2] != "20"
            }
            varies = len(set(map(normalize_word, self._values_in_ok_operations()))) > 1
            return (
                named
                and bool(not_ok_words)
                and (varies or not_ok_words <= field_names.OUTCOMES.keys())
            )
        if self.distinct <= field_names.OUTCOMES.keys():
            return True
        if field_names.suggested_role(self._name) == "error":
            return False
        varies = len(self.distinct) > 1 or None in self.values
        return varies and (named or (is_boolean and self.distinct.isdisjoint("01")))

    def _values_in_ok_operations(self) -> list[Any]:
        """Return the field's values in the operations whose recorded outcome is ok."""
        fields = self._fields

        def is_ok(record: Record) -> bool:
            if fields.has_events:
                return fields.event_type(record) in ("ok", *field_names.COMPLETIONS)
            return (
                field_names.OUTCOMES.get(
                    normalize_word(fields.read_or_none(record, "status")), "ok"
                )
                == "ok"
            )

        return [v for op, v in zip(self._operations, self.values, strict=True) if is_ok(op.last)]

    def fits_error(self, named: bool) -> bool:
        if named:
            return any(self._values_in_ok_operations())
        if self._fields.has_events or "status" in self._roles or "error" in self._roles:
            return False
        if self._name.lower().removesuffix("s") in field_names.FREE_TEXT:
            return any(map(field_names.ERROR_TEXT.search, self.distinct))
        are_texts = all(type(value) is str for value in self.values if value)
        is_sparse = any(self.values) and not all(self.values)
        return is_sparse and (are_texts or self.distinct <= field_names.BOOLEANS.keys())

    def fits_type(self, named: bool) -> bool:
        return not self._fields.has_events and not self.distinct.isdisjoint(field_names.INVOCATIONS)

    def fits_process(self, named: bool) -> bool:
        repeats = self._is_partial or len(self.distinct) < len(self.values)
        is_constant = len(self.distinct) == 1 and None not in self.values
        if self._fields.has_events:  # without a process field, all events belong to one process
            return "process" not in self._roles and self._could_group_operations
        return (
            "process" not in self._roles
            and repeats
            and (self._could_group_operations or is_constant)
        )

    def fits_transaction(self, named: bool) -> bool:
        if "transaction" in self._roles or self._fields.has_events or "key" not in self._roles:
            return False
        if len(self.distinct) == len(self.values) or None in self.values:
            return False
        if any(op.f not in field_names.STEPS for op in self._operations):
            return False
        # The steps of a transaction are consecutive within their process.
        steps = sorted(
            zip(self._values_of_role("process"), map(str, self.values), strict=True),
            key=lambda step: str(step[0]),
        )
        groups = [step for step, _ in groupby(steps)]
        return len(groups) == len(set(groups)) < len(steps) and len(self.distinct) > 1

    def fits_time(self, named: bool) -> bool:
        if "time" in self._roles or "start" in self._roles:
            return False
        records = self._fields.source.records
        times = [parse_timestamp(self._value(record)) for record in records]
        known = [time for time in times if time is not None]
        # A time field matters only if it contradicts the order of the lines.
        if len(known) < len(times) or all(a <= b for a, b in pairwise(known)):
            return False
        if all(a >= b for a, b in pairwise(known)):
            return len(set(known)) > len(known) // 2
        last: dict[str, Time] = {}
        for record, time in zip(records, known, strict=True):
            process = str(self._fields.read_or_none(record, "process"))
            if time < last.get(process, time):
                return False
            last[process] = time
        return len(set(known)) > len(known) // 2  # mostly distinct, unlike an operation id


_ROLE_TESTS: Final[dict[str, Callable[[_IgnoredField, bool], bool]]] = {
    "key": _IgnoredField.fits_key,
    "result": _IgnoredField.fits_result,
    "status": _IgnoredField.fits_status,
    "error": _IgnoredField.fits_error,
    "type": _IgnoredField.fits_type,
    "process": _IgnoredField.fits_process,
    "transaction": _IgnoredField.fits_transaction,
    "time": _IgnoredField.fits_time,
}
