"""Maps the numbers in a history to the bytes that are stored on the server, and back.

Workloads write small unique numbers, which keep histories short and easy to check. Real values are
longer and often binary, so some numbers are stored with a payload that the seed determines: 17 may
be stored as `17`, and 18 as `18` followed by 3,000 binary bytes. A reply maps back to its number
only if every byte matches. A truncated, swapped or corrupted value raises `WrongReply`.

Payloads are slices of a few buffers that are generated once, because seeding a random stream for
each payload takes longer than the operation.
"""

import hashlib
import random
import re
from collections.abc import Iterable, Sequence
from functools import cached_property, lru_cache
from typing import Any, Final, NamedTuple

from harness.client import WrongReply
from harness.history.events import LogEntry
from harness.random_streams import stream

PERIOD: Final = 1024  # the numbers n and n + PERIOD are stored with the same suffix of extra bytes
CACHED_NUMBERS: Final = 4 * PERIOD
# Among each BLOCK consecutive numbers, one is stored with a suffix from each range of sizes in
# PAYLOAD_LENGTHS.
BLOCK: Final = 64
PAYLOAD_LENGTHS: Final = ((1, 64), (64, 1_000), (1_000, 8_000))
LONG_PAYLOAD_EVERY_BLOCKS: Final = 4
LONG_PAYLOAD_LENGTH: Final = (8_000, 100_000)
COLLECTION_BYTES: Final = 1 << 16  # approximate size limit of a list or set that is read in full
MAX_LOGGED_CHARS: Final = 100  # per argument of a log entry in a history
_SOURCE_BYTES: Final = 1 << 16  # size of the buffers that payloads are sliced from
_LEADING_NUMBER: Final = re.compile(r"0|-?[1-9][0-9]{0,18}")
# UTF-8 characters of two, three and four bytes, in groups of twelve bytes.
_UTF8_UNITS: Final = ("é漢🙂한", "ß€𝄞あ", "🚀я語ก", "Ωक😀中")


class _Payload(NamedTuple):
    """The suffix that follows a number in its stored value.

    Attributes:
        kind: An index into `_KINDS`.
        length: The size in bytes.
        offset: The start of the slice in the `_PayloadBuffer` of that kind.
        whole: Whether `length` includes the digits of the number.
    """

    kind: int
    length: int
    offset: int
    whole: bool = False


class Values:
    """Maps numbers to their stored values, and back.

    Replies are Latin-1 strings with one character per byte, as connections decode them.
    """

    def __init__(self, seed: int = 0, size: int | None = None) -> None:
        """Create the mapping for one run.

        Args:
            seed: Determines the payloads.
            size: The size of every value in bytes: 0 for bare numbers, None for mixed sizes.
        """
        self._seed = seed
        self.size = size
        # The recently read numbers without a suffix, because lists and sets repeat them.
        self._bare_number_by_text: dict[str, int] = {}

    def cap_collection_size(self, count: int) -> int:
        """Return `count`, reduced so that a collection of large values can be read in full."""
        return min(count, max(4, COLLECTION_BYTES // self.size)) if self.size else count

    def stored(self, number: int) -> int | bytes:
        """Return the value to store for a number."""
        if self._payloads[number % PERIOD] is None:
            return number
        return self._stored_text(number).encode("latin-1")

    def padding(self, number: int) -> int:
        """Return how many bytes follow a number in its stored value."""
        return len(self._stored_text(number)) - len(str(number))

    def number(self, command: str, reply: Any) -> int | None:
        """Return the number that a stored value encodes, or None for nil. Raises `WrongReply`."""
        if reply is None:
            return None
        known = self._bare_number_by_text.get(reply) if isinstance(reply, str) else None
        if known is not None:
            return known
        head = _LEADING_NUMBER.match(reply) if isinstance(reply, str) else None
        if head is None:
            raise WrongReply(command, reply, "a value that a client wrote, or nil")
        number = int(head[0])
        if self._payloads[number % PERIOD] is None:
            if len(head[0]) == len(reply):
                if len(self._bare_number_by_text) >= CACHED_NUMBERS:
                    self._bare_number_by_text.clear()
                self._bare_number_by_text[reply] = number
                return number
        elif reply == self._stored_text(number):
            return number
        raise WrongReply(
            command, reply, _describe_difference(reply, self._stored_text(number), number)
        )

    def numbers(self, command: str, reply: Any) -> list[int]:
        """Return the numbers of an array of stored values. Raises `WrongReply`."""
        if not isinstance(reply, list):
            raise WrongReply(command, reply, "an array")
        decoded = [self.number(command, each) for each in reply]
        if None in decoded:
            raise WrongReply(command, reply, "an array without nil")
        return decoded  # type: ignore[return-value]

    def shorten_log_entries(self, log: Iterable[LogEntry]) -> list[LogEntry]:
        """Shorten the entries of the database's transaction log for the history.

        A value that the workload wrote is replaced by the number that it encodes, and any other
        long argument by its prefix, size and digest.
        """
        return [
            (n, [[self._shorten_argument(w) for w in command] for command in each])
            for n, each in log
        ]

    def _shorten_argument(self, argument: str) -> str:
        head = _LEADING_NUMBER.match(argument)
        if (
            head is not None
            and len(head[0]) < len(argument)
            and argument == self._stored_text(int(head[0]))
        ):
            return head[0]
        if len(argument) <= MAX_LOGGED_CHARS:
            return argument
        return f"{argument[:MAX_LOGGED_CHARS]}… ({len(argument)} bytes, sha256 {_digest(argument)})"

    def _stored_text(self, number: int) -> str:
        """Return the stored value of a number as a Latin-1 string."""
        head, payload = str(number), self._payloads[number % PERIOD]
        if payload is None:
            return head
        length = payload.length - len(head) if payload.whole else payload.length
        if length <= 0:
            return head
        return head + self._payload_buffers[payload.kind].slice_payload(payload.offset, length)

    @cached_property
    def _payloads(self) -> Sequence[_Payload | None]:
        """The suffix stored after each number below `PERIOD`, or None if it has none."""
        rng = stream(self._seed, "values")
        if self.size is not None:
            return [self._fixed_size_payload(rng, n) for n in range(PERIOD)]
        payloads: list[_Payload | None] = [None] * PERIOD
        for block in range(PERIOD // BLOCK):
            lengths = [
                *PAYLOAD_LENGTHS,
                *([] if block % LONG_PAYLOAD_EVERY_BLOCKS else [LONG_PAYLOAD_LENGTH]),
            ]
            positions = rng.sample(range(block * BLOCK, (block + 1) * BLOCK), len(lengths))
            for i, (position, bounds) in enumerate(zip(positions, lengths, strict=True)):
                kind = (block + block // len(_KINDS) + i) % len(_KINDS)
                payloads[position] = _Payload(
                    kind, _random_length(rng, *bounds), _random_offset(rng)
                )
        return payloads

    def _fixed_size_payload(self, rng: random.Random, number: int) -> _Payload | None:
        if not self.size:
            return None
        return _Payload(number % len(_KINDS), self.size, _random_offset(rng), whole=True)

    @cached_property
    def _payload_buffers(self) -> Sequence[_PayloadBuffer]:
        longest = max((p.length for p in self._payloads if p is not None), default=0)
        return _make_payload_buffers(self._seed, longest + _SOURCE_BYTES)


class _PayloadBuffer(NamedTuple):
    """A buffer from which the suffixes ("payloads") of stored values are sliced.

    There is one buffer for each kind of content, such as binary or UTF-8.

    Attributes:
        begin: The prefix of every payload. It is not a digit, so it ends the number.
        unit: Slices are multiples of this many bytes, so that characters stay intact.
    """

    begin: str
    text: str
    unit: int = 1

    def slice_payload(self, offset: int, length: int) -> str:
        """Return a payload of exactly `length` bytes, padded with dots after the last whole
        unit."""
        whole_units = (length - len(self.begin)) // self.unit * self.unit
        payload = self.begin + self.text[offset : offset + whole_units] if whole_units >= 0 else ""
        return payload + "." * (length - len(payload))


def _binary_buffer(rng: random.Random, length: int) -> _PayloadBuffer:
    return _PayloadBuffer("\x80", _repeat_to_length(rng.randbytes(_SOURCE_BYTES), length))


def _nul_byte_buffer(rng: random.Random, length: int) -> _PayloadBuffer:
    return _PayloadBuffer(
        "\0", _repeat_to_length(_random_bytes_from(rng, b"\0\0\0abcdefghijklm"), length)
    )


def _resp_like_buffer(rng: random.Random, length: int) -> _PayloadBuffer:
    """Return a buffer of random lines, some of which resemble RESP replies."""
    return _PayloadBuffer(
        "\r\n", _repeat_to_length(_random_bytes_from(rng, b"\r\n\r\n$*+-:10 \tabc"), length)
    )


def _utf8_buffer(rng: random.Random, length: int) -> _PayloadBuffer:
    text = "".join(rng.choices(_UTF8_UNITS, k=_SOURCE_BYTES // 12)).encode()
    return _PayloadBuffer("é".encode().decode("latin-1"), _repeat_to_length(text, length), unit=12)


_KINDS: Final = (_binary_buffer, _nul_byte_buffer, _resp_like_buffer, _utf8_buffer)


@lru_cache(maxsize=1)  # a run and each check of its history need the same buffers
def _make_payload_buffers(seed: int, length: int) -> Sequence[_PayloadBuffer]:
    rng = stream(seed, "payloads")
    return [make(rng, length) for make in _KINDS]


def _random_bytes_from(rng: random.Random, alphabet: bytes) -> bytes:
    """Return random bytes from an alphabet, which must have exactly 16 entries."""
    return rng.randbytes(_SOURCE_BYTES).translate(alphabet * 16)


def _repeat_to_length(block: bytes, length: int) -> str:
    return (block * (length // len(block) + 1)).decode("latin-1")


def _random_offset(rng: random.Random) -> int:
    # A multiple of 12, so that a slice of the UTF-8 buffer starts at a character boundary.
    return rng.randrange(_SOURCE_BYTES // 12) * 12


def _random_length(rng: random.Random, low: int, high: int) -> int:
    """Return a random length from `low` to `high` inclusive, on a roughly logarithmic scale.

    The ranges that start at `low`, 2 * `low`, 4 * `low` and so on are equally likely. If one of
    these ranges starts at `high`, it consists of `high` alone.
    """
    start = low << rng.randrange((high // low).bit_length())
    return rng.randint(start, min(2 * start, high))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode("latin-1")).hexdigest()[:12]


def _describe_difference(reply: str, expected: str, number: int) -> str:
    """Describe the expected value, and where the reply differs from it."""
    common_prefix_length = next(
        (i for i, (a, b) in enumerate(zip(reply, expected, strict=False)) if a != b),
        min(len(reply), len(expected)),
    )
    how = (
        "truncated"
        if common_prefix_length == len(reply)
        else f"different from byte {common_prefix_length} on"
    )
    sizes = f"{len(reply)} of {len(expected)} bytes"
    return (
        f"value {number} as it was written, but the reply is {how} ({sizes}, sha256 "
        f"{_digest(reply)})"
    )
