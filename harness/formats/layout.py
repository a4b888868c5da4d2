"""The options of history readers, and the information that they return about a file."""

import enum
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from harness.history import History
from harness.models.signatures import Signatures

HistoryWithWarnings = tuple[History, list[str]]
Record = dict[str, Any]


class Assumption(enum.StrEnum):
    """One reading of something that a file leaves open. `USER_CHOICES` are those of --assume."""

    LINE_ORDER = "line-order"  # where timestamps are tied, missing or go backwards
    TIME_ORDER = "time-order"
    INVOKED_VALUE = "invoked-value"  # if a write completes with another value
    COMPLETED_VALUE = "completed-value"
    NUMERIC_STRINGS = "numeric-strings"  # "4" is 4
    EXACT_TYPES = "exact-types"
    NIL_IS_UNKNOWN = "nil-is-unknown"  # a read of nil did not record its result
    NIL_IS_DOUBTFUL = "nil-is-doubtful"  # as in EDN, whatever the format
    NIL_AFTER_WRITES = "nil-after-writes"  # check a read of nil only after an acknowledged write
    NIL_IS_EMPTY = "nil-is-empty"  # an absent counter is 0, and an absent collection is empty
    TIMEOUTS_ARE_UNKNOWN = "timeouts-are-unknown"  # even beside a failed status
    KEYS_EXPIRE = "keys-expire"  # see the module `expiry`
    SETS_ARE_UNORDERED = "sets-are-unordered"  # see the module `unordered_sets`


USER_CHOICES: Final = (
    (Assumption.LINE_ORDER, Assumption.TIME_ORDER),
    (Assumption.INVOKED_VALUE, Assumption.COMPLETED_VALUE),
    (Assumption.NUMERIC_STRINGS, Assumption.EXACT_TYPES),
    (Assumption.NIL_IS_UNKNOWN,),
)


class FieldOptions(msgspec.Struct, frozen=True):
    """The user's mappings for the field names, operations and outcomes in a history file.

    Attributes:
        fields: Pairs of (field, role), from --field. Several fields may have one role.
        operations: Pairs of (name in the file, name in the model), from --operation.
        outcomes: Pairs of (word in the file, type), from --outcome. The type is invoke, ok, fail or
            info.
        assumed: The choices of --assume. They apply to every format, and do not count for the
            truth value, which tells whether names are mapped.
    """

    fields: tuple[tuple[str, str], ...] = ()
    operations: tuple[tuple[str, str], ...] = ()
    outcomes: tuple[tuple[str, str], ...] = ()
    assumed: tuple[Assumption, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.fields or self.operations or self.outcomes)

    def __add__(self, other: FieldOptions) -> FieldOptions:
        return FieldOptions(
            self.fields + other.fields,
            self.operations + other.operations,
            self.outcomes + other.outcomes,
            self.assumed + other.assumed,
        )

    def assumes(self, *any_of: Assumption) -> bool:
        return any(each in self.assumed for each in any_of)


NO_OPTIONS: Final = FieldOptions()


def assuming(*assumptions: Assumption) -> FieldOptions:
    return FieldOptions(assumed=assumptions)


class ReaderOptions(NamedTuple):
    """Options for reading a history file.

    Attributes:
        nil_is_a_value: Whether to keep reads of nil. Otherwise files of events drop such reads.
        independent: Whether values are [key, value] pairs.
        options: The user's mappings for fields, operations and outcomes.
        models: The declarations of the models that the history may be checked against.
    """

    nil_is_a_value: bool = False
    independent: bool = False
    options: FieldOptions = NO_OPTIONS
    models: Sequence[Signatures] = ()


class AlternativeMapping(msgspec.Struct, frozen=True):
    """Another plausible reading of a history file.

    A verdict stands only if this reading gives the same verdict. A reader that must assume
    something records the other reading here, instead of a warning.

    Attributes:
        options: The options to add in order to read the file with this interpretation.
        reason: A message that states the doubt, and the options that resolve it.
        is_likely: Whether the verdict is also unknown if reading the file this way fails.
        affects_valid: False if a valid verdict already rules this interpretation out.
        is_provisional: Whether the rows that were not examined may rule this interpretation out.
        affects_invalid: False if this reading only adds constraints, so that a violation remains.
        settings: Pairs of (field of `HistoryFileOptions`, value) for the check's other options.
    """

    options: FieldOptions
    reason: str
    is_likely: bool = False
    affects_valid: bool = True
    is_provisional: bool = False
    affects_invalid: bool = True
    settings: tuple[tuple[str, Any], ...] = ()


class Layout(msgspec.Struct, kw_only=True):
    """Describes how a history file is structured and how it was interpreted.

    Attributes:
        keyed: Whether the file has a field for keys, so that values are [key, value].
        timed: Whether the file gives the real-time order of operations.
        notes: Messages about the interpretation: the fields used and ignored, sorting, merging.
        warnings: Messages about possible mistakes in the file.
        unrecognized: The ignored fields whose names the reader does not know.
        alternatives: Other plausible readings of the file.
        unproven: If set, the reason why a violation in this history could be a false positive.
        unchecked: Features that the file records but no model checks. If there are any, the verdict
            is never valid.
        final_reads: The invocation indices of the operations that the file marks as final.
        implies_nil_reads: Whether reads of nil are checked even without --nil-is-a-value.
        nil_reads: The number of reads of nil that were dropped.
        has_concurrent_ties: Whether operations that share a timestamp were made concurrent.
        has_one_time: Whether, in addition, all timestamps are equal. The history then has
            positions in place of its times.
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
    implies_nil_reads: bool = False
    nil_reads: int = 0
    has_concurrent_ties: bool = False
    has_one_time: bool = False


class ParsedHistory(NamedTuple):
    """A history, with a description of how its file was interpreted."""

    history: History
    layout: Layout


def _unchanged(value: Any) -> Any:
    return value


class RecordSource(msgspec.Struct):
    """The raw records of a table, JSON or EDN file, before their fields are interpreted.

    Attributes:
        records: One mapping from field names to contents for each row or object.
        lines: The line number of each record.
        names: All field names, in order of first appearance.
        parse: Converts the contents of a field to a value. It may raise ValueError.
        is_table: Whether the file is a table, whose contents are the text of cells.
        decimal_comma: Whether times may have a comma in place of the decimal point.
        operations: Operation names by numeric code, if the file's structure implies them.
        unchecked: Features that the file records but the records omit, such as etcd's leases.
        is_partial: Whether the records are only a selection from a large file.
    """

    path: Path
    records: Sequence[Record]
    lines: Sequence[int]
    names: Sequence[str]
    parse: Callable[[Any], Any] = _unchanged
    is_table: bool = False
    decimal_comma: bool = False
    operations: Mapping[str, str] = {}
    notes: list[str] = []
    unchecked: list[str] = []
    is_partial: bool = False
