"""The limits within which a round generates commands."""

from collections.abc import Iterable

import msgspec

Command = tuple[bytes, ...]
# Commands that belong together, such as MULTI ... EXEC. No step leaves a transaction open.
Step = tuple[Command, ...]


class Scope(msgspec.Struct, frozen=True):
    """The keys, databases and commands that a round may use.

    Attributes:
        prefix: The start of every key. In a cluster, it must contain a hash tag.
        owned: Whether the harness started the server. Otherwise, commands affect only the round's
            keys, in the connection's database.
        databases: The number of databases to use, if the server is owned and not a cluster.
        excluded: Commands, such as `XGROUP SETID`, and options, such as `BITFIELD FAIL`.
        short_ttls: Whether keys and fields may expire during the round.
        dense: Whether to favor small values, boundary arguments, absent keys and reads.
    """

    prefix: bytes
    owned: bool = False
    databases: int = 1
    cluster: bool = False
    excluded: frozenset[str] = frozenset()
    short_ttls: bool = True
    dense: bool = False


class Exclusions:
    """Commands and options in the syntax of `Scope.excluded`."""

    def __init__(self, entries: Iterable[str]) -> None:
        self._options: dict[bytes, list[set[bytes]]] = {}
        for name, *options in (entry.encode().split() for entry in entries):
            self._options.setdefault(name, []).append(set(options))

    def has(self, command: Command) -> bool:
        return command[0] in self._options and any(
            options.issubset(map(bytes.upper, command)) for options in self._options[command[0]]
        )
