"""Listpacks: Redis' serialisation of short lists of strings and integers (its listpack.c).

Layout: total bytes (4), number of elements (2), the elements, 0xFF. Each element ends with its own
length, so that a listpack can be read backwards.
"""

from collections.abc import Iterable

Element = bytes | int
HEADER_BYTES = 6


def _encode_backlen(size: int) -> bytes:
    """Encode a length in groups of seven bits, to be read from the right."""
    groups = [size & 127]
    while size := size >> 7:
        groups.append(size & 127)
    return bytes([groups[-1], *(g | 128 for g in groups[-2::-1])])


def _encode_integer(n: int) -> bytes:
    if 0 <= n <= 127:
        return bytes([n])
    if -4096 <= n <= 4095:
        n &= 0x1FFF
        return bytes([0xC0 | n >> 8, n & 255])
    for code, size in ((0xF1, 2), (0xF2, 3), (0xF3, 4), (0xF4, 8)):
        if -(1 << 8 * size - 1) <= n < 1 << 8 * size - 1:
            return bytes([code]) + n.to_bytes(size, "little", signed=True)
    raise ValueError(f"cannot encode the integer {n} in a listpack: it has more than 64 bits")


def as_integer(item: bytes) -> int | None:
    """Parse a string that is the canonical decimal form of a 64-bit integer; None otherwise."""
    if len(item) > 20 or not item.removeprefix(b"-").isdigit():
        return None
    n = int(item)
    return n if b"%d" % n == item and -(1 << 63) <= n < 1 << 63 else None


def encode_element(item: Element) -> bytes:
    """Encode one element; strings that are canonical integers are stored as integers."""
    number = as_integer(item) if isinstance(item, bytes) else item
    if number is not None:
        body = _encode_integer(number)
    else:
        assert isinstance(item, bytes)
        size = len(item)
        if size < 64:
            head = bytes([0x80 | size])
        elif size < 4096:
            head = bytes([0xE0 | size >> 8, size & 255])
        else:
            head = b"\xf0" + size.to_bytes(4, "little")
        body = head + item
    return body + _encode_backlen(len(body))


def pack(items: Iterable[Element]) -> bytes:
    """Return a listpack of elements."""
    elements = [encode_element(item) for item in items]
    body = b"".join(elements)
    # A count of 65535 means "unknown": a reader must then count the elements itself.
    total, count = HEADER_BYTES + len(body) + 1, min(len(elements), 65535)
    return total.to_bytes(4, "little") + count.to_bytes(2, "little") + body + b"\xff"


def unpack(data: bytes) -> list[bytes]:
    """Return the elements as strings; raises ValueError or IndexError for malformed data."""
    if len(data) < HEADER_BYTES + 1 or int.from_bytes(data[:4], "little") != len(data):
        raise ValueError("invalid listpack: its header does not match its length")
    items: list[bytes] = []
    i = HEADER_BYTES
    while data[i] != 0xFF:
        item, size = _read_element(data, i)
        items.append(item)
        i += size + len(_encode_backlen(size))
        if i >= len(data):
            raise ValueError("invalid listpack: the end byte is missing")
    return items


def _read_element(data: bytes, i: int) -> tuple[bytes, int]:
    """Return the element at `i` as a string, and its encoded size without the trailing length."""
    code = data[i]
    if code < 0x80:
        return b"%d" % code, 1
    if code < 0xC0:
        return _read_string(data, i + 1, code & 63), 1 + (code & 63)
    if code < 0xE0:
        n = (code & 31) << 8 | data[i + 1]
        return b"%d" % (n - 8192 if n & 4096 else n), 2
    if code < 0xF0:
        size = (code & 15) << 8 | data[i + 1]
        return _read_string(data, i + 2, size), 2 + size
    if code == 0xF0:
        size = int.from_bytes(data[i + 1 : i + 5], "little")
        return _read_string(data, i + 5, size), 5 + size
    if code <= 0xF4:
        size = (2, 3, 4, 8)[code - 0xF1]
        n = int.from_bytes(data[i + 1 : i + 1 + size], "little", signed=True)
        return b"%d" % n, 1 + size
    raise ValueError(f"invalid listpack: an element has the unknown encoding {code:#x}")


def _read_string(data: bytes, i: int, size: int) -> bytes:
    if i + size >= len(data):
        raise ValueError("a truncated listpack element")
    return data[i : i + size]
