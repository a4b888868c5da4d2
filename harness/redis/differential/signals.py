"""Checks that other clients learn of each change to a key, without predicting the change.

A digest of the key before and after a command shows whether the command changed it. If it did, a
WATCH on the key must abort, a tracking client must receive an invalidation, and a subscriber must
receive a keyspace notification. A blocked client must be served once its command would succeed.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence
from typing import Any, Final

from harness.history.differential_events import Mismatch
from harness.redis.command_table import DATABASE_WRITES
from harness.redis.differential.actions import CONTROL, Action, commands_of, name_of
from harness.redis.differential.connection import Pipeline, Rejected
from harness.redis.differential.node import Node
from harness.redis.resp import Command

SEPARATOR: Final = b"harness:separator"  # a channel that delimits the messages of one command
INVALIDATIONS: Final = b"__redis__:invalidate"
_DATABASE_WIDE: Final = frozenset(map(str.encode, DATABASE_WRITES))
# PFCOUNT changes only a cache within the value, and PFDEBUG only its encoding. XGROUP never counts
# as a modification, not even when MKSTREAM creates an empty stream.
_EXEMPT: Final = CONTROL | {b"PFCOUNT", b"PFDEBUG", b"XGROUP"}


async def missed_signals(
    node: Node, actions: Sequence[Action], prefix: bytes
) -> tuple[list[Mismatch], int]:
    """Execute actions; return the missing signals and the number of changes that were checked."""
    commands: list[Sequence[Any]] = []
    probes = []
    for each, key in _with_watched_keys(actions, prefix):
        if key is None:
            commands += each.commands
            continue
        # EXISTS deletes an expired key, and makes the server track the key.
        digest = ("EXISTS", key), ("PEXPIRETIME", key), ("DEBUG", "DIGEST-VALUE", key)
        commands += [("PUBLISH", SEPARATOR, ""), ("WATCH", key), *digest]
        probes.append((len(commands), each.commands[0], key))
        commands += [*each.commands, *digest, ("MULTI",), ("EXEC",), ("PUBLISH", SEPARATOR, "")]
    writer, subscriber = node.writer.another(), node.writer.another()
    try:
        await _subscribe(writer, subscriber)
        replies = await writer.calls(*commands)
        found, changes = [], 0
        for at, command, key in probes:
            await _messages(subscriber)
            invalidated, notified = await _messages(subscriber)
            if repr(replies[at - 3 : at]) == repr(replies[at + 1 : at + 4]):
                continue
            changes += 1
            received = {
                "WATCH abort": replies[at + 5] is None,
                "invalidation": key in invalidated or key not in command,
                "keyspace notification": key in notified or key not in command,
            }
            found += [
                Mismatch(comparison="signals", key=key.decode("latin-1"), aspect=signal)
                for signal, arrived in received.items()
                if not arrived
            ][:1]
        return found, changes
    finally:
        writer.close()
        subscriber.close()


def _with_watched_keys(
    actions: Sequence[Action], prefix: bytes
) -> Iterator[tuple[Action, bytes | None]]:
    """Choose a key for each single command, in a way that a replay repeats."""
    key = None
    for each in actions:
        if each.where != "primary" or each.commands[0][0] == b"HELLO":
            continue
        command, names = each.commands[0], {inner[0] for inner in commands_of([each])}
        if keys := [argument for argument in command if argument.startswith(prefix)]:
            key = keys[zlib.crc32(b"".join(keys)) % len(keys)]
        is_checked = len(each.commands) == 1 and names.isdisjoint(_EXEMPT)
        is_wide = not names.isdisjoint(_DATABASE_WIDE)
        yield each, key if is_checked and bool(keys) != is_wide else None


async def _subscribe(writer: Pipeline, subscriber: Pipeline) -> None:
    client, *replies = await subscriber.calls(
        ("CLIENT", "ID"),
        ("CONFIG", "SET", "notify-keyspace-events", "KA"),
        ("SUBSCRIBE", SEPARATOR),
        ("SUBSCRIBE", INVALIDATIONS),
        ("PSUBSCRIBE", "__keyspace@*"),
    )
    # Try the commands of a probe, or an unavailable command would look like a missing signal.
    replies += await writer.calls(
        ("CLIENT", "TRACKING", "ON", "REDIRECT", str(client)),
        ("DEBUG", "DIGEST-VALUE", "absent"),
        ("PUBLISH", "absent", ""),
        ("EXISTS", "absent"),
        ("WATCH", "absent"),
        ("MULTI",),
        ("EXEC",),
    )
    for reply in replies:
        if isinstance(reply, Exception):
            raise Rejected(str(reply))


async def _messages(subscriber: Pipeline) -> tuple[set[bytes], set[bytes]]:
    """Return the keys that were invalidated and notified before the next separator."""
    invalidated, notified = set[bytes](), set[bytes]()
    while (message := (await subscriber.receive(1))[0])[1] != SEPARATOR:
        if message[1] == INVALIDATIONS:
            invalidated.update(message[2] or ())
        else:
            notified.add(message[2].partition(b"__:")[2])
    return invalidated, notified


async def unserved(node: Node, actions: Sequence[Action]) -> list[Mismatch]:
    """Unblock all clients, and report those whose command succeeds when it is sent again."""
    found = []
    for command in await node.unblock():
        if command[0] == b"XREADGROUP" and any(map(_rewinds_group, commands_of(actions))):
            continue
        if _repeats_stream(command):
            continue
        *_, replies = await node.admin.calls(("MULTI",), command, ("EXEC",))
        if isinstance(replies, list) and isinstance(replies[0], str | list):
            reply = f"{replies[0]!r:.200}"
            found.append(Mismatch(comparison="blocked", aspect="not served", actual=reply))
    return found


def _repeats_stream(command: Command) -> bool:
    """Return whether a read names a stream twice. It may then wait for only one of the ids."""
    rest = command[command.index(b"STREAMS") + 1 :] if b"STREAMS" in command else ()
    return len(set(rest[: len(rest) // 2])) < len(rest) // 2


def _rewinds_group(command: Command) -> bool:
    """Return whether a command offers old entries again. Only new entries wake a consumer."""
    return name_of(command) == "XGROUP SETID"
