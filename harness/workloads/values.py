"""The bytes that stand on a server for the numbers of a history.

Workloads write small unique numbers, which keep histories short and easy to judge. What users store
is longer, and often no text. So a rule maps each number to its bytes: the number itself, for some
followed by a payload that the seed determines. A reply is mapped back only if it is the same in
every byte: a value that was cut, mixed up or altered is a reply of the wrong kind.

The payloads are parts of a few blocks that are made once. Making each from a random stream of its
own took longer than the operation.
"""

from __future__ import annotations

import hashlib
import random
import re
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

from harness.client import WrongReply
from harness.history.events import LogEntry
from harness.streams import stream

PERIOD: Final = 1024  # after so many numbers the rule begins again
KNOWN_AT_ONCE: Final = 4 * PERIOD
BLOCK: Final = 64  # numbers, of which one has a payload of each of these lengths:
LENGTHS: Final = ((1, 64), (64, 1_000), (1_000, 8_000))
LONG_BLOCKS: Final = 4  # of so many blocks one has also one of these:
LONG: Final = (8_000, 100_000)
WHOLE_BYTES: Final = 1 << 16  # of a list or a set that is read as a whole, about
LOGGED_MAX: Final = 100  # characters of a word of a log in a history
_SOURCE: Final = 1 << 16  # bytes that payloads are parts of
_HEAD: Final = re.compile(r"0|-?[1-9][0-9]{0,18}")
# Characters of two, three and four bytes, in units of twelve.
_UNITS: Final = ("é漢🙂한", "ß€𝄞あ", "🚀я語ก", "Ωक😀中")


class _Payload(NamedTuple):
    """`length`: in bytes; with `whole`, that of the number and its payload."""

    kind: int
    length: int
    offset: int
    whole: bool = False


class Values:
    """Maps numbers to what is stored for them, and back.

    Of replies each byte is one character, as connections decode them.
    """

    def __init__(self, seed: int = 0, size: int | None = None) -> None:
        """`size`: of every value in bytes, 0 for numbers alone; None for a mixture."""
        self._seed = seed
        self.size = size

    def at_most(self, count: int) -> int:
        """Return how many values a list or a set may get that is read as a whole: `count`, or fewer
        long ones."""
        return min(count, max(4, WHOLE_BYTES // self.size)) if self.size else count

    def stored(self, number: int) -> int | bytes:
        """Return what a command stores for a number."""
        if self._payloads[number % PERIOD] is None:
            return number
        return self._text(number).encode("latin-1")

    def number(self, command: str, reply: Any) -> int | None:
        """Return the number of a stored value; None where there is none. Raises `WrongReply`."""
        if reply is None:
            return None
        known = self._numbers.get(reply) if isinstance(reply, str) else None
        if known is not None:
            return known
        head = _HEAD.match(reply) if isinstance(reply, str) else None
        if head is None:
            raise WrongReply(command, reply, "a value that a client wrote, or nil")
        number = int(head[0])
        if self._payloads[number % PERIOD] is None:
            if len(head[0]) == len(reply):
                return number
        elif reply == self._text(number):
            return number
        raise WrongReply(command, reply, _difference(reply, self._text(number), number))

    def numbers(self, command: str, reply: Any) -> list[int]:
        """Return the numbers of an array of stored values. Raises `WrongReply`."""
        if not isinstance(reply, list):
            raise WrongReply(command, reply, "an array")
        made = [self.number(command, each) for each in reply]
        if None in made:
            raise WrongReply(command, reply, "an array without nil")
        return made  # type: ignore[return-value]

    def in_history(self, log: Iterable[LogEntry]) -> list[LogEntry]:
        """Return the entries of a log as a history has them: with the numbers of values, and with
        the digests of other long words."""
        return [(n, [[self._word(w) for w in words] for words in each]) for n, each in log]

    def _word(self, word: str) -> str:
        head = _HEAD.match(word)
        if head is not None and len(head[0]) < len(word) and word == self._text(int(head[0])):
            return head[0]
        if len(word) <= LOGGED_MAX:
            return word
        return f"{word[:LOGGED_MAX]}… ({len(word)} bytes, sha256 {_digest(word)})"

    def _text(self, number: int) -> str:
        """Return what is stored for a number, a character for each byte."""
        head, payload = str(number), self._payloads[number % PERIOD]
        if payload is None:
            return head
        length = payload.length - len(head) if payload.whole else payload.length
        if length <= 0:
            return head
        return head + self._sources[payload.kind].part(payload.offset, length)

    @cached_property
    def _numbers(self) -> dict[str, int]:
        """The first numbers without a payload, by what is stored for them: most replies are one."""
        return {str(n): n for n in range(KNOWN_AT_ONCE) if self._payloads[n % PERIOD] is None}

    @cached_property
    def _payloads(self) -> Sequence[_Payload | None]:
        """The payloads of the numbers from 0 on."""
        rng = stream(self._seed, "values")
        if self.size is not None:
            return [self._of_size(rng, n) for n in range(PERIOD)]
        made: list[_Payload | None] = [None] * PERIOD
        for block in range(PERIOD // BLOCK):
            lengths = [*LENGTHS, *([] if block % LONG_BLOCKS else [LONG])]
            places = rng.sample(range(block * BLOCK, (block + 1) * BLOCK), len(lengths))
            for i, (place, between) in enumerate(zip(places, lengths, strict=True)):
                kind = (block + block // len(_KINDS) + i) % len(_KINDS)
                made[place] = _Payload(kind, _drawn(rng, *between), _offset(rng))
        return made

    def _of_size(self, rng: random.Random, number: int) -> _Payload | None:
        if not self.size:
            return None
        return _Payload(number % len(_KINDS), self.size, _offset(rng), whole=True)

    @cached_property
    def _sources(self) -> Sequence[_Source]:
        longest = max((p.length for p in self._payloads if p is not None), default=0)
        rng = stream(self._seed, "payloads")
        return [make(rng, longest + _SOURCE) for make in _KINDS]


class _Source(NamedTuple):
    """What payloads of a kind are parts of. `begin`: their first characters, no digit. `unit`: how
    many bytes belong together."""

    begin: str
    text: str
    unit: int = 1

    def part(self, offset: int, length: int) -> str:
        whole_units = (length - len(self.begin)) // self.unit * self.unit
        made = self.begin + self.text[offset : offset + whole_units] if whole_units >= 0 else ""
        return made + "." * (length - len(made))


def _binary(rng: random.Random, length: int) -> _Source:
    return _Source("\x80", _repeated(rng.randbytes(_SOURCE), length))


def _with_nul(rng: random.Random, length: int) -> _Source:
    return _Source("\0", _repeated(_of_alphabet(rng, b"\0\0\0abcdefghijklm"), length))


def _lines(rng: random.Random, length: int) -> _Source:
    """Return lines, some of which look like replies of the protocol."""
    return _Source("\r\n", _repeated(_of_alphabet(rng, b"\r\n\r\n$*+-:10 \tabc"), length))


def _utf8(rng: random.Random, length: int) -> _Source:
    text = "".join(rng.choices(_UNITS, k=_SOURCE // 12)).encode()
    return _Source("é".encode().decode("latin-1"), _repeated(text, length), unit=12)


_KINDS: Final = (_binary, _with_nul, _lines, _utf8)


def _of_alphabet(rng: random.Random, letters: bytes) -> bytes:
    """Return random letters of an alphabet of 16."""
    return rng.randbytes(_SOURCE).translate(letters * 16)


def _repeated(block: bytes, length: int) -> str:
    return (block * (length // len(block) + 1)).decode("latin-1")


def _offset(rng: random.Random) -> int:
    return rng.randrange(_SOURCE // 12) * 12


def _drawn(rng: random.Random, low: int, high: int) -> int:
    """Return a length from `low` to `high`, both included. Each doubling of `low` is equally
    likely; if `high` is such a doubling, that last range consists of `high` alone."""
    least = low << rng.randrange((high // low).bit_length())
    return rng.randint(least, min(2 * least, high))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode("latin-1")).hexdigest()[:12]


def _difference(reply: str, wanted: str, number: int) -> str:
    """Return what was expected instead of a reply, and where that differs."""
    same = next(
        (i for i, (a, b) in enumerate(zip(reply, wanted, strict=False)) if a != b),
        min(len(reply), len(wanted)),
    )
    how = "truncated" if same == len(reply) else f"different from byte {same} on"
    sizes = f"{len(reply)} of {len(wanted)} bytes"
    return (
        f"value {number} as it was written, but the reply is {how} ({sizes}, sha256 "
        f"{_digest(reply)})"
    )
