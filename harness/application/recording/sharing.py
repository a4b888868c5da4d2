"""Lets the operations of an application share what is the same in them, as there are millions.

A history tells the words of a command twice, where it begins and where it ends, the same keys again
and again, and the same long replies to who asks often. As objects these would take most of the
memory of a verdict.
"""

from __future__ import annotations

import hashlib
from sys import intern
from typing import Any, Final

import msgspec

from harness.application.recording.replies import SHORT, shared
from harness.history.operations import Op

_NUMBERS: Final = 1000
_LONG: Final = 500  # bytes of a reply that is looked up before it is decoded
_Text = msgspec.Raw


class _Told(msgspec.Struct):
    """A line of which only the value is looked at: the group of keys, and then the words, the reply
    and two times, each still as the text that it is in the file."""

    value: tuple[_Text, tuple[_Text, _Text, _Text, _Text]]


_decoder = msgspec.json.Decoder(Op)
_told = msgspec.json.Decoder(_Told)


class Sharing:
    """Decodes the lines of a history, in their order."""

    def __init__(self) -> None:
        self._open: dict[int | str, Op] = {}
        self._replies: dict[bytes, Any] = {}  # long ones by digest
        self._numbers: dict[int, int] = {}  # those of the last times and processes

    def decode(self, line: bytes) -> Op:
        """Return the operation in a line. Raises `msgspec.MsgspecError`."""
        op = _decoder.decode(line) if len(line) < _LONG else self._decode_long(line)
        op.f = intern(op.f)
        if op.node is not None:
            op.node = intern(op.node)
        if _has_words(op):
            self._share(op)
        return op

    def _decode_long(self, line: bytes) -> Op:
        try:
            text = bytes(_told.decode(line).value[1][1])
        except msgspec.ValidationError:  # an event
            text = b""
        if len(text) < _LONG:
            return _decoder.decode(line)
        digest = hashlib.blake2b(text, digest_size=16).digest()
        if digest not in self._replies:
            self._replies[digest] = shared(msgspec.json.decode(text))
        at = line.rindex(text)  # the words before it may be the same
        op = _decoder.decode(b"%bnull%b" % (line[:at], line[at + len(text) :]))
        op.value[1][1] = self._replies[digest]
        return op

    def _share(self, op: Op) -> None:
        told = op.value[1]
        told[2:] = map(self._number, told[2:])
        if op.type == "invoke":
            op.process = self._number(op.process)
            self._open[op.process] = op
            if type(op.value[0]) is str:
                op.value[0] = intern(op.value[0])
            words = told[0]
            for i, word in enumerate(words):
                if type(word) is str and len(word) < SHORT:
                    words[i] = intern(word)
            return
        began = self._open.pop(op.process, None)
        if began is not None and began.value[1][0] == op.value[1][0]:
            op.process = began.process
            op.value[0] = began.value[0]
            op.value[1][0] = began.value[1][0]

    def _number(self, number: Any) -> Any:
        """Return the same object for a number that came a short while ago."""
        if len(self._numbers) > _NUMBERS:
            self._numbers.clear()
        return self._numbers.setdefault(number, number)


def _has_words(op: Op) -> bool:
    """Return whether the value is [group of keys, [words, reply, …]]."""
    value = op.value
    return (
        type(value) is list and len(value) == 2 and type(value[1]) is list
        and len(value[1]) == 4 and type(value[1][0]) is list
    )  # fmt: skip
