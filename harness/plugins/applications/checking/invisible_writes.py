"""Identifies the writes that the model cannot verify, because no read shows their effect."""

from collections.abc import Iterable, Sequence
from typing import Final

from harness.plugins.applications.checking.operations import AppOperation

_TTL_WRITES: Final = frozenset(b"EXPIRE EXPIREAT GETEX PERSIST PEXPIRE PEXPIREAT".split())
_TTL_OPTIONS: Final = frozenset(b"EX EXAT PSETEX PX PXAT SETEX".split())
_GROUP_WRITES: Final = frozenset(b"XACK XAUTOCLAIM XCLAIM XGROUP XNACK XREADGROUP XSETID".split())


def may_be_invisible(command: Sequence[bytes]) -> bool:
    """Return whether even reading the whole key may miss the loss of a command.

    No read shows the idempotency records of a stream. The model also accepts consumers that it does
    not expect, because a blocked XREADGROUP creates a consumer even if it then fails.
    """
    names = [arg.upper() for arg in command[:2]]
    return names[0] == b"XIDMPRECORD" or names == [b"XGROUP", b"DELCONSUMER"]


class InvisibleWrites:
    """The commands whose loss the reads of a history would miss.

    The final read lacks TTLs and consumer groups on some servers.
    """

    def __init__(self, operations: Iterable[AppOperation]) -> None:
        reads = {op.value.name for op in operations if op.is_read}
        self.includes_ttls = "PTTL" not in reads
        self._arguments = _TTL_WRITES | _TTL_OPTIONS if self.includes_ttls else frozenset[bytes]()
        self._names = set[bytes]() if "XINFO" in reads else set(_GROUP_WRITES)
        if "HPTTL" not in reads:
            self._names.update(b"H" + name for name in _TTL_WRITES)

    def includes(self, command: Sequence[bytes]) -> bool:
        return (
            may_be_invisible(command)
            or command[0].upper() in self._names
            or not self._arguments.isdisjoint(arg.upper() for arg in (command[0], *command[3:]))
        )
