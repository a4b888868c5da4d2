"""The checksum of RDB files and DUMP payloads."""

from typing import Final

import anycrc

_CRC: Final = anycrc.Model("CRC64-REDIS")


def crc64(data: bytes, before: int = 0) -> int:
    """Return Redis's CRC-64 of `data`, continuing from the checksum `before`."""
    found: int = _CRC.calc(data, before)
    return found
