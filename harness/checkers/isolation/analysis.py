"""Infers from transactions which write each read saw, and the version order of each key.

Every value is written once to a register, or appended once to a list, so a read identifies its
write. The terms and anomalies are those of Adya 1999 and Elle (Kingsbury & Alvaro 2020).

A read of a list reveals the version order, because each version contains the earlier ones: [1, 3]
shows that 1 was appended before 3. A register reveals the order only where a transaction read one
version and then wrote the next. This module does not guess the rest. `Versions.rest` lists the
writers whose position is unknown, and `search` tries their orders if a level depends on them.

A history that writes a value twice raises `RepeatedValue`; `ambiguous_reads` makes values unique.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice, pairwise, zip_longest
from types import NoneType
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.outcome import RepeatedValue
from harness.checkers.isolation.selects import canonical_name, in_group, parse_select
from harness.checkers.isolation.value_copies import original
from harness.history import Op, Pair
from harness.history.columns import Marker, freeze, split_key_value
from harness.history.values.timestamps import has_real_timestamps
from harness.models.initial import PerKey, initial_of, key_name
from harness.wording.names import client_name, key_label
from harness.wording.sentences import format_value, shorten

INITIAL: Final = 0  # index of the pseudo-transaction that wrote the initial state
STEPS: Final = {"r": "r", "w": "w", "append": "append", "read": "r", "write": "w"}
ROW_STEPS: Final = {"delete": "w", "select": "select"}  # micro-operations only for tables
MAX_BRIEF_CHARS: Final = 16  # longest value that `Transaction.name` prints
MAX_VALUE_CHARS: Final = 40  # values in messages are truncated above this length
# Replaces the result of a read that returned nil from a key whose initial value is not nil.
NIL: Final = Marker("nil")
_CANONICAL_STEP_KINDS: Final = frozenset(STEPS.values())
_STEP_SYNTAX_HELP: Final = (
    "[r, key, seen], [w, key, value], [append, key, element], [delete, key, nil] and "
    "[select, ranges, rows]"
)


@dataclass(frozen=True, slots=True)
class Transaction:
    """One transaction of a history, as the isolation checker represents it.

    Attributes:
        process: The client that ran the transaction.
        steps: The micro-operations: (`w`, key, value), (`append`, key, element) or (`r`, key, value
            read).
        known: Whether the results of the reads are known.
        began: The position of the invocation in the history.
        ended: The position of the completion. None if the outcome is unknown, in which case the
            transaction may take effect after later transactions of its process.
        when: The invocation time as a suffix for messages, such as `, 1.204 s`. Empty if unknown.
        recorded: The steps as they were recorded, if they differ from `steps`.
        aborted: Whether the transaction certainly did not take effect.
    """

    process: Hashable
    steps: tuple[Any, ...]
    known: bool
    began: int
    ended: int | None
    when: str = ""
    recorded: tuple[Any, ...] = ()
    aborted: bool = False

    @property
    def name(self) -> str:
        """The transaction's description for messages: its client, steps and event number."""
        if self.began < 0:
            return "the initial state"
        at = f"event {self.began}{self.when}"
        return (
            f"{client_name(self.process)}'s {_abbreviate_steps(self.recorded or self.steps)} ({at})"
        )

    @property
    def who(self) -> str:
        """A short description of the transaction for messages: its client and event number."""
        return f"{client_name(self.process)} (event {self.began}{self.when})"


class Read(NamedTuple):
    """Transaction `reader` read `value` from `key`, which transaction `writer` wrote.

    `reader` and `writer` are indices into `AnalyzedHistory.transactions`. For a list, `value` is
    the last element.
    """

    reader: int
    key: Hashable
    writer: int
    value: Any


class Anomaly(NamedTuple):
    """A non-cyclic anomaly, which no order of the transactions can explain.

    Attributes:
        name: Elle's name for the anomaly, or `thin-air` for a value that was never written.
        transactions: The transactions that show the anomaly.
        key: The affected key.
        values: The values involved. The templates in `explanations` define their meaning.
        of_list: Whether the values are elements of a list.
    """

    name: str
    transactions: Sequence[Transaction]
    key: Hashable
    values: Sequence[Any]
    of_list: bool = False

    @property
    def reported_name(self) -> str:
        """The name for users. A read is a phantom if only a select missed the row."""
        if self.name != "non-repeatable-read" or self.of_list or None not in self.values:
            return self.name
        steps = self.transactions[0].recorded
        has_select = any(kind == "select" for kind, _, _ in steps)
        return "phantom-read" if has_select and ("r", self.key, None) not in steps else self.name


@dataclass(slots=True)
class Versions:
    """What is known about the version order of one key.

    Attributes:
        is_list: Whether the key is a list rather than a register.
        chain: The writers in version order, from the initial state on, as far as reads reveal it. A
            transaction appears once for each element that it appended.
        place: The index in `chain` of each value.
        rest: The other writers. For a list they follow the chain in an unknown order; for a
            register they may be anywhere.
        reader: For a list, the transaction whose read revealed the order.
    """

    is_list: bool
    chain: list[int] = field(default_factory=list)
    place: dict[Any, int] = field(default_factory=dict)
    rest: list[int] = field(default_factory=list)
    reader: int = INITIAL

    def writers(self) -> dict[int, None]:
        """Return the distinct transactions that wrote the key, as an ordered set."""
        return dict.fromkeys([*self.chain, *self.rest])


@dataclass(slots=True)
class AnalyzedHistory:
    """The reads, version orders and anomalies of a history. Transactions are named by index.

    Attributes:
        transactions: The initial state, followed by the transactions that took effect.
        reads: All reads, in the order of transactions and their micro-operations.
        versions: The version order of each key.
        overwrote: (writer, key, next writer), where the next writer had read the writer's version.
        anomalies: The non-cyclic anomalies.
        initial: The initial value of every register, or a `PerKey` if it differs by key.
    """

    transactions: list[Transaction]
    reads: list[Read] = field(default_factory=list)
    versions: dict[Hashable, Versions] = field(default_factory=dict)
    overwrote: list[tuple[int, Hashable, int]] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    initial: Any = None

    def returned(self, read: Read) -> Any:
        """Return the result of a read; for a list, its last element."""
        versions = self.versions.get(read.key)
        of_list = versions is not None and versions.is_list
        return self.recorded(read.value, read.key, of_list=of_list)

    def recorded(self, value: Any, key: Hashable, *, of_list: bool) -> Any:
        """Return a value that was read from `key` in the form that the history recorded.

        The analysis represents the initial value of a register as None; this restores that value.
        """
        if value is None and not of_list:
            return initial_of(self.initial, key)
        return plain_value(value)


def analyze_history(
    pairs: Iterable[Pair], initial: Any = None, *, grouped: bool = False
) -> AnalyzedHistory:
    """Parse and analyze the transactions of a history.

    Args:
        initial: The initial value of every register.
        grouped: The value of each operation is [group, micro-operations], and each group has its
            own keys.

    Raises:
        ValueError: A micro-operation is malformed, or a value is written twice.
    """
    done: list[Transaction] = []
    aborted: list[Transaction] = []
    for pair in pairs:
        txn = parse_transaction(pair, grouped=grouped)
        (aborted if txn.aborted else done).append(txn)
    return analyze_transactions(done, aborted, initial)


def analyze_transactions(
    done: Sequence[Transaction], aborted: Sequence[Transaction] = (), initial: Any = None
) -> AnalyzedHistory:
    """Infer the reads, version orders and non-cyclic anomalies of parsed transactions.

    Args:
        done: The transactions that may have taken effect.
        aborted: The transactions that certainly did not take effect.
        initial: The initial value of every register.
    """
    if initial is not None:
        done = with_initial_values_as_nil(done, initial, _list_keys([*done, *aborted]))
    lists = _list_keys([*done, *aborted])
    writer_of = _index_writes(done)
    aborted_writes = {
        (key, value): t for t in aborted for kind, key, value in t.steps if kind != "r"
    }
    # A transaction of unknown outcome whose writes were never read is assumed not to have happened.
    observed_unknown = _unknown_transactions_read_from(done, writer_of, lists)
    effective = [i for i, t in enumerate(done) if t.known or i in observed_unknown]
    new_index = {old: new for new, old in enumerate(effective, 1)}
    initial_transaction = Transaction(None, (), True, -1, -1)
    observed = AnalyzedHistory(
        [initial_transaction, *(done[i] for i in effective)], initial=initial
    )
    live_writes = {v: (new_index[i], last) for v, (i, last) in writer_of.items() if i in new_index}
    analyzer = _ReadAnalyzer(observed, live_writes, aborted_writes, lists)
    for new, t in enumerate(observed.transactions):
        if t.known:
            analyzer.read_all(new, t)
    written: dict[Hashable, list[Any]] = {}
    for key, value in live_writes:
        written.setdefault(key, []).append(value)
    for key, values in written.items():
        order = analyzer.order_list if key in lists else analyzer.order_register
        observed.versions[key] = order(key, values)
    return observed


def parse_transaction(pair: Pair, *, grouped: bool) -> Transaction:
    """Parse an invocation and its completion as a transaction. Raises ValueError if malformed."""
    at = pair.invoke.index
    group, recorded = split_key_value(pair.invoke, pair.value) if grouped else (None, pair.value)
    steps = freeze(recorded) or ()
    if not isinstance(steps, tuple):
        raise ValueError(f"operation {at}: {steps!r} is not a list of transaction steps")
    for step in steps:
        is_well_formed = (
            isinstance(step, tuple) and len(step) == 3 and (*STEPS, *ROW_STEPS).count(step[0])
        )
        if not is_well_formed or (step[0] == "delete" and step[2] is not None):
            raise ValueError(
                f"operation {at}: {step!r} is not a valid transaction step; expected one of "
                f"{_STEP_SYNTAX_HELP}"
            )
    known = pair.done is not None and pair.done.type == "ok"
    ended = pair.done.index if pair.done is not None and known else None
    prefix = f"{canonical_name(group)}/" if grouped else ""
    if any(step[0] in ROW_STEPS for step in steps):
        steps = _parse_row_steps(recorded, prefix, at, known=known)
    elif grouped:
        steps = tuple(
            (kind, in_group(prefix, key), value) for kind, key, value in normalize_steps(steps)
        )
    else:
        steps = normalize_steps(steps)
    aborted = pair.type == "fail"
    return Transaction(
        pair.invoke.process,
        steps,
        known,
        at,
        ended,
        format_invocation_time(pair.invoke),
        aborted=aborted,
    )


def _parse_row_steps(steps: Sequence[Any], group: str, at: int, *, known: bool) -> tuple[Any, ...]:
    """Parse the micro-operations of a transaction that contains a delete or a select.

    Args:
        group: The prefix for the transaction's keys.
        at: The index of the invocation, for error messages.
    """
    found: list[Any] = []
    for kind, key, value in steps:
        if kind != "select":
            found.append(((STEPS | ROW_STEPS)[kind], in_group(group, freeze(key)), freeze(value)))
            continue
        try:
            found.append(parse_select(key, value, group, known=known))
        except ValueError as e:
            raise ValueError(f"operation {at}: {e}") from None
    return tuple(found)


def format_invocation_time(op: Op) -> str:
    """Return the time of an invocation, such as `, 1.204 s`, or "" if the history has no times."""
    return f", {op.time / 1e9:.3f} s" if has_real_timestamps([op]) else ""


def normalize_steps(steps: Sequence[Any]) -> tuple[Any, ...]:
    """Normalize micro-operation names: Knossos's `read` and `write` become `r` and `w`."""
    if all(kind in _CANONICAL_STEP_KINDS for kind, _, _ in steps):
        return tuple(steps)
    wrong = next((kind for kind, _, _ in steps if kind not in STEPS), None)
    if wrong is not None:
        raise ValueError(f"unknown transaction step {wrong!r}; expected append, w or r")
    return tuple((STEPS[kind], key, value) for kind, key, value in steps)


def with_initial_values_as_nil(
    transactions: Sequence[Transaction], initial: Any, lists: Collection[Hashable]
) -> list[Transaction]:
    """Rewrite reads so that nil stands for the initial value of each register.

    A read that really returned nil then gets `NIL`, which no transaction writes.

    Args:
        lists: The keys that hold lists. They always start empty.
    """
    for key in lists if isinstance(initial, PerKey) else ():
        if initial.values.get(key_name(key)) not in (None, ()):
            raise ValueError(
                f"--initial-per-key: the key {key!r} holds a list, and lists must start empty"
            )
    found = []
    for t in transactions:
        steps = []
        for kind, key, value in t.steps:
            initial_value = None if key in lists else initial_of(initial, key)
            if (
                initial_value is not None
                and kind == "w"
                and value == initial_value
                and not t.aborted
            ):
                raise RepeatedValue(
                    f"a write of {value_text(initial_value)} cannot be checked, "
                    "because reading it looks the same as "
                    f"reading the initial value: see {t.name}"
                )
            if initial_value is not None and kind == "r" and value in (initial_value, None):
                steps.append((kind, key, None if value == initial_value else NIL))
            else:
                steps.append((kind, key, value))
        found.append(replace(t, steps=tuple(steps), recorded=t.recorded or t.steps))
    return found


def _abbreviate_steps(steps: Sequence[Any]) -> str:
    parts = []
    for kind, key, value in steps[:6]:
        text = value_text(value)
        parts.append(f"{kind} {key} {text if len(text) <= MAX_BRIEF_CHARS else '…'}")
    return f"[{', '.join(parts)}{', …' if len(steps) > 6 else ''}]"


def value_text(value: Any) -> str:
    """Format a value for a message. Long values are abbreviated."""
    return format_value(original(value), MAX_VALUE_CHARS)


def value_or_nothing(value: Any) -> str:
    """Format a value for a message, with the word `nothing` for nil and for a delete."""
    return "nothing" if value is None or is_delete(value) else value_text(value)


def key_text(key: Hashable) -> str:
    """Format a key for a message. A key without letters gets the prefix `key`."""
    if type(key) is int and key_label(key) != str(key):
        return f"key {key_label(key)}"
    text = shorten(key, MAX_VALUE_CHARS) if isinstance(key, str) else value_text(key)
    return text if any(letter.isalpha() for letter in text) else f"key {text}"


def is_delete(value: Any) -> bool:
    """Return whether a value is the marker that stands for the version written by a delete."""
    return isinstance(value, Marker)


def plain_value(value: Any) -> Any:
    """Return a value as the history recorded it.

    This removes the `Copy` wrapper that makes a repeated value unique, and turns a delete into nil.
    """
    return None if is_delete(value) else original(value)


def _list_keys(transactions: Sequence[Transaction]) -> set[Hashable]:
    """Return the keys that are appended to."""
    kinds: dict[Hashable, str] = {}
    for t in transactions:
        for kind, key, value in t.steps:
            if kind == "r":
                continue
            if value is None:
                raise ValueError(
                    f"a write of nil to {key!r} cannot be checked, because reading it looks the "
                    f"same as reading the initial value: see {t.name}"
                )
            if kinds.setdefault(key, kind) != kind:
                raise ValueError(
                    f"the key {key!r} is used both as a register (write) and as a list (append): "
                    f"see {t.name}"
                )
    return {key for key, kind in kinds.items() if kind == "append"}


Writers = dict[tuple[Hashable, Any], tuple[int, bool]]


def _index_writes(transactions: Sequence[Transaction]) -> Writers:
    """Return {(key, value): (writer, whether it is the writer's last value of the key)}."""
    found: Writers = {}
    for i, t in enumerate(transactions):
        last: dict[Hashable, Any] = {}
        for kind, key, value in t.steps:
            if kind == "r":
                continue
            if (key, value) in found:
                raise RepeatedValue(
                    f"{value_text(value)} is written twice to {key!r}, "
                    "so a read of it cannot be matched to "
                    f"one write: see {t.name}"
                )
            if key in last:
                found[key, last[key]] = i, False
            found[key, value] = i, True
            last[key] = value
    return found


def _unknown_transactions_read_from(
    transactions: Sequence[Transaction], writer_of: Writers, lists: set[Hashable]
) -> set[int]:
    """Return the transactions of unknown outcome whose writes were read, and so took effect."""
    # By key: values whose write has an unknown outcome.
    unknown_writes: dict[Hashable, set[Any]] = {}
    for (key, value), (writer, _) in writer_of.items():
        if not transactions[writer].known:
            unknown_writes.setdefault(key, set()).add(value)
    seen: set[int] = set()
    for t in transactions if unknown_writes else ():
        for kind, key, value in t.steps if t.known else ():
            if kind == "r" and key in unknown_writes:
                is_list = key in lists and isinstance(value, tuple)
                found = unknown_writes[key].intersection(value if is_list else (value,))
                seen.update(writer_of[key, each][0] for each in found)
    return seen


class _ReadAnalyzer:
    """Records the reads of each transaction in turn, and detects non-cyclic anomalies."""

    def __init__(
        self,
        observed: AnalyzedHistory,
        live_writes: Writers,
        aborted_writes: Mapping[tuple[Hashable, Any], Transaction],
        lists: set[Hashable],
    ) -> None:
        """Prepare to add reads and anomalies to `observed`.

        Args:
            live_writes: The writes that took effect, by (key, value).
            aborted_writes: The writes of aborted transactions, by (key, value).
            lists: The keys that hold lists.
        """
        self._observed = observed
        self._live_writes, self._aborted_writes = live_writes, aborted_writes
        self._lists = lists
        # By key of a list: each distinct result of a read, with one transaction that read it.
        self._list_reads: dict[Hashable, dict[tuple[Any, ...], int]] = {}
        # By key of a list: the element orders that anomalous reads still reveal, with the reader.
        self._revealed_orders: dict[Hashable, list[tuple[tuple[Any, ...], int]]] = {}
        # By (key, version): the transactions that read that version and then wrote the key.
        self._overwriters: dict[tuple[Hashable, Any], list[int]] = {}
        # `_values_written` fills this cache.
        self._values_written_cache: dict[int, dict[Hashable, dict[Any, int]]] = {}
        self._current_index = INITIAL

    def read_all(self, number: int, transaction: Transaction) -> None:
        """Record the reads of a transaction of known outcome."""
        self._current_index = number
        own_writes: dict[Hashable, list[Any]] = {}  # by key: the transaction's writes so far
        first_reads: dict[Hashable, Any] = {}  # by key: the first value read, excluding own writes
        for kind, key, value in transaction.steps:
            # A read of an empty list means nil, unless a transaction wrote the empty list.
            seen = None if value == () and (key, ()) not in self._live_writes else value
            if kind != "r":
                own_writes.setdefault(key, []).append(value)
            elif key in self._lists:
                if not isinstance(value, tuple | NoneType):
                    raise ValueError(
                        f"a read of the list {key!r} returned {value_text(value)}, "
                        "which is not a list: see "
                        f"{transaction.name}"
                    )
                self._analyze_list_read(key, value or (), own_writes.get(key, []), first_reads)
            elif key not in own_writes:
                self._check_repeatable(key, seen, first_reads)
                self._record_read(key, seen)
            elif seen != own_writes[key][-1]:
                self._report_anomaly(
                    "internal", key, (own_writes[key][-1], self._recorded_value(key, value))
                )
        for key in own_writes.keys() & first_reads.keys():
            version = first_reads[key]
            if key in self._lists:
                version = version[-1] if version else None
            self._overwriters.setdefault((key, version), []).append(number)

    def _analyze_list_read(
        self,
        key: Hashable,
        seen: tuple[Any, ...],
        own_appends: list[Any],
        first_reads: dict[Hashable, Any],
    ) -> None:
        """Record a read of a list, or report the anomaly that the read shows.

        Args:
            seen: The elements that the read returned.
            own_appends: The elements that the reading transaction had appended before the read.
            first_reads: The result of the transaction's first read of each key.
        """
        if len(set(seen)) < len(seen):
            self._report_anomaly("duplicate-elements", key, Counter(seen).most_common(1)[0][:1])
            return
        if own_appends and seen[-len(own_appends) :] != tuple(own_appends):
            self._record_revealed_order(key, seen)
            self._report_anomaly("internal", key, _own_append_mismatch(own_appends, seen))
            return
        # The transaction's own appends reveal nothing about other transactions, so strip them.
        before = seen[: len(seen) - len(own_appends)]
        self._check_repeatable(key, before, first_reads)
        known = self._list_reads.setdefault(key, {})
        if before not in known:
            written = [self._check_value_was_written(key, element) for element in before]
            if not all(written):
                self._record_revealed_order(key, seen)
                aborted_indices = [
                    i for i, element in enumerate(before) if (key, element) in self._aborted_writes
                ]
                if aborted_indices and any(written[aborted_indices[0] :]):
                    committed_element = before[written.index(True, aborted_indices[0])]
                    aborted_element = before[aborted_indices[0]]
                    self._report_anomaly(
                        "dirty-update",
                        key,
                        (aborted_element, committed_element),
                        self._aborted_writes[key, aborted_element],
                    )
                return
            known[before] = self._current_index
        self._record_read(key, before[-1] if before else None)

    def _record_revealed_order(self, key: Hashable, seen: tuple[Any, ...]) -> None:
        """Record the order of committed elements that an anomalous read still reveals."""
        order = tuple(e for e in seen if (key, e) in self._live_writes)
        self._revealed_orders.setdefault(key, []).append((order, self._current_index))

    def _check_repeatable(
        self, key: Hashable, value: Any, first_reads: dict[Hashable, Any]
    ) -> None:
        before = first_reads.setdefault(key, value)
        if before == value:
            return
        if key in self._lists:
            differ = zip_longest(before or (), value or ())
            values = next(each for each in differ if each[0] != each[1])
        else:
            values = self._recorded_value(key, before), self._recorded_value(key, value)
        self._report_anomaly("non-repeatable-read", key, values)

    def _recorded_value(self, key: Hashable, value: Any) -> Any:
        return self._observed.recorded(value, key, of_list=key in self._lists)

    def _check_value_was_written(self, key: Hashable, value: Any) -> bool:
        """Return whether another transaction wrote a value. If not, report an anomaly."""
        writer, _ = self._live_writes.get((key, value), (None, False))
        if writer == self._current_index:
            self._report_anomaly("future-read", key, (value,))
        elif writer is not None:
            return True
        elif (key, value) in self._aborted_writes:
            self._report_anomaly("G1a", key, (value,), self._aborted_writes[key, value])
        else:
            self._report_anomaly("thin-air", key, (self._recorded_value(key, value),))
        return False

    def _record_read(self, key: Hashable, value: Any) -> None:
        if value is None:
            self._observed.reads.append(Read(self._current_index, key, INITIAL, None))
        elif self._check_value_was_written(key, value):
            writer, last = self._live_writes[key, value]
            self._observed.reads.append(Read(self._current_index, key, writer, value))
            if not last:
                txn = self._observed.transactions[writer]
                self._report_anomaly(
                    "G1b", key, (value, self._next_value_written(writer, key, value)), txn
                )

    def _report_anomaly(
        self, name: str, key: Hashable, values: Sequence[Any], *others: Transaction
    ) -> None:
        txn = self._observed.transactions[self._current_index]
        self._observed.anomalies.append(
            Anomaly(name, [txn, *others], key, values, of_list=key in self._lists)
        )

    # --- version orders

    def order_list(self, key: Hashable, elements: Sequence[Any]) -> Versions:
        """Return the version order of a list, given all `elements` that were appended to it.

        Every read must be a prefix of the longest read.
        """
        contents = self._list_reads.get(key) or {(): INITIAL}
        longest = max(contents, key=len)
        reader = contents[longest]
        for seen, number in contents.items():
            if longest[: len(seen)] != seen:
                self._current_index = number
                at = next(i for i, element in enumerate(seen) if element != longest[i])
                other = self._observed.transactions[reader]
                self._report_anomaly(
                    "incompatible-order", key, (seen[at], longest[at], at + 1), other
                )
        for order, order_reader in sorted(
            self._revealed_orders.get(key, ()), key=lambda revealed: len(revealed[0])
        ):
            if order[: len(longest)] == longest:
                longest, reader = order, order_reader
        versions = Versions(
            is_list=True, place={e: i for i, e in enumerate(longest)}, reader=reader
        )
        versions.chain = [self._live_writes[key, element][0] for element in longest]
        unread = [e for e in elements if e not in versions.place]
        versions.rest = list(
            dict.fromkeys(self._live_writes[key, element][0] for element in unread)
        )
        self._check_append_order(key, [*longest, *unread], reader)
        self._find_lost_updates(key, elements)
        return versions

    def _check_append_order(self, key: Hashable, elements: Sequence[Any], reader: int) -> None:
        """Check that each transaction's appends appear in the order in which it made them.

        `elements` are in version order, as far as `reader` revealed it.
        """
        last: dict[int, Any] = {}
        for element in elements:
            writer = self._live_writes[key, element][0]
            if writer in last:
                sequence_numbers = self._values_written(writer, key)
                if sequence_numbers[element] < sequence_numbers[last[writer]]:
                    self._current_index = writer
                    other = self._observed.transactions[reader]
                    self._report_anomaly("cyclic-versions", key, (element, last[writer]), other)
            last[writer] = element

    def _values_written(self, transaction: int, key: Hashable) -> dict[Any, int]:
        """Return the values that a transaction wrote to a key, each with its sequence number."""
        if transaction not in self._values_written_cache:
            by_key = self._values_written_cache[transaction] = {}
            for kind, k, value in self._observed.transactions[transaction].steps:
                if kind != "r":
                    values = by_key.setdefault(k, {})
                    values[value] = len(values)
        return self._values_written_cache[transaction][key]

    def _next_value_written(self, transaction: int, key: Hashable, value: Any) -> Any:
        """Return the next value that a transaction wrote to a key after `value`."""
        values = self._values_written(transaction, key)
        return next(islice(values, values[value] + 1, None))

    def order_register(self, key: Hashable, values: Sequence[Any]) -> Versions:
        """Return the known version order of a register, given all `values` written to it.

        A write is ordered only if its transaction had read the previous version.
        """
        versions = Versions(is_list=False)
        writes = [(value, *self._live_writes[key, value]) for value in values]
        final = {writer: value for value, writer, last in writes if last}
        for version in (None, *final.values()):
            writer = INITIAL if version is None else self._live_writes[key, version][0]
            for following in self._overwriters.get((key, version), []):
                if following != writer:
                    self._observed.overwrote.append((writer, key, following))
        self._find_lost_updates(key, values)
        unordered, version = dict(final), None
        # Follow the read-then-write links from the initial version, while each version has exactly
        # one overwriter.
        while (
            len(writers := self._overwriters.get((key, version), [])) == 1
            and writers[0] in unordered
        ):
            version = unordered.pop(writers[0])
            versions.place[version] = len(versions.chain)
            versions.chain.append(writers[0])
        if len(final) == 1 and unordered:  # the only version follows the initial state, read or not
            ((writer, version),) = unordered.items()
            versions.place[version], versions.chain, unordered = 0, [writer], {}
        versions.rest = list(unordered)
        return versions

    def _find_lost_updates(self, key: Hashable, values: Sequence[Any]) -> None:
        """Report transactions that read the same version of a key and then both wrote the key."""
        for version in (None, *values):
            writers = self._overwriters.get((key, version), [])
            if len(writers) > 1:
                self._current_index, other = writers[:2]
                seen = self._recorded_value(key, version)
                wrote = [[*self._values_written(writer, key)][-1] for writer in writers[:2]]
                txn = self._observed.transactions[other]
                self._report_anomaly("lost-update", key, (seen, *wrote), txn)


def _own_append_mismatch(own: Sequence[Any], seen: Sequence[Any]) -> Sequence[Any]:
    """Return the evidence that a read of a list contradicts the transaction's own appends.

    This is an appended element that is missing, or an appended element with a wrong successor.
    """
    present, appended, in_order = {*seen}, {*own}, {*pairwise(own)}
    for element in own:
        if element not in present:
            return (element,)
    return next((a, b) for a, b in pairwise(seen) if a in appended and (a, b) not in in_order)
