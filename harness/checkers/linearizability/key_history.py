"""All operations on the key of a counterexample.

A counterexample is minimal, so it can't show whether a missing value came back, or how often an
element was inserted. A diagnosis answers such questions from the whole history of the key.
"""

import heapq
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any

from msgspec.structs import replace

from harness.checkers.accesses import INSERTS, OVERWRITES, READS, Access, accesses
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_entries import KeyEntries
from harness.checkers.linearizability.operation_text import shown_value
from harness.history import Pair
from harness.history.columns import DIFFERED, OPEN, freeze
from harness.models.base import Model, Registers, StringModel
from harness.models.fields import Hash, SortedSet


class KeyHistory:
    """All operations on one key, for diagnosing a counterexample on that key.

    Attributes:
        entries: The operations that did not fail, in order of invocation. Their recorded events
            (`pair`) are not set, because pairs are costly to build for a large file; `with_pair`
            sets it.
        attempts: Returns all operations, including failed operations. This decodes every operation
            of a file; `attempted_writes` may avoid that.
        model: The model, or None if it is unknown, as for a stored result.
    """

    def __init__(
        self,
        entries: Sequence[Entry],
        pairs: Mapping[int, Pair],
        model: Model | None,
        attempts: Callable[[], Iterable[Pair]] = tuple,
        omitted: Callable[[Hashable], Iterable[Pair]] | None = None,
    ) -> None:
        """Wrap the operations of a key.

        Args:
            pairs: The recorded events of each operation, by the position of its invocation.
            omitted: Returns the attempts that are not among `entries` and may involve a frozen
                value, in order of invocation. None if the history has no such search.
        """
        self.entries = KeyEntries.of(entries)
        self.attempts = attempts
        self.model: Any = model
        self.initial: Any = None if model is None else model.init()
        self._pairs = pairs
        self._omitted = omitted

    @cached_property
    def is_text(self) -> bool:
        """Whether the key is a string to which clients append."""
        return isinstance(self.model, StringModel) and "append" in self.entries.names

    @cached_property
    def is_register(self) -> bool:
        """Whether the key is a register: each state is the initial value or a written value."""
        # A diagnosis recognizes writes by their names, so a model's roles alone do not suffice.
        return all(
            f in READS or f in OVERWRITES or f.startswith("cas") for f in self.entries.names
        ) and (isinstance(self.model, Registers) or not isinstance(self.initial, tuple | frozenset))

    @cached_property
    def _is_plain_register(self) -> bool:
        """Whether an entry's name, value and completion determine its accesses and its outcome.

        The queries of such a key skip operations without decoding their events.
        """
        if not (isinstance(self.model, Registers) and self.is_register):
            return False
        # A failed compare-and-set that counts as an observation has a completion only as an entry.
        swaps = self.entries.names - READS - OVERWRITES
        return not swaps or next(self.entries.involving([DIFFERED], swaps), None) is None

    @cached_property
    def _reading_names(self) -> frozenset[str]:
        """The names of the operations that may return a value."""
        return self.entries.names - OVERWRITES if self._is_plain_register else self.entries.names

    @cached_property
    def _writing_names(self) -> frozenset[str]:
        """The names of the operations that may write a value."""
        return self.entries.names - READS if self._is_plain_register else self.entries.names

    @cached_property
    def _has_elements(self) -> bool:
        """Whether reads of the key return a collection of elements that clients inserted."""
        return not INSERTS.isdisjoint(self.entries.names) or self.initial in ((), frozenset())

    def accesses(self, e: Entry) -> Iterator[Access]:
        """Yield the reads and writes that an operation performs. `e.pair` must be set."""
        if isinstance(self.model, Hash | SortedSet):
            # these models reuse other models' operation names with differently shaped values
            return
        value = _as_lists(shown_value(e))
        for each in accesses(e.f, value, opaque=isinstance(self.model, Registers)):
            # Treat a string as the collection of the substrings that were appended to it.
            if self.is_text:
                yield each._replace(value=as_text(each.value), collection=True)
            elif each.read and each.part is None and isinstance(value, list):
                yield each._replace(collection=each.collection and self._has_elements)
            else:
                yield each

    def writes(self, e: Entry) -> Iterator[tuple[Any, Any]]:
        """Yield (key, hashable value) for each write or insertion of an operation.

        The key is that within a transaction, or None if the operation has only one object.
        """
        return ((a.part, freeze(a.value)) for a in self.accesses(e) if not a.read and not a.removed)

    def with_pair(self, e: Entry) -> Entry:
        """Return a copy of an entry with its recorded events (`pair`) and its model set."""
        return replace(e, pair=self._pairs[e.call], model=self.model)

    def operations_involving(self, value: Any, reader: Entry, after: int = -1) -> Iterator[Entry]:
        """Yield the operations that may involve a value, each with its `pair` set.

        Args:
            reader: Any operation that reads the key. It reveals the shape of the key's values.
            after: Only operations invoked after this position in the history are yielded.
        """
        return self._involving([value], reader, self.entries.names, after=after)

    def possible_writers(
        self, values: Iterable[Any], reader: Entry, since: Entry | None = None
    ) -> Iterator[Entry]:
        """Like `operations_involving`, for the writes of several values in one pass.

        Args:
            since: Operations that completed before this one was invoked may be omitted.
        """
        pending_at = since.call if since is not None and self._is_plain_register else -1
        return self._involving(values, reader, self._writing_names, pending_at=pending_at)

    def _involving(
        self,
        values: Iterable[Any],
        reader: Entry,
        names: frozenset[str],
        *,
        after: int = -1,
        pending_at: int = -1,
    ) -> Iterator[Entry]:
        # In the bank workload, `e.value` omits the list of transfers that a read returns, so its
        # operations cannot be filtered by value.
        is_ledger = isinstance(shown_value(reader), dict) and not self._is_plain_register
        if is_ledger or self.is_text:
            return (self.with_pair(e) for e in self.entries if e.call > after)
        frozen = [freeze(value) for value in values]
        found = self.entries.involving(frozen, names, after=after, pending_at=pending_at)
        return map(self.with_pair, found)

    def writers(
        self, part: Any, value: Any, reader: Entry, since: Entry | None = None
    ) -> Iterator[Entry]:
        """Yield an operation for each time that a value was, or may have been, written.

        See `possible_writers` for `since`.
        """
        wanted = part, freeze(value)
        candidates = self.possible_writers([value], reader, since)
        return (e for e in candidates for written in self.writes(e) if written == wanted)

    def attempted_writes(self, value: Any, reader: Entry) -> Iterator[Pair]:
        """Yield the operations that tried to write a value, in order of invocation."""
        frozen = freeze(value)
        attempts: Iterable[Pair]
        if self._omitted is not None and self._is_plain_register:
            entries = self.entries.involving([frozen], self._writing_names)
            attempts = heapq.merge(
                (self._pairs[e.call] for e in entries),
                self._omitted(frozen),
                key=lambda pair: pair.invoke.index,
            )
        else:
            attempts = self.attempts()
        return (pair for pair in attempts if frozen in self.written_values(pair, reader))

    def written_values(self, pair: Pair, reader: Entry) -> list[Hashable]:
        """Return the frozen values that an operation tried to write, even if it failed."""
        attempt = Entry(pair.invoke.f, None, False, 0, OPEN, pair, reader.keyed)
        return [value for _, value in self.writes(attempt)]

    def replies_after(self, e: Entry) -> Iterator[Entry]:
        """Yield the successful operations that were invoked after `e` and may reveal the state.

        An operation that repeats the name and the value of an earlier one may be omitted.
        """
        if self._is_plain_register:
            later = self.entries.distinct_results(self._reading_names, after=e.call)
        else:
            later = (each for each in self.entries if each.call > e.call)
        return self._successful(later)

    def last_replies_after(self, e: Entry) -> Iterator[Entry]:
        """Like `replies_after`, but the latest operation comes first, and none is omitted."""
        return self._successful(self.entries.latest_first(self._reading_names, after=e.call))

    def _successful(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        paired = (self.with_pair(e) for e in entries if e.known)
        return (e for e in paired if completion_index(e) != OPEN)


def invocation_index(e: Entry) -> int:
    """Return the position in the history at which an operation was invoked."""
    assert e.pair is not None
    return e.pair.invoke.index


def completion_index(e: Entry) -> int:
    """Return the recorded position of an operation's completion, or OPEN unless it succeeded.

    OPEN is later than every position. Unlike `e.ret`, this position survives shrinking, which may
    remove completions.
    """
    assert e.pair is not None
    return e.pair.done.index if e.pair.done is not None and e.pair.type == "ok" else OPEN


def as_text(value: Any) -> str:
    return "" if value is None else str(value)


def _as_lists(value: Any) -> Any:
    """Convert the tuples of a frozen value back to lists, as the history has them."""
    return [_as_lists(each) for each in value] if isinstance(value, tuple) else value
