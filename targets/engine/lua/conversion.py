"""Converts between Redis replies and Lua values, for RESP2 and RESP3.

The rules are those of https://redis.io/docs/latest/develop/programmability/lua-api/.
"""

import math
from collections.abc import Callable
from typing import Any

from harness.redis.resp import (
    BigNumber,
    ByName,
    Double,
    Error,
    Formatted,
    Map,
    Members,
    NilArray,
    Simple,
    Verbatim,
)
from targets.engine.lua.interpreter import Interpreter
from targets.engine.lua.libraries import LARGE_ELEMENTS, SizeLimiter
from targets.engine.parsing import INT64

MAX_DEPTH = 100  # of nested tables in a reply


def to_lua(lua: Any, reply: Any, protocol: int) -> Any:
    """Convert a reply to a Lua value. For RESP2, the reply must come from `to_resp2`."""
    kind = type(reply)
    if kind is bytes or kind is int or kind is bool:
        return reply
    if reply is None or kind is NilArray:
        return False if protocol == 2 else None
    if kind is Simple:
        return lua.table_from({b"ok": bytes(reply)})
    if isinstance(reply, Error):
        return lua.table_from({b"err": str(reply).encode("utf-8", "surrogateescape")})
    if kind is Double or kind is Formatted:
        return lua.table_from({b"double": float(reply)})
    if kind is Verbatim:
        text = lua.table_from({b"format": reply[:3], b"string": reply[4:]})
        return lua.table_from({b"verbatim_string": text})
    if kind is Map or kind is ByName:
        fields = {to_lua(lua, name, 3): to_lua(lua, value, 3) for name, value in reply}
        return lua.table_from({b"map": lua.table_from(fields)})
    if kind is Members:
        return lua.table_from({b"set": lua.table_from(dict.fromkeys(map(bytes, reply), True))})
    if isinstance(reply, list | tuple):
        return lua.table(*[to_lua(lua, each, protocol) for each in reply])
    return bytes(reply)


class ReplyConverter:
    """Converts a script's return value to a reply, in the RESP version that the script set.

    `on_large` is called if the reply turns out to be large.
    """

    def __init__(
        self,
        interpreter: Interpreter,
        protocol: int,
        on_large: Callable[[], None] | None = None,
        large_elements: int = LARGE_ELEMENTS,
    ) -> None:
        self._field, self._tables = interpreter.field, interpreter.tables
        self._protocol = protocol
        self._size = SizeLimiter("ERR reply", on_large, large_elements)

    def convert(self, value: Any, depth: int = MAX_DEPTH) -> Any:
        """Convert a Lua value to a reply. Raises `Error` if it is too large."""
        if isinstance(value, bool) and self._protocol == 3:
            return value
        if isinstance(value, bool) or value is None:
            return 1 if value else None
        if isinstance(value, int | float):
            return _to_integer(value)
        if isinstance(value, bytes):
            self._size.add_element(len(value))
            return value
        if not self._tables.is_table(value):
            return None
        if depth == 0:
            return Error("ERR reached lua stack limit")
        special = self._convert_special_table(value, depth - 1)
        if special is not None:
            return special
        replies: list[Any] = []
        # As in Redis, an array ends at its first nil.
        while (each := self._field(value, len(replies) + 1)) is not None:
            self._size.add_element()
            replies.append(self.convert(each, depth - 1))
        return replies

    def _convert_special_table(self, table: Any, depth: int) -> Any:
        """Convert a table that encodes a non-array reply, such as {err=…}.

        Returns None for any other table.
        """
        field, tables = self._field, self._tables
        if isinstance(found := field(table, b"err"), bytes):
            return Error(found.decode("utf-8", "surrogateescape"))
        if isinstance(found := field(table, b"ok"), bytes):
            return Simple(found)
        if type(found := field(table, b"double")) in (int, float):
            return Double(found)
        if isinstance(found := field(table, b"big_number"), bytes):
            return BigNumber(self.convert(found))
        if tables.is_table(found := field(table, b"verbatim_string")):
            form, text = field(found, b"format"), field(found, b"string")
            if isinstance(form, bytes) and isinstance(text, bytes):
                return Verbatim(b"%-3.3s:%s" % (form, self.convert(text)))
        if tables.is_table(found := field(table, b"map")):
            return Map(
                (self.convert(k, depth), self.convert(v, depth))
                for k, v in self._size_checked_pairs(found)
            )
        if tables.is_table(found := field(table, b"set")):
            return Members(
                self.convert(member, depth) for member, _ in self._size_checked_pairs(found)
            )
        return None

    def _size_checked_pairs(self, table: Any) -> Any:
        pairs = self._tables.pairs(table, self._size.report_large)
        self._size.add_table(len(pairs))
        return pairs


def _to_integer(value: float) -> int:
    """Convert like a cast in C on x86: a number out of range becomes the smallest integer."""
    if math.isnan(value) or not -INT64 <= value < INT64:
        return -INT64
    return int(value)
