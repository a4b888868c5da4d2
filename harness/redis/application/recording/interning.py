"""Decodes an application's history so that equal values share one object.

A history repeats a command's arguments in its invocation and its completion, and the same keys and
long replies occur in many operations. As separate objects, they would take most of the memory of a
check.
"""

from __future__ import annotations

import hashlib
from sys import intern
from typing import Any, Final

import msgspec

from harness.history.operations import Op
from harness.redis.application.recording.replies import SHORT, shared

_MAX_NUMBERS: Final = 1000
_LONG: Final = 500  # bytes of a reply that is looked up before it is decoded
_Text = msgspec.Raw


class _RawOperation(msgspec.Struct):
    """The value of an operation as undecoded JSON: the key group, then the arguments, the reply and
    two times."""

    value: tuple[_Text, tuple[_Text, _Text, _Text, _Text]]


_decoder = msgspec.json.Decoder(Op)
_raw_decoder = msgspec.json.Decoder(_RawOperation)


class InterningDecoder:
    """Decodes the lines of a history, in their order."""

    def __init__(self) -> None:
        self._open: dict[int | str, Op] = {}
        self._replies: dict[bytes, Any] = {}  # long ones by digest
        self._numbers: dict[int, int] = {}  # recent times and process numbers

    def decode(self, line: bytes) -> Op:
        """Return the operation in a line. Raises `msgspec.MsgspecError`."""
        op = _decoder.decode(line) if len(line) < _LONG else self._decode_long(line)
        op.f = intern(op.f)
        if op.node is not None:
            op.node = intern(op.node)
        if _has_command(op):
            self._intern(op)
        return op

    def _decode_long(self, line: bytes) -> Op:
        try:
            text = bytes(_raw_decoder.decode(line).value[1][1])
        except msgspec.ValidationError:  # an event
            text = b""
        if len(text) < _LONG:
            return _decoder.decode(line)
        digest = hashlib.blake2b(text, digest_size=16).digest()
        if digest not in self._replies:
            self._replies[digest] = shared(msgspec.json.decode(text))
        at = line.rindex(text)  # the arguments before it may be the same
        op = _decoder.decode(b"%bnull%b" % (line[:at], line[at + len(text) :]))
        op.value[1][1] = self._replies[digest]
        return op

    def _intern(self, op: Op) -> None:
        command = op.value[1]
        command[2:] = map(self._number, command[2:])
        if op.type == "invoke":
            op.process = self._number(op.process)
            self._open[op.process] = op
            if type(op.value[0]) is str:
                op.value[0] = intern(op.value[0])
            words = command[0]
            for i, word in enumerate(words):
                if type(word) is str and len(word) < SHORT:
                    words[i] = intern(word)
            return
        invocation = self._open.pop(op.process, None)
        if invocation is not None and invocation.value[1][0] == op.value[1][0]:
            op.process = invocation.process
            op.value[0] = invocation.value[0]
            op.value[1][0] = invocation.value[1][0]

    def _number(self, number: Any) -> Any:
        """Return the same object for a number that occurred recently."""
        if len(self._numbers) > _MAX_NUMBERS:
            self._numbers.clear()
        return self._numbers.setdefault(number, number)


def _has_command(op: Op) -> bool:
    """Return whether the value is [group of keys, [words, reply, …]]."""
    value = op.value
    return (
        type(value) is list and len(value) == 2 and type(value[1]) is list
        and len(value[1]) == 4 and type(value[1][0]) is list
    )  # fmt: skip
