"""The recorded operations of an application, in the form that its checks use."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.history.application_events import VERIFIED
from harness.history.columns import OPEN, freeze
from harness.history.operations import NO_REPLY, Pair
from harness.history.recorded_commands import (
    Arguments,
    RecordedCommand,
    command_of,
    database_of,
    frozen_command,
    group_of,
)
from harness.history.wait_outcomes import UNCONFIRMED, UNWAITED
from harness.redis.application.checking.formatting import connection_of
from harness.redis.application.checking.model import ServerModel
from harness.redis.command_table import FLUSHES, SCRIPTS

NO_CONNECTION: Final = -1


class AppOperation(msgspec.Struct, eq=False, gc=False):
    """An operation of the application that was executed, or may have been.

    Attributes:
        f: The kind of operation: `read`, `write`, `exec` (a transaction), `script`, or `other` (a
            command whose effect the model cannot determine).
        value: The command, its reply, and the Unix times in ms of the request and the reply.
        known: Whether a reply arrived.
        call: The history index of the request, which also identifies the operation.
        ret: The history index of the reply; OPEN without a reply.
        keys: The keys that the operation uses.
        whole: Whether the operation is FLUSHALL or FLUSHDB, which affect the whole database.
        pair: The operation as it was recorded.
        connection: The number of the connection; NO_CONNECTION for a SCAN iteration, which other
            commands may interrupt.
    """

    f: str
    value: RecordedCommand
    known: bool
    call: int
    ret: int
    keys: frozenset[bytes]
    whole: bool
    pair: Pair
    connection: int

    @property
    def is_read(self) -> bool:
        """Whether the operation has no effect. WATCH is excluded, because it affects a later
        EXEC."""
        return self.f == "read" and self.value.args[0] != "WATCH"

    @property
    def node(self) -> str:
        """The node that received the operation; empty if that is not known."""
        return (self.pair.done.node if self.pair.done is not None else None) or ""

    @property
    def is_scripted(self) -> bool:
        """Whether the operation runs a script, which may use keys that the operation does not
        name."""
        if self.f == "exec":
            return any(args[0] in SCRIPTS for args in self.value.commands)
        return self.f == "script"

    @property
    def is_undelivered(self) -> bool:
        """Whether the server's reply was recorded, but never reached the application."""
        return self.pair.done is not None and self.pair.done.how == "unheard"

    @property
    def is_unconfirmed(self) -> bool:
        """Whether the WAIT after this write fell short of the write concern, or got no reply."""
        return self.pair.done is not None and self.pair.done.how == UNCONFIRMED

    @property
    def is_unwaited(self) -> bool:
        """Whether a write concern applies, but no WAIT followed this write on its connection."""
        return self.pair.done is not None and self.pair.done.how == UNWAITED

    @property
    def is_acknowledged(self) -> bool:
        """Whether the application received the reply, and no WAIT left the write unconfirmed."""
        return self.known and not self.is_undelivered and not self.is_unconfirmed

    @property
    def completion_time(self) -> int:
        """The time of the completion in ns, or of the invocation if there is no completion."""
        return (self.pair.done or self.pair.invoke).time

    @property
    def disconnected(self) -> bool:
        """Whether the connection closed before the reply, so that its later commands got no reply
        either."""
        done = self.pair.done
        return not self.known and (done is None or done.error == NO_REPLY)


def by_database(pairs: Collection[Pair], model: ServerModel) -> dict[str, list[AppOperation]]:
    """Return the operations on each database, in order of invocation."""
    databases: dict[str, list[AppOperation]] = {}
    watched: dict[str, frozenset[bytes]] = {}
    # The (database, command) of each flush already added.
    flushes: set[tuple[str, Arguments]] = set()
    frozen = _ReplyFreezer()
    keys: dict[frozenset[bytes], frozenset[bytes]] = {}  # interned, to save memory
    for p in pairs:
        known = p.type == "ok"
        # A refused command and an unanswered read have no effect, and no reply to check.
        if p.type == "fail" or (p.invoke.f == "read" and not known):
            continue
        # The one-pass check that ran while the recording was read has verified this operation.
        if p.done is not None and p.done.how == VERIFIED:
            continue
        database, (args, reply, called_ms, returned_ms) = database_of(p), command_of(p)
        value = frozen_command(args, frozen.freeze_reply(reply), called_ms, returned_ms)
        op = _operation_from_pair(p, value, known, model)
        op.keys = keys.setdefault(op.keys, op.keys)
        name = value.name
        if name == "WATCH":
            watched[value.watch_number] = op.keys
        elif name == "EXEC":
            # The result of an EXEC depends on the keys that it watches.
            op.keys = op.keys.union(*(watched.get(number, ()) for number in value.watches))
        # The history has a copy of each flush for every group of related keys; use only one.
        elif op.whole:
            flush_id = database, value.args
            if flush_id in flushes:
                continue
            flushes.add(flush_id)
        databases.setdefault(database, []).append(op)
    return databases


class _ReplyFreezer:
    """Converts replies to hashable values, once for each list object that several replies share."""

    def __init__(self) -> None:
        # Cached by id(). That is safe because the history keeps each list alive.
        self._lists: dict[int, Any] = {}

    def freeze_reply(self, reply: Any) -> Any:
        if type(reply) is not list:
            return reply
        cached = self._lists.get(id(reply))
        if cached is None:
            cached = self._lists[id(reply)] = freeze(reply)
        return cached


def _operation_from_pair(
    p: Pair, value: RecordedCommand, known: bool, model: ServerModel
) -> AppOperation:
    keys = frozenset(model.keys_of(p.invoke.f, value.args, value.reply))
    ret = p.done.index if known and p.done is not None else OPEN
    name = value.name
    whole = name in FLUSHES
    connection = NO_CONNECTION if name == "SCAN" else connection_of(p)
    return AppOperation(p.invoke.f, value, known, p.invoke.index, ret, keys, whole, p, connection)


def as_delivered(operations: Iterable[AppOperation]) -> Iterator[AppOperation]:
    """Yield the operations as the application experienced them.

    A write whose reply was not delivered becomes an unanswered write, and such a read is omitted.
    """
    for op in operations:
        if not op.is_undelivered:
            yield op
        elif op.f != "read":
            reply = op.value.reply if op.f == "other" else None
            value = op.value._replace(reply=reply, returned_ms=None)
            yield replace(op, value=value, known=False, ret=OPEN)


def listing_as_exists_read(listing: AppOperation, key: bytes, *, exists: bool) -> AppOperation:
    """Return a synthetic EXISTS that states whether a key listing, such as KEYS, included `key`."""
    key_arg = (key.decode("latin-1"),)
    invoke, done = listing.pair.invoke, listing.pair.done
    assert done is not None, "it was answered"
    name = key.decode("utf-8", "backslashreplace")
    description = [command_of(done).args, f"a reply {'with' if exists else 'without'} {name}"]
    return replace(
        listing,
        value=listing.value._replace(args=("EXISTS", key_arg), reply=int(exists)),
        keys=frozenset({key}),
        pair=Pair(invoke, replace(done, value=[group_of(done), description])),
    )
