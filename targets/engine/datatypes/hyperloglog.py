"""HyperLogLog commands, with a string representation that is byte-identical to Redis's.

The string starts with `HYLL`, the encoding and the cached count. The dense encoding has 16384
six-bit registers. The sparse encoding has runs: `00xxxxxx` is x+1 zeros, `01xxxxxx yyyyyyyy` is
x·256+y+1 zeros, and `1vvvvvxx` is x+1 registers of value v+1. The algorithm is from Flajolet et al.
2007, with the estimator of Ertl 2017.

Plain registers would give the same counts, but GET, STRLEN and DUMP expose the string. So runs are
split and merged exactly as in Redis, and the encoding becomes dense at the same element.
"""

import math
import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, Final

from harness.redis.resp import OK, Command, Error, Simple
from targets.engine.execution import Call, Commands
from targets.engine.parsing import quote_for_error
from targets.engine.table import ALL, ONE

COMMANDS: Commands = Commands()

# hash bits that select a register
INDEX_BITS: Final = 14
REGISTERS: Final = 1 << INDEX_BITS
HEADER_BYTES: Final = 16
DENSE, SPARSE = 0, 1
MAX_SPARSE_BYTES: Final = 3000  # hll-sparse-max-bytes, without the header
MAX_SPARSE_VALUE: Final = 32
INVALID = "INVALIDOBJ Corrupted HLL object detected"
NOT_A_HYPERLOGLOG = "WRONGTYPE Key is not a valid HyperLogLog string value."
_NOT_ZERO: Final = re.compile(rb"[^\0]+")
# Selects the first six-bit register of each 32-bit group.
_FIRST_REGISTER_MASK: Final = int.from_bytes(b"\x3f\0\0\0" * (REGISTERS // 4), "little")
_TOP_BITS: Final = int.from_bytes(b"\x80" * REGISTERS)
_ALPHA_INF: Final = 0.721347520444481703680
_MURMUR_MULTIPLIER: Final = 0xC6A4A7935BD1E995
_MASK: Final = (1 << 64) - 1


def murmur64(key: bytes, seed: int = 0xADC83B19) -> int:
    """Return the MurmurHash64A of a key."""
    h = seed ^ (len(key) * _MURMUR_MULTIPLIER & _MASK)
    whole = len(key) & ~7
    for i in range(0, whole, 8):
        k = int.from_bytes(key[i : i + 8], "little") * _MURMUR_MULTIPLIER & _MASK
        k = (k ^ k >> 47) * _MURMUR_MULTIPLIER & _MASK
        h = (h ^ k) * _MURMUR_MULTIPLIER & _MASK
    tail = key[whole:]
    if tail:
        h = (h ^ int.from_bytes(tail, "little")) * _MURMUR_MULTIPLIER & _MASK
    h = (h ^ h >> 47) * _MURMUR_MULTIPLIER & _MASK
    return h ^ h >> 47


def _register_update(element: bytes) -> tuple[int, int]:
    """Return (register index, count) for an element.

    The count is one plus the number of trailing zeros in the hash bits above the index.
    """
    number = murmur64(element)
    index = number & (REGISTERS - 1)
    # The added top bit limits the count if all remaining bits are zero.
    rest = number >> INDEX_BITS | 1 << (64 - INDEX_BITS)
    return index, (rest & -rest).bit_length()


# --- encodings


def _empty_hyperloglog() -> bytes:
    return b"HYLL" + bytes([SPARSE, 0, 0, 0]) + b"\0" * 8 + b"\x7f\xff"


def _is_hyperloglog(value: bytes) -> bool:
    """Return whether a string passes Redis's check for a valid HyperLogLog."""
    if len(value) < HEADER_BYTES or value[:4] != b"HYLL" or value[4] > SPARSE:
        return False
    return value[4] != DENSE or len(value) == HEADER_BYTES + (REGISTERS * 6 + 7) // 8


def _decode_registers(value: bytes) -> bytes:
    """Return all registers; raises `Error` if the encoding is damaged."""
    if value[4] == DENSE:
        return _unpack_dense(value[HEADER_BYTES:])
    found = bytearray()
    body, i = value[HEADER_BYTES:], 0
    while i < len(body):
        byte = body[i]
        if byte & 0x80:
            found += bytes([(byte >> 2 & 0x1F) + 1]) * ((byte & 3) + 1)
        elif byte & 0x40:
            if i + 1 >= len(body):
                raise Error(INVALID)
            found += bytes(((byte & 0x3F) << 8 | body[i + 1]) + 1)
            i += 1
        else:
            found += bytes((byte & 0x3F) + 1)
        i += 1
    if len(found) != REGISTERS:
        raise Error(INVALID)
    return bytes(found)


def _nonzero_registers(registers: bytes | bytearray) -> Iterator[tuple[int, int]]:
    """Yield the index and value of each non-zero register. There are usually few."""
    for run in _NOT_ZERO.finditer(registers):
        yield from enumerate(run[0], run.start())


def _merge_registers(merged: bytearray, registers: bytes) -> None:
    """Raise each register of `merged` to the corresponding value in `registers`, if greater.

    All bytes are compared in one big-integer subtraction, which borrows the top bit of each byte
    where the value in `registers` is greater.
    """
    current, incoming = int.from_bytes(merged), int.from_bytes(registers)
    keep_mask = ((((current | _TOP_BITS) - incoming) & _TOP_BITS) >> 7) * 255
    merged[:] = (current & keep_mask | incoming & ~keep_mask).to_bytes(REGISTERS)


def _unpack_dense(body: bytes) -> bytes:
    """Unpack a dense encoding, which has four registers in three bytes, to one byte each.

    The bits are shifted in one big integer, which avoids a Python loop over the registers.
    """
    spread = bytearray(REGISTERS)
    for i in range(3):
        spread[i::4] = body[i::3]
    number = int.from_bytes(spread, "little")
    found = sum((number & _FIRST_REGISTER_MASK << 6 * i) << 2 * i for i in range(4))
    return found.to_bytes(REGISTERS, "little")


def _encode_dense(header: bytes, registers: Sequence[int]) -> bytes:
    parts = bytearray((REGISTERS * 6 + 7) // 8 + 1)
    for index, value in enumerate(registers):
        at, shift = divmod(index * 6, 8)
        number = value << shift
        parts[at] |= number & 255
        parts[at + 1] |= number >> 8
    return header[:4] + bytes([DENSE]) + header[5:HEADER_BYTES] + bytes(parts[:-1])


class _SparseEncoding:
    """A mutable sparse encoding, as a list of opcodes.

    Attributes:
        firsts: The index of each opcode's first register, followed by the number of registers.
        size: The length of the encoding in bytes.
    """

    def __init__(self, body: bytes) -> None:
        # each opcode: (register value, number of registers, whether it is an XZERO)
        self.codes: list[tuple[int, int, bool]] = []
        self.tail = b""  # a truncated XZERO opcode
        i = 0
        while i < len(body):
            byte = body[i]
            if byte & 0x80:
                self.codes.append(((byte >> 2 & 0x1F) + 1, (byte & 3) + 1, False))
            elif byte & 0x40:
                if i + 1 >= len(body):
                    self.tail = body[i:]
                    break
                self.codes.append((0, ((byte & 0x3F) << 8 | body[i + 1]) + 1, True))
                i += 1
            else:
                self.codes.append((0, (byte & 0x3F) + 1, False))
            i += 1
        self.size = len(body)
        self.firsts = [0, *accumulate(run for _, run, _ in self.codes)]

    def to_bytes(self) -> bytes:
        result = bytearray()
        for value, run, extended in self.codes:
            if value:
                result.append(0x80 | (value - 1) << 2 | run - 1)
            elif extended:
                result += bytes([0x40 | (run - 1) >> 8, (run - 1) & 255])
            else:
                result.append(run - 1)
        return bytes(result) + self.tail

    def raise_register(self, index: int, count: int) -> bool | None:
        """Raise a register to `count`, and return whether it changed.

        Returns None if the result does not fit the sparse encoding, which must then become dense.
        """
        if count > MAX_SPARSE_VALUE:
            return None
        at = bisect_right(self.firsts, index) - 1
        first = self.firsts[at]
        if at == len(self.codes):
            raise Error(INVALID)
        value, run, _ = self.codes[at]
        if value >= count:
            return False
        if run == 1:
            result = [(count, 1, False)]
        else:
            before, after = index - first, first + run - 1 - index
            result = []
            if before:
                result.append(_run_opcode(value, before))
            result.append((count, 1, False))
            if after:
                result.append(_run_opcode(value, after))
        growth = sum(1 + extended for _, _, extended in result) - 1 - self.codes[at][2]
        if growth > 0 and self.size + growth > MAX_SPARSE_BYTES:
            return None
        self.size += growth
        self.codes[at : at + 1] = result
        self.firsts[at : at + 2] = accumulate((run for _, run, _ in result), initial=first)
        self._merge_adjacent_runs(at)
        return True

    def _merge_adjacent_runs(self, at: int) -> None:
        """Merge adjacent runs of equal value, starting at the opcode before index `at`."""
        # Like Redis's hllSparseSet, examine at most five opcodes.
        i, scanned = max(0, at - 1), 0
        while i < len(self.codes) and scanned < 5:
            scanned += 1
            value, run, _ = self.codes[i]
            if value and i + 1 < len(self.codes) and self.codes[i + 1][0] == value:
                total = run + self.codes[i + 1][1]
                if total <= 4:
                    self.codes[i : i + 2] = [(value, total, False)]
                    del self.firsts[i + 1]
                    self.size -= 1
                    continue
            i += 1


def _run_opcode(value: int, run: int) -> tuple[int, int, bool]:
    """Return the opcode for a run of equal registers. More than 64 zeros need an XZERO."""
    return value, run, not value and run > 64


# --- the estimate


def _ertl_tau(x: float) -> float:
    """Return the estimator's correction for saturated registers; hllTau in Redis."""
    if x in (0.0, 1.0):
        return 0.0
    y, z = 1.0, 1 - x
    while True:
        x = math.sqrt(x)
        before = z
        y *= 0.5
        z -= (1 - x) ** 2 * y
        if before == z:
            return z / 3


def _ertl_sigma(x: float) -> float:
    """Return the estimator's correction for zero registers; hllSigma in Redis."""
    if x == 1.0:
        return math.inf
    y, z = 1.0, x
    while True:
        x *= x
        before = z
        z += x * y
        y += y
        if before == z:
            return z


def estimate(registers: bytes | bytearray) -> int:
    """Return the estimated number of distinct elements."""
    raised = registers.translate(None, b"\0")  # only the non-zero registers, which are usually few
    histogram = [REGISTERS - len(raised), *(raised.count(value) for value in range(1, 64))]
    m = float(REGISTERS)
    z = m * _ertl_tau((m - histogram[64 - INDEX_BITS + 1]) / m)
    for j in range(64 - INDEX_BITS, 0, -1):
        z = (z + histogram[j]) * 0.5
    z += m * _ertl_sigma(histogram[0] / m)
    return _round_half_up(_ALPHA_INF * m * m / z)


def _round_half_up(number: float) -> int:
    """Round half away from zero, as llroundl does."""
    return math.floor(number + 0.5)


# --- commands


def _lookup_hyperloglog(call: Call, key: bytes) -> bytes | None:
    value: bytes | None = call.lookup_typed(key, bytes)
    if value is not None and not _is_hyperloglog(value):
        raise Error(NOT_A_HYPERLOGLOG)
    return value


def _apply_updates(value: bytes, updates: Iterable[tuple[int, int]]) -> bytes | None:
    """Apply (register, count) updates; None if nothing changed. The cached count is untouched."""
    remaining, changed = iter(updates), False
    if value[4] == SPARSE:
        sparse = _SparseEncoding(value[HEADER_BYTES:])
        for update in remaining:
            raised = sparse.raise_register(*update)
            if raised is None:
                value = _encode_dense(
                    value[:HEADER_BYTES],
                    _decode_registers(value[:HEADER_BYTES] + sparse.to_bytes()),
                )
                remaining = chain([update], remaining)
                break
            changed = changed or raised
        else:
            return value[:HEADER_BYTES] + sparse.to_bytes() if changed else None
    body = bytearray(value[HEADER_BYTES:] + b"\0")
    for index, count in remaining:
        at, shift = divmod(index * 6, 8)
        pair = body[at] | body[at + 1] << 8
        if pair >> shift & 63 < count:
            pair = pair & ~(63 << shift) | count << shift
            body[at], body[at + 1], changed = pair & 255, pair >> 8 & 255, True
    return value[:HEADER_BYTES] + bytes(body[:-1]) if changed else None


def _invalidate_cached_count(value: bytes) -> bytes:
    """Mark the cached count as stale, leaving its other bits unchanged."""
    return value[:15] + bytes([value[15] | 0x80]) + value[16:]


@COMMANDS.command("PFADD", -2, "write denyoom fast", ONE)
def _pfadd(call: Call, cmd: Command) -> Any:
    value = _lookup_hyperloglog(call, cmd[1])
    raised = _apply_updates(value or _empty_hyperloglog(), map(_register_update, cmd[2:]))
    if raised is None and value is not None:
        return 0
    call.put(cmd[1], _invalidate_cached_count(raised or _empty_hyperloglog()))
    return 1


@COMMANDS.command("PFCOUNT", -2, "readonly", ALL)
def _pfcount(call: Call, cmd: Command) -> Any:
    if len(cmd) > 2:
        merged = bytearray(REGISTERS)
        for key in cmd[1:]:
            value = _lookup_hyperloglog(call, key)
            if value is not None:
                _merge_registers(merged, _decode_registers(value))
        return estimate(merged)
    value = _lookup_hyperloglog(call, cmd[1])
    if value is None:
        return 0
    if not value[15] & 0x80:
        return int.from_bytes(value[8:16], "little")
    count = estimate(_decode_registers(value))
    if call.expiring:  # a primary caches the count, and propagates this command
        call.put(cmd[1], value[:8] + count.to_bytes(8, "little") + value[16:])
    return count


@COMMANDS.command("PFMERGE", -2, "write denyoom", ALL)
def _pfmerge(call: Call, cmd: Command) -> Any:
    merged = bytearray(REGISTERS)
    dense = False
    for key in cmd[1:]:
        value = _lookup_hyperloglog(call, key)
        if value is not None:
            dense = dense or value[4] == DENSE
            _merge_registers(merged, _decode_registers(value))
    result = _lookup_hyperloglog(call, cmd[1]) or _empty_hyperloglog()
    if dense and result[4] == SPARSE:
        result = _encode_dense(result[:HEADER_BYTES], _decode_registers(result))
    call.put(
        cmd[1],
        _invalidate_cached_count(_apply_updates(result, _nonzero_registers(merged)) or result),
    )
    return OK


# --- debugging commands

DEBUG_COMMANDS: Commands = Commands()


@DEBUG_COMMANDS.command("PFDEBUG", 3, "write denyoom admin", (2, 2, 1))
def _pfdebug(call: Call, cmd: Command) -> Any:
    what, value = cmd[1].upper(), _lookup_hyperloglog(call, cmd[2])
    if value is None:
        raise Error("ERR The specified key does not exist")
    sparse = value[4] == SPARSE
    if what == b"ENCODING":
        return Simple(b"sparse" if sparse else b"dense")
    if what == b"DECODE":
        if not sparse:
            raise Error("ERR HLL encoding is not sparse")
        return b" ".join(
            b"v:%d,%d" % (count, run) if count else b"%s:%d" % (b"Z" if long else b"z", run)
            for count, run, long in _SparseEncoding(value[HEADER_BYTES:]).codes
        )
    if what not in (b"GETREG", b"TODENSE"):
        raise Error(f"ERR Unknown PFDEBUG subcommand '{quote_for_error(cmd[1])}'")
    registers = _decode_registers(value)
    if sparse:
        call.put(cmd[2], _encode_dense(value[:HEADER_BYTES], registers))
    return list(registers) if what == b"GETREG" else int(sparse)


@DEBUG_COMMANDS.command("PFSELFTEST", 1, "admin")
def _pfselftest(call: Call, cmd: Command) -> Any:
    """Check that both encodings yield the same registers, and that the estimate is within 5 %."""
    updates = [_register_update(b"%d" % i) for i in range(1000)]
    both = _empty_hyperloglog(), _encode_dense(_empty_hyperloglog(), bytes(REGISTERS))
    sparse, dense = (_decode_registers(_apply_updates(each, updates) or each) for each in both)
    if sparse != dense:
        raise Error("TESTFAILED dense/sparse disagree")
    return OK if abs(estimate(dense) - 1000) <= 50 else Error("TESTFAILED Too big error")
