"""The digest that Redis 8.4 compares in IFDEQ and IFDNE: XXH3 with 64 bits and no seed."""

from __future__ import annotations

from typing import Final

MAX_LENGTH: Final = 240  # longer values use another algorithm, which is not implemented
_MASK: Final = (1 << 64) - 1
_SECRET: Final = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff"
    "7221b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46"
    "a9deacd8a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3"
)


def xxh3_64(value: bytes) -> int:
    """Return the digest of a value of at most MAX_LENGTH bytes."""
    size = len(value)
    if size == 0:
        return _xxh64_avalanche(_read_little_endian(_SECRET, 56) ^ _read_little_endian(_SECRET, 64))
    if size <= 3:
        packed = value[0] << 16 | value[size >> 1] << 24 | value[-1] | size << 8
        return _xxh64_avalanche(
            packed ^ _read_little_endian(_SECRET, 0, 4) ^ _read_little_endian(_SECRET, 4, 4)
        )
    if size <= 8:
        h = _read_little_endian(value, size - 4, 4) + (_read_little_endian(value, 0, 4) << 32)
        h ^= _read_little_endian(_SECRET, 8) ^ _read_little_endian(_SECRET, 16)
        h = (h ^ (h << 49 | h >> 15) ^ (h << 24 | h >> 40)) * 0x9FB21C651E98DF25 & _MASK
        h = (h ^ ((h >> 35) + size)) * 0x9FB21C651E98DF25 & _MASK
        return h ^ h >> 28
    if size <= 16:
        low = (
            _read_little_endian(value, 0)
            ^ _read_little_endian(_SECRET, 24)
            ^ _read_little_endian(_SECRET, 32)
        )
        high = (
            _read_little_endian(value, size - 8)
            ^ _read_little_endian(_SECRET, 40)
            ^ _read_little_endian(_SECRET, 48)
        )
        swapped = int.from_bytes(low.to_bytes(8, "little"), "big")
        return _xxh3_avalanche(size + swapped + high + _fold_128_to_64(low * high))
    h = size * 0x9E3779B185EBCA87
    if size <= 128:
        for at in range(0, (size + 1) // 2, 16):
            h += _mix_16_bytes(value, at, 2 * at) + _mix_16_bytes(
                value, size - 16 - at, 2 * at + 16
            )
        return _xxh3_avalanche(h)
    h = _xxh3_avalanche(h + sum(_mix_16_bytes(value, at, at) for at in range(0, 128, 16)))
    h += sum(_mix_16_bytes(value, at, at - 125) for at in range(128, size - 15, 16))
    return _xxh3_avalanche(h + _mix_16_bytes(value, size - 16, 119))


def _read_little_endian(data: bytes, at: int, size: int = 8) -> int:
    return int.from_bytes(data[at : at + size], "little")


def _fold_128_to_64(product: int) -> int:
    return product >> 64 ^ product & _MASK


def _mix_16_bytes(value: bytes, at: int, secret_at: int) -> int:
    low, high = (
        _read_little_endian(value, at + i) ^ _read_little_endian(_SECRET, secret_at + i)
        for i in (0, 8)
    )
    return _fold_128_to_64(low * high)


def _xxh3_avalanche(h: int) -> int:
    h &= _MASK
    h = (h ^ h >> 37) * 0x165667919E3779F9 & _MASK
    return h ^ h >> 32


def _xxh64_avalanche(h: int) -> int:
    h = (h ^ h >> 33) * 0xC2B2AE3D27D4EB4F & _MASK
    h = (h ^ h >> 29) * 0x165667B19E3779F9 & _MASK
    return h ^ h >> 32
