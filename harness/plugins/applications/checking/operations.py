"""The recorded operations of an application, in the form that its checks use."""

from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.history.columns import OPEN, freeze
from harness.history.operations import NO_REPLY, Pair, Position
from harness.plugins.applications.checking.formatting import connection_of, is_error
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.history.application import SERVER_CLOSED, VERIFIED
from harness.plugins.applications.history.wait_outcomes import UNCONFIRMED, UNWAITED
from harness.plugins.applications.recording.command_classes import BLOCKING, KEYLESS
from harness.redis.command_table import FLUSHES, SCRIPTS
from harness.redis.history.recorded_commands import (
    Arguments,
    RecordedCommand,
    command_of,
    database_of,
    frozen_command,
    group_of,
)

NO_CONNECTION: Final = -1
NO_EPOCH: Final = -1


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
        writes: Whether the operation may have written, judging by its commands and its reply.
        closed: Without a reply, the history index after which the operation cannot take effect.
        position: The measured position of a write.
        epoch: The epoch that served the operation; see `lineage`.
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
    writes: bool = True
    closed: int = OPEN
    position: Position | None = None
    epoch: int = NO_EPOCH

    @property
    def is_read(self) -> bool:
        """Whether the operation has no effect. WATCH is excluded, because it affects a later
        EXEC."""
        return self.f == "read" and self.value.args[0] != "WATCH"

    @property
    def may_change_data(self) -> bool:
        """Whether the operation is a write, unless its position shows that it had no effect."""
        position = self.position
        is_unmoved = (
            position is not None
            and position.before is not None
            and position.after == position.before
        )
        return self.writes and not is_unmoved

    @property
    def rank(self) -> tuple[int, bool, bool] | None:
        """A sort key for the measured order of the writes in an epoch; None without a position."""
        position = self.position
        if position is None or (position.after is None and position.executed is None):
            return None
        # Within an interval, a blocking command follows the write that unblocked it.
        return position.after or position.executed or 0, not self.may_change_data, self.may_block

    @property
    def may_block(self) -> bool:
        return self.value.name.upper().encode() in BLOCKING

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
    def reads_other_keys(self) -> bool:
        """Whether the operation has a command that reads keys that it does not name."""
        return any(map(reads_other_keys, self.value.commands))

    @property
    def leaves_database(self) -> bool:
        """Whether the operation may take a value to another database."""
        return any(
            (name := str(args[0]).upper()) == "MOVE"
            or (name == "COPY" and "DB" in (str(arg).upper() for arg in args[3:]))
            for args in self.value.commands
        )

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


def reads_other_keys(command: Iterable[object]) -> bool:
    """Return whether a command, in the history's form, is a SORT or SORT_RO with a key pattern."""
    args = map(str, command)
    return next(args).upper().startswith("SORT") and any("*" in a for a in islice(args, 1, None))


def sampled_writes(pairs: Iterable[Pair], model: ServerModel) -> Iterator[AppOperation]:
    """Yield the verified writes in a history's sample, which `by_database` omits."""
    frozen = _ReplyFreezer()
    for p in pairs:
        if p.outcome.how == VERIFIED and p.invoke.f != "read":
            args, reply, called_ms, returned_ms = command_of(p)
            value = frozen_command(args, frozen.freeze_reply(reply), called_ms, returned_ms)
            if (op := _operation_from_pair(p, value, True, model)).writes:
                yield op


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
    op = AppOperation(p.invoke.f, value, known, p.invoke.index, ret, keys, whole, p, connection)
    op.writes = _may_write(op, model)
    if p.done is not None:
        op.position = p.done.position
        op.closed = p.done.index if p.done.how == SERVER_CLOSED else OPEN
    return op


def _may_write(op: AppOperation, model: ServerModel) -> bool:
    name, reply = op.value.name.upper(), op.value.reply
    if op.f == "read" or name.endswith("_RO"):
        return False
    if op.known and reply is None and (op.f == "exec" or name.encode() in BLOCKING):
        return False  # the transaction was aborted, or the command timed out
    if op.f not in ("exec", "script"):
        return op.f == "other" or not is_error(reply)
    for args, result in op.value.results or [(args, None) for args in op.value.commands]:
        if is_error(result) and str(args[0]).upper() not in SCRIPTS:
            continue  # only a script can write before it fails
        trace = model.trace_of(args)
        for command in map(model.encoded, [args] if trace is None else trace):
            use = model.key_access_of(command)
            if command[0].upper() not in KEYLESS if use is None else use[0]:
                return True
    return False


def key_groups(operations: Collection[AppOperation]) -> list[list[AppOperation]]:
    """Partition the operations on keys, so that no two parts use the same key."""
    parent: dict[bytes, bytes] = {}

    def root(key: bytes) -> bytes:
        while (next_key := parent.setdefault(key, key)) != key:
            parent[key] = key = parent[next_key]
        return key

    for keys in {frozenset(op.keys) for op in operations if len(op.keys) > 1}:
        first, *others = keys
        for key in others:
            parent[root(key)] = root(first)
    groups: dict[bytes, list[AppOperation]] = {}
    for op in operations:
        if op.keys:
            groups.setdefault(root(next(iter(op.keys))), []).append(op)
    return list(groups.values())


def as_unanswered(write: AppOperation) -> AppOperation:
    """Return a copy of an answered write that may or may not have taken effect before its reply."""
    reply = write.value.reply if write.f == "other" else None
    value = write.value._replace(reply=reply, returned_ms=None)
    return replace(write, value=value, known=False, ret=OPEN, closed=write.ret)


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
