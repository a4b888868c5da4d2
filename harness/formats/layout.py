"""The options of a reader, and what a reader reports about a file besides its history."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from harness.history import History

HistoryWithWarnings = tuple[History, list[str]]  # with warnings
Record = dict[str, Any]


class FieldOptions(msgspec.Struct, frozen=True):
    """The user's names for fields and their contents.

    Attributes:
        fields: Pairs of (field, role), from --field. Several fields may have one role.
        operations: Pairs of (name in the file, name in the model), from --operation.
        outcomes: Pairs of (word in the file, invoke, ok, fail or info), from --outcome.
    """

    fields: tuple[tuple[str, str], ...] = ()
    operations: tuple[tuple[str, str], ...] = ()
    outcomes: tuple[tuple[str, str], ...] = ()

    def __bool__(self) -> bool:
        return bool(self.fields or self.operations or self.outcomes)

    def __add__(self, other: FieldOptions) -> FieldOptions:
        return FieldOptions(
            self.fields + other.fields,
            self.operations + other.operations,
            self.outcomes + other.outcomes,
        )


NO_OPTIONS: Final = FieldOptions()


class ReaderOptions(NamedTuple):
    """How a file is read.

    Attributes:
        nil_is_a_value: A read of nil observed nil. Otherwise Jepsen's formats drop such reads.
        independent: Values are [key, value].
        options: The user's names for fields, operations and outcomes.
    """

    nil_is_a_value: bool = False
    independent: bool = False
    options: FieldOptions = NO_OPTIONS


class AlternativeMapping(msgspec.Struct, frozen=True):
    """Another plausible way to read a file. A verdict stands only if it is the same that way.

    Attributes:
        options: What to add to the user's options in order to read the file that way.
        reason: Names the field, and the options that settle the question.
        is_likely: The verdict is also unknown if the file cannot be read that way.
        affects_valid: False if a valid verdict already rules this way out.
    """

    options: FieldOptions
    reason: str
    is_likely: bool = False
    affects_valid: bool = True


class Layout(msgspec.Struct, kw_only=True):
    """What a reader found out about a file.

    Attributes:
        keyed: The file has a field for keys, so values are [key, value].
        timed: The order of the operations is that of real time.
        notes: How the file was interpreted: the fields used and ignored, sorting, merging.
        warnings: What may be a mistake in the file.
        unrecognized: The ignored fields whose names mean nothing to the reader.
        alternatives: Other plausible ways to read the file.
        unproven: If set, the reason why a violation in this history would not be a proof.
        unchecked: What the file records but no model checks. The history is then never valid.
        final_reads: The invocation indices of the operations that the file marks as final.
    """

    keyed: bool = False
    timed: bool = True
    notes: list[str] = []
    warnings: list[str] = []
    unrecognized: list[str] = []
    alternatives: list[AlternativeMapping] = []
    unproven: str | None = None
    unchecked: list[str] = []
    final_reads: frozenset[int] = frozenset()


class ParsedHistory(NamedTuple):
    """A history, and what its reader found out about the file."""

    history: History
    layout: Layout


def _unchanged(value: Any) -> Any:
    return value


@dataclass
class RecordSource:
    """The records of a table, or of a JSON or EDN file, before their fields have a meaning.

    Attributes:
        records: One mapping from field names to contents for each row or object.
        lines: The line number of each record.
        names: All field names, in order of first appearance.
        parse: Converts the contents of a field to a value. It may raise ValueError.
        is_table: The contents are the text of cells.
        decimal_comma: Times may have a comma in place of the decimal point.
        operations: Names for numbered operations that follow from the shape of the file.
        unchecked: What the file records but the records leave out.
    """

    path: Path
    records: Sequence[Record]
    lines: Sequence[int]
    names: Sequence[str]
    parse: Callable[[Any], Any] = _unchanged
    is_table: bool = False
    decimal_comma: bool = False
    operations: Mapping[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)
