"""The state of a connection as its client knows it.

This differs from the server's view in `sessions`: a client still relies on its WATCH and its queued
commands until it has received the reply to EXEC.
"""

import re
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, NamedTuple

from harness.plugins.applications.history.session_continuity import StateKind
from harness.redis.command_table import COMMANDS, HASH_FIELDS, REMOVALS, KeySpec
from harness.redis.resp import Command

# Connections that break together are replaced within this time of each other.
RECONNECT_SPREAD_NS: Final = 1_000_000_000
MAX_UPDATES: Final = 16
MAX_PATTERN_BYTES: Final = 200
WRITES: Final = frozenset(name.encode() for name in COMMANDS.named("write"))
REMOVING: Final = frozenset(name.encode() for name in REMOVALS)
_FIELDS: Final = {name.encode(): positions for name, positions in HASH_FIELDS.items()}
_SINGLE_KEY: Final = frozenset(n.encode() for n, c in COMMANDS.items() if c.keys == (KeySpec(),))
_IDENTIFIER: Final = re.compile(rb"(?=[A-Za-z_-]*[\dA-Z])[\w-]{20,}|[0-9a-f-]{8,}|\d+")


class Write(NamedTuple):
    """The name of a command that may write, one of its keys, and the hash fields that it names."""

    name: bytes
    key: bytes
    fields: tuple[bytes, ...]


# Identifies a transaction in the application's code: its commands, each with a key pattern.
Signature = frozenset[tuple[bytes, bytes]]
# Distinguishes transactions with one signature by the patterns of their hash fields.
Layout = tuple[Signature, frozenset[bytes]]


class Update(NamedTuple):
    """A write to a key that another connection watches."""

    key: bytes
    connection: int
    called: int
    returned: int


@dataclass(slots=True, eq=False)
class ClientState:
    """What a client has set up on one connection.

    Attributes:
        last_reply: When the client last received a reply.
        broken: The server or the network ended the connection, or the client did after a failure.
        first_database: The database that the handshake selected, which a library restores.
        written: The database in which each key pattern was last written.
        untracked: The databases in which it wrote key patterns beyond the size limit.
        watched: For each watched key, when it was watched or last read.
        read_fields: For each watched key, the hash fields that were read; None is the whole key.
        reads: When this connection last read the keys that other connections watch.
        updates: The latest writes of other connections to the watched keys.
        queued: The writes of the open transaction; None outside a transaction.
        uses_watch: The connection has sent WATCH.
        had_tracking: The connection has turned CLIENT TRACKING on at some time.
        last_transaction: When the latest transaction ended.
        rewatched: When a later connection first watched one of the watched keys again.
        subscriptions: The channels and patterns; after a break, those that nobody has renewed.
    """

    number: int
    opened: int
    last_reply: int
    ended: int | None = None
    broken: bool = False
    first_database: int | None = None
    written: dict[bytes, int] = field(default_factory=dict)
    untracked: set[int] = field(default_factory=set)
    watched: dict[bytes, int] = field(default_factory=dict)
    watched_database: int = 0
    read_fields: dict[bytes, set[bytes | None]] = field(default_factory=dict)
    reads: dict[bytes, int] = field(default_factory=dict)
    updates: deque[Update] = field(default_factory=lambda: deque(maxlen=MAX_UPDATES))
    queued: list[Write] | None = None
    uses_watch: bool = False
    had_tracking: bool = False
    last_transaction: int = 0
    rewatched: int | None = None
    subscriptions: set[bytes] = field(default_factory=set)
    renewed_by: ClientState | None = None

    def depends_on(self, write: Write) -> bool:
        """Return whether a write to a watched key may change what the client has read."""
        read = self.read_fields.get(write.key, {None})
        return not write.fields or None in read or self.has_read_field_of(write)

    def has_read_field_of(self, write: Write) -> bool:
        return not self.read_fields.get(write.key, set()).isdisjoint(write.fields)


class Suspicion(NamedTuple):
    """An act of `new` that the state of `old` would have prevented; see `LostState`.

    Attributes:
        precedents: Counts, at the end of the recording, the signs that the act was deliberate.
    """

    kind: StateKind
    old: ClientState
    new: ClientState
    time: int
    what: str
    harmed: bool
    precedents: Callable[[], int] = lambda: 0


def fields_of(name: bytes, words: Command) -> tuple[bytes, ...]:
    return tuple(words[_FIELDS[name]]) if name in _FIELDS else ()


def writes_of(name: bytes, words: Command) -> list[Write]:
    return [Write(name, key, fields_of(name, words)) for key in keys_of(name, words)]


def keys_of(name: bytes, words: Command) -> Sequence[bytes]:
    if name in _SINGLE_KEY:
        return words[1:2]
    return [words[at] for at in COMMANDS.find(words).key_positions(words)]


@lru_cache(maxsize=4096)
def pattern_of(key: bytes) -> bytes:
    """Return a key without its numbers and identifiers: `order:17` becomes `order:*`."""
    return _IDENTIFIER.sub(b"*", key[:MAX_PATTERN_BYTES])


def signature_of(writes: Sequence[Write]) -> Signature:
    return frozenset((write.name, pattern_of(write.key)) for write in writes)


def layout_of(writes: Sequence[Write]) -> Layout:
    fields = frozenset(pattern_of(each) for write in writes for each in write.fields)
    return signature_of(writes), fields
