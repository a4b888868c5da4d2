"""Searches a scanned file for the operations that its columns omit, which are mostly failures.

A diagnosis needs them to distinguish a read of a failed write from a value that no client wrote.
A fifth of a compare-and-set history may have failed, so only the value of each is parsed.
"""

from array import array
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec

from harness.formats.lazy_history import LazyEventHistory
from harness.history.columns import Columns, contains_value, freeze
from harness.history.operations import Pair

BLOCK_ROWS: Final = 256  # rows of the columns that are skipped together if none is omitted


class _Event(msgspec.Struct, gc=False):
    type: str
    value: Any = None


_decode_event: Final = msgspec.json.Decoder(_Event).decode


class OmittedOperations:
    """The operations of a scanned file that have no row in its columns."""

    def __init__(self, scanned: LazyEventHistory, columns: Columns) -> None:
        self._scanned = scanned
        self._columns = columns

    def involving(self, key: Hashable, value: Hashable) -> Iterator[Pair]:
        """Yield, in order of invocation, the operations on a key that may involve a frozen value.

        The key is ignored if the history has no keys.
        """
        wanted, keyed = [value], bool(self._columns.keys)
        for number in self._numbers_by_key.get(key, ()) if keyed else self._numbers():
            if contains_value(freeze(self._value(number)), wanted):
                pair = self._scanned.pair(number)
                # Only a decoded operation distinguishes the key true from the key 1.
                if not keyed or freeze(pair.value[0]) == key:
                    yield pair

    def _numbers(self) -> Iterator[int]:
        """Yield the number of each omitted operation, in the scanner's order."""
        calls, number_at = self._columns.call, self._scanned.text.at
        begin = 0
        for row in range(0, len(calls), BLOCK_ROWS):
            block = calls[row : row + BLOCK_ROWS]
            end = number_at(block[-1]) + 1
            if end - begin > len(block):
                yield from sorted(set(range(begin, end)).difference(map(number_at, block)))
            begin = end
        yield from range(begin, len(self._scanned))

    @cached_property
    def _numbers_by_key(self) -> Mapping[Hashable, Sequence[int]]:
        by_key: defaultdict[Hashable, array[int]] = defaultdict(lambda: array("q"))
        for number in self._numbers():
            value = self._value(number)
            if isinstance(value, list) and value:  # a failed operation may lack its key
                by_key[freeze(value[0])].append(number)
        return by_key

    def _value(self, number: int) -> Any:
        """Return `Pair.value` of an operation, with plain booleans."""
        _, _, invoked, ended = self._scanned.text.operation(number)
        if ended is not None and b'"ok"' in ended and (done := _decode_event(ended)).type == "ok":
            return done.value
        return _decode_event(invoked).value
