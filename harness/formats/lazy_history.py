"""Histories whose operations are decoded on demand.

C++ code scans the file and directly builds the checkers' input: arrays of operations, or
transactions. Only the operations that a verdict shows become Python objects. Unusual or invalid
files fall back to the Python reader of their format.
"""

from __future__ import annotations

import errno
import mmap
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, overload

import msgspec

from harness.errors import HistoryError
from harness.formats import field_names
from harness.formats.completions import WRITE_OPERATIONS, has_other_written_value
from harness.formats.error_replies import mentions_absent_key
from harness.formats.fields import JEPSEN_EXCEPTION, JEPSEN_FIELDS, FieldMap
from harness.formats.history_builder import SORTED_BY_TIME_NOTE, nil_reads_note, parse_process
from harness.formats.layout import FieldOptions, Layout, RecordSource
from harness.formats.native_jsonl import is_in_run
from harness.formats.records import INTERPRETED_OPERATIONS, add_fields_to_layout
from harness.formats.text import check_line_lengths
from harness.formats.transactions import parse_plume_transaction
from harness.history import NEMESIS, Op
from harness.history.columns import Columns, freeze
from harness.history.compressed import WholeLines, read_decompressed, strip_compression_suffix
from harness.history.operations import OpType, Pair
from harness.history.values.strict_bool import with_strict_bools
from harness.native import _core

if TYPE_CHECKING:
    from collections.abc import Buffer

# A large history is sampled in this many runs of consecutive operations, from its start to its end.
SAMPLE_WINDOWS: Final = 8
WINDOW_OPERATIONS: Final = 250
_json_decoder = msgspec.json.Decoder()


class _RawEvent(msgspec.Struct, gc=False):
    f: str
    value: msgspec.Raw = msgspec.Raw(b"null")


class _ForeignEvent(msgspec.Struct, gc=False):
    """The recognized fields of another tool's event.

    That tool may use the name of one of the harness's additional fields with another meaning.
    """

    type: OpType
    process: Any
    f: str
    time: int = 0
    value: Any = None
    error: Any = None


_event_decoder = msgspec.json.Decoder(_RawEvent)
_foreign_event_decoder = msgspec.json.Decoder(_ForeignEvent)


class Dialect(NamedTuple):
    """The syntax of a history file, for the C++ parser.

    Attributes:
        own: Whether the history is in the harness's own format.
        edn: Whether the history is in EDN rather than JSON.
        sessions: Whether the history lists transactions by session, in Plume's format.
    """

    own: bool = False
    edn: bool = False
    sessions: bool = False


def sample_windows(operations: int) -> list[range]:
    """Return the positions of a sample of operations; a single range if that covers them all."""
    if operations <= SAMPLE_WINDOWS * WINDOW_OPERATIONS:
        return [range(operations)]
    last = operations - WINDOW_OPERATIONS
    starts = (last * i // (SAMPLE_WINDOWS - 1) for i in range(SAMPLE_WINDOWS))
    return [range(start, start + WINDOW_OPERATIONS) for start in starts]


def _is_plain_field(name: str) -> bool:
    """Return whether a field is one of Jepsen's, or has a name that implies no role."""
    if name in (*JEPSEN_FIELDS, JEPSEN_EXCEPTION) or field_names.is_metadata(name):
        return True
    return not field_names.recognize_role(name) and not field_names.suggested_role(name)


def _translate_edn(text: bytes) -> tuple[str, int] | None:
    from harness.formats.jepsen import translate_edn_operation

    return translate_edn_operation(text)


class ScanRules(NamedTuple):
    """What the C++ scanner of events accepts. It gives up at the first event that needs more.

    Attributes:
        own: Whether the harness wrote the history, so that its events have indices.
        drops_nil: Whether to drop reads that returned nil.
        keyed: Whether values are [key, value] pairs.
        is_plain_function: Whether an operation needs no renaming or other interpretation.
        translate_edn: See `jepsen.translate_edn_operation`.
    """

    own: bool = False
    edn: bool = False
    drops_nil: bool = False
    keyed: bool = False
    is_plain_function: Callable[[str], bool] = lambda name: True
    is_plain_field: Callable[[str], bool] = _is_plain_field
    is_write: Callable[[str], bool] = WRITE_OPERATIONS.__contains__
    translate_edn: Callable[[bytes], tuple[str, int] | None] = _translate_edn


class LazyHistory(Sequence[Pair], ABC):
    """Client operations in order of invocation, decoded on access.

    Attributes:
        names: The distinct operation names.
        is_keyed: Whether every value could be a [key, value] pair.
    """

    names: Collection[str]
    is_keyed: bool

    @overload
    def __getitem__(self, at: int) -> Pair: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[Pair]: ...
    def __getitem__(self, at: int | slice) -> Pair | Sequence[Pair]:
        if isinstance(at, slice):
            return [self.pair(i) for i in range(*at.indices(len(self)))]
        return self.pair(at)

    @abstractmethod
    def layout(self, path: Path) -> Layout | None:
        """Return how the file was interpreted, or None if its fields require the Python reader."""

    @abstractmethod
    def pair(self, at: int) -> Pair:
        """Decode the invocation and completion of the operation at position `at`."""

    @abstractmethod
    def has_transactions(self, *, grouped: bool) -> bool:
        """Return whether any operation is a transaction, that is, a list of steps.

        Args:
            grouped: Whether values are [group, steps] pairs, where a group is an independent set of
                keys.
        """

    @abstractmethod
    def transactions(
        self, *, grouped: bool, timed: bool, initial: Any
    ) -> _core.Transactions | None:
        """Return the transactions in the C++ representation that the isolation checker uses.

        Returns None if the C++ code does not support one of the values.
        """


class LazySessionHistory(LazyHistory):
    """A lazily decoded history in Plume's format, which lists transactions by session."""

    names = ("txn",)
    is_keyed = False

    def __init__(self, data: Buffer) -> None:
        self._data = data
        self._sessions = _core.Sessions(data)

    def __len__(self) -> int:
        return len(self._sessions)

    def layout(self, path: Path) -> Layout:
        return Layout(timed=False)

    def pair(self, at: int) -> Pair:
        return parse_plume_transaction(
            *self._sessions.lines(at), 2 * at, self.keys_written_zero.__contains__
        )

    @cached_property
    def keys_written_zero(self) -> Collection[str]:
        """The keys to which 0 is written. For other keys, a read of 0 means the initial value."""
        if not self._sessions.has_zero_writes:  # saves a second pass over the file
            return ()
        return {key.decode() for key in re.findall(rb"w\(([^,]*),0,", self._data)}

    def has_transactions(self, *, grouped: bool) -> bool:
        return True

    def transactions(
        self, *, grouped: bool, timed: bool, initial: Any
    ) -> _core.Transactions | None:
        return None if initial is not None else self._sessions.transactions()


class LazyEventHistory(LazyHistory):
    """A history with one line for each invocation and one for each completion."""

    def __init__(self, text: _core.Text, *, own: bool) -> None:
        self.text = text
        self.names = text.names
        self._own, self._is_timed = own, text.is_timed

    def __len__(self) -> int:
        return len(self.text)

    def layout(self, path: Path) -> Layout | None:
        found = self.text.fields
        others = [name for name in found if name not in (*JEPSEN_FIELDS, JEPSEN_EXCEPTION)]
        others = [name for name in others if not field_names.is_metadata(name)]
        if not self or (others and self._own):
            return None
        if any(map(field_names.version_kind, found)):
            return None  # any write may have a version as its condition
        if self._own and self._has_other_written_values():
            return None
        events: dict[int, bytes] = {}
        windows = sample_windows(len(self) if others else 1)
        for at in chain.from_iterable(windows):
            call, ret, invoked, ended = self.text.operation(at)
            events |= {call: invoked} if ended is None else {call: invoked, ret: ended}
        records = [_json_decoder.decode(events[at]) for at in sorted(events)]
        layout = Layout(notes=[f"{path}: {SORTED_BY_TIME_NOTE}"] if self.text.is_sorted else [])
        layout.notes += nil_reads_note(path, self.text.nil_reads)
        layout.nil_reads = self.text.nil_reads
        source = RecordSource(path, records, [], found, with_strict_bools)
        source.is_partial = len(windows) > 1
        add_fields_to_layout(FieldMap(source, FieldOptions()), layout)
        return layout

    def _has_other_written_values(self) -> bool:
        """Examine a sample, because C++ compares the two events only in other tools' formats."""
        if WRITE_OPERATIONS.isdisjoint(self.names) and "txn" not in self.names:
            return False
        for at in chain.from_iterable(sample_windows(len(self))):
            _, _, invoked, ended = self.text.operation(at)
            first, last = map(_event_decoder.decode, (invoked, ended or invoked))
            differs = first.f != "read" and first.value != last.value
            if differs and has_other_written_value(self[at]):
                return True
        return False

    @cached_property
    def is_keyed(self) -> bool:  # type: ignore[override]
        return self.text.is_keyed

    def has_transactions(self, *, grouped: bool) -> bool:
        return self.text.has_transactions(grouped)

    def pair(self, at: int) -> Pair:
        call, ret, invoked, ended = self.text.operation(at)
        return Pair(
            self._decode_op(invoked, call), None if ended is None else self._decode_op(ended, ret)
        )

    def _decode_op(self, event: bytes, index: int) -> Op:
        if self._own:
            fields = _json_decoder.decode(event)
            time = fields.get("time", 0) if self._is_timed else index
            op = msgspec.convert(fields | {"index": index, "time": time}, Op)
        else:
            e = _foreign_event_decoder.decode(event)
            process = parse_process(e.process)
            if process is None:
                raise _core.Unusual("the process is neither a number nor a name")
            error = None if e.error is None or e.type == "invoke" else str(e.error)
            time = e.time if self._is_timed else index
            op = Op(index, time, e.type, process, e.f, e.value, error)
        if op.process != NEMESIS:
            op.value = with_strict_bools(op.value)
        return op

    @property
    def by_index(self) -> Mapping[int, Pair]:
        """Each invocation with its completion, by the index of the invocation."""
        return _PairsByIndex(self)

    def transactions(
        self, *, grouped: bool, timed: bool, initial: Any
    ) -> _core.Transactions | None:
        text = "" if initial is None else msgspec.json.encode(initial).decode()
        try:
            return self.text.transactions(grouped, timed, text)
        except _core.Unusual:
            return None

    def columns(self, *, keyed: bool, primary: bool) -> Columns | None:
        """Return the operations as parallel arrays, like `history.columns.columns_of` but in C++.

        Returns None if the C++ parser does not support a value.
        """
        return decode_columns(lambda: self.text.columns(keyed, primary))


def decode_columns(parse: Callable[[], dict[str, Any]]) -> Columns | None:
    """Return the columns that the C++ function `parse` builds; None for an unsupported value."""
    try:
        found = parse()
        columns = Columns(names=found["names"], keys=_decode_values(found["keys"])[1:])
        columns.values = _decode_values(found["values"])
    except _core.Unusual, msgspec.DecodeError:
        return None
    for name in ("call", "ret", "key", "f", "shape", "a", "b", "c"):
        setattr(columns, name, found[name])
    return columns


class _PairsByIndex(Mapping[int, Pair]):
    def __init__(self, scanned: LazyEventHistory) -> None:
        self._scanned = scanned

    def __getitem__(self, index: int) -> Pair:
        at = self._scanned.text.at(index)
        if at < 0:
            raise KeyError(index)
        return self._scanned[at]

    def __iter__(self) -> Iterator[int]:
        return (pair.invoke.index for pair in self._scanned)

    def __len__(self) -> int:
        return len(self._scanned)


def _decode_values(text: bytes) -> list[Any]:
    """Decode the C++ parser's table of distinct values, which is a JSON array."""
    values: list[Any] = _json_decoder.decode(text)
    # Searching the text is faster than inspecting each value. Both true and false contain an e.
    is_plain = text.find(b"[", 1) < 0 and b"{" not in text and b"e" not in text
    if is_plain or {list, dict, bool}.isdisjoint(map(type, values)):
        return values
    return [freeze(with_strict_bools(value)) for value in values]


def scan(
    path: Path,
    dialect: Dialect,
    *,
    drops_nil: bool,
    keyed: bool,
    is_synonym: Callable[[str], bool] = lambda name: False,
) -> LazyHistory | None:
    """Scan a history file with the C++ parser. Return None if it needs another reader.

    Raises `HistoryError` if the file is unreadable or has an oversized line.

    Args:
        is_synonym: Whether the caller must rename an operation.
    """

    def is_plain_function(name: str) -> bool:
        return (dialect.own or name not in INTERPRETED_OPERATIONS) and not is_synonym(name)

    data, mapped = map_or_read(path)
    check_line_lengths(path, data)
    try:
        if dialect.sessions:
            return LazySessionHistory(data)
        rules = ScanRules(dialect.own, dialect.edn, drops_nil, keyed, is_plain_function)
        text = _core.Text(data, mapped, rules)
        has_reads = not field_names.READS.isdisjoint(map(str.lower, text.names))
        has_errors = not {"error", "exception"}.isdisjoint(text.fields)
        if has_reads and has_errors and not is_in_run(path) and mentions_absent_key(data):
            return None  # a failed read may have observed the absence
        return LazyEventHistory(text, own=dialect.own)
    except _core.Unusual:
        return None


def map_or_read(path: Path) -> tuple[Any, bool]:
    """Return the content of a file, and whether it is mapped into memory."""
    if strip_compression_suffix(path) == path and path.is_file():
        try:
            with path.open("rb") as file:
                if path.stat().st_size and file.read(1).isascii():  # it needs no conversion
                    data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
                    if isinstance(path, WholeLines):
                        length = data.rfind(b"\n") + 1
                        data = mmap.mmap(file.fileno(), length, access=mmap.ACCESS_READ)
                    return data, True
        except OSError as e:
            if e.errno == errno.ENOMEM:
                raise MemoryError from e
            raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e
    return read_decompressed(path), False
