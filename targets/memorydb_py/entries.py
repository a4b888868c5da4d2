"""The entries of a shard's log, and the checks that run while they are replayed.

A data entry is a list of replicated write commands ("effects"), each a list of bytes, which are
applied together. The other entries record leadership changes and slot migrations; in the log they
are lists that begin with a number.
"""

import zlib
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from harness.redis.resp import Error
from targets.engine.protocol import Outcome
from targets.memorydb_py.log.interface import Batch


class Leader(NamedTuple):
    """A leadership entry: a node has become the primary.

    Attributes:
        nonce: A random number that makes the entry unique. Competing leadership entries have the
            same id, and the log treats an entry with the same id and bytes as a retry.
        version: The engine version of the entries that the node will append.
        lease_ms: The lease duration; 0 if the writer's version does not record it.
        slots: The shard's slot ranges, as text. Only the first primary sets this.
    """

    node: str
    nonce: int
    version: int
    lease_ms: int = 0
    slots: str | None = None


class Renew(NamedTuple):
    """A lease renewal by the primary.

    Attributes:
        checksum: The running checksum of all earlier batches.
        lease_ms: The lease duration; 0 if the writer's version does not record it.
    """

    checksum: int
    lease_ms: int = 0


class Release(NamedTuple):
    """A lease release: the primary has stopped serving.

    Attributes:
        successor: The node that may campaign at once, without waiting for the lease to expire, or
            None.
    """

    successor: str | None


# --- slot migration (docs/design/slot-migration.md); each entry's first field names the migration


class Export(NamedTuple):
    """Source shard: starts migrating `slots`, given as text, to the shard `target`."""

    move: str
    target: str
    slots: str


class Copied(NamedTuple):
    """Source shard: the current values of some keys, as encoded commands that recreate them."""

    move: str
    commands: list[bytes]


class Commit(NamedTuple):
    """Source shard: the commit point, after which the target shard owns the slots."""

    move: str


class Abort(NamedTuple):
    """Source shard: aborts the migration and keeps the slots."""

    move: str


class Closed(NamedTuple):
    """Source shard: the target shard serves the slots and no longer needs the source's log."""

    move: str


class Import(NamedTuple):
    """Target shard: starts importing slots. `after` is the position of the source's `Export`."""

    move: str
    source: str
    after: int
    slots: str


class Received(NamedTuple):
    """Target shard: keys and writes received from the source's log, up to position `upto`.

    `parts` holds those keys and writes, encoded by `encode_parts`.
    """

    move: str
    upto: int
    parts: list[bytes]


class Own(NamedTuple):
    """Target shard: the source has committed the migration, so this shard owns the slots."""

    move: str


class Drop(NamedTuple):
    """Target shard: the source has aborted the migration."""

    move: str


Effects = Sequence[Sequence[bytes]]
# A piece of migrated data: (whether the commands recreate copied keys, the commands). Commands that
# do not recreate keys are clients' writes, forwarded from the source shard.
MigratedPart = tuple[bool, Effects]
LeadershipEntry = Leader | Renew | Release
MigrationEntry = Export | Copied | Commit | Abort | Closed | Import | Received | Own | Drop
ControlEntry = LeadershipEntry | MigrationEntry
Entry = Effects | ControlEntry
# An entry's index in this tuple is its type number in the log, so the order must never change.
_CONTROL_TYPES: tuple[type[ControlEntry], ...] = (
    Leader,
    Renew,
    Release,
    Export,
    Copied,
    Commit,
    Abort,
    Closed,
    Import,
    Received,
    Own,
    Drop,
)
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[list[list[bytes] | int | str | None]])
_command_decoder = msgspec.msgpack.Decoder(list[bytes])
_part_decoder = msgspec.msgpack.Decoder(tuple[bool, list[list[bytes]]])


class UndecodableBatch(Exception):
    """A payload that is not a list of entries of this or an earlier version."""


def encode(entries: Sequence[Sequence[Any]]) -> bytes:
    """Encode a batch of log entries.

    Each entry is a list of write commands, or a leadership or migration entry as `control_fields`
    returns it.
    """
    return _encoder.encode(entries)


def control_fields(entry: ControlEntry) -> list[Any]:
    """Return a leadership or migration entry as a list: type number, then fields."""
    return [_CONTROL_TYPES.index(type(entry)), *entry]


def encode_control(entry: ControlEntry) -> bytes:
    """Encode a batch that consists of one leadership or migration entry."""
    return _encoder.encode([control_fields(entry)])


def encode_commands(commands: Effects) -> list[bytes]:
    """Encode commands for the `commands` field of a `Copied` entry."""
    return [_encoder.encode(command) for command in commands]


def decode_commands(encoded: Sequence[bytes]) -> Effects:
    """Decode the `commands` field of a `Copied` entry."""
    return [_command_decoder.decode(each) for each in encoded]


def encode_parts(parts: Sequence[MigratedPart]) -> list[bytes]:
    """Encode copied keys and forwarded writes for the `parts` field of a `Received` entry."""
    return [_encoder.encode(part) for part in parts]


def decode_parts(encoded: Sequence[bytes]) -> Sequence[MigratedPart]:
    """Decode the `parts` field of a `Received` entry."""
    return [_part_decoder.decode(each) for each in encoded]


def decode(payload: bytes) -> list[Entry]:
    """Return the entries of a batch; raises `UndecodableBatch`."""
    try:
        found: list[Any] = _decoder.decode(payload)
        return [_decode_entry(each) for each in found]
    except (msgspec.MsgspecError, ValueError, TypeError, IndexError) as e:
        raise UndecodableBatch(f"cannot decode a log entry: {e}") from e


def _decode_entry(fields: list[Any]) -> Entry:
    if not fields or type(fields[0]) is list:
        for command in fields:
            if type(command) is not list or not command:
                raise ValueError(f"invalid command {command!r}")
        return fields
    return _decode_control(fields)


def _decode_control(fields: list[Any]) -> ControlEntry:
    kind, *values = fields
    if not isinstance(kind, int) or not 0 <= kind < len(_CONTROL_TYPES):
        raise ValueError(f"unknown entry type {kind!r}")
    entry_type = _CONTROL_TYPES[kind]
    # Later versions may add fields.
    return msgspec.convert(values[: len(entry_type._fields)], entry_type)


# Replay checks that each entry can be applied, and verifies the running checksum. An AZ's checksum
# on disk only covers a record as the AZ received it. It does not show that the primary wrote that
# record, or that a replica started from the right snapshot. The running checksum shows both: it
# covers all earlier batches in order, and the primary appends its value with each lease renewal.


class InapplicableEntry(Exception):
    """An entry of the log that can't be applied to the data."""


def check_applied(outcome: Outcome) -> Outcome:
    """Return the outcome of applying an entry, or raise `InapplicableEntry` if it failed."""
    if isinstance(outcome.reply, Error):
        raise InapplicableEntry(f"an effect can't be applied: {outcome.reply}")
    return outcome


def running_checksum(batch: Batch, before: int) -> int:
    """Extend the running checksum `before`, a CRC-32, with a batch."""
    head = b"%d %d %d " % (batch.epoch, batch.first, batch.last)
    return zlib.crc32(batch.payload, zlib.crc32(head, before))
