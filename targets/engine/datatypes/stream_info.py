"""XINFO: the state of streams, groups and consumers."""

from itertools import islice
from typing import Any

from harness.redis.resp import Command, Error, Map
from targets.engine.datatypes.objects import KEY_AT_TWO
from targets.engine.datatypes.stream_groups import reported_lag
from targets.engine.datatypes.streams import entry_reply, id_text, ids_in_range
from targets.engine.execution import Call, Commands, add_container
from targets.engine.parsing import integer, quote_for_error
from targets.engine.values import ENTRIES_READ_UNKNOWN, FIRST_ID, LAST_ID, ConsumerGroup, Stream

COMMANDS: Commands = Commands()

add_container(COMMANDS, "XINFO")
DEFAULT_FULL_COUNT = 10


def _require_stream(call: Call, cmd: Command) -> Stream:
    stream: Stream | None = call.lookup_typed(cmd[2], Stream)
    if stream is None:
        raise Error("ERR no such key")
    return stream


@COMMANDS.command("XINFO|STREAM", -3, "readonly", KEY_AT_TWO)
def _xinfo_stream(call: Call, cmd: Command) -> Any:
    full, limit = len(cmd) > 3, DEFAULT_FULL_COUNT
    stream = _require_stream(call, cmd)
    if full:
        if len(cmd) not in (4, 6) or cmd[3].upper() != b"FULL":
            raise Error(_SUBCOMMAND_SYNTAX)
        if len(cmd) == 6:
            if cmd[4].upper() != b"COUNT":
                raise Error(_SUBCOMMAND_SYNTAX)
            limit = integer(cmd[5])
            limit = DEFAULT_FULL_COUNT if limit < 0 else limit
    reply = Map(
        [
            (b"length", len(stream)),
            (b"radix-tree-keys", len(stream.blocks)),
            (b"radix-tree-nodes", len(stream.blocks) + 1),
            (b"last-generated-id", id_text(stream.last_id)),
            (b"max-deleted-entry-id", id_text(stream.max_deleted)),
            (b"entries-added", stream.added),
            (b"recorded-first-entry-id", id_text(stream.first_id)),
        ]
    )
    if full:
        found = ids_in_range(stream, FIRST_ID, LAST_ID, limit)
        reply.append(
            (b"entries", [entry_reply(entry_id, stream.entries[entry_id]) for entry_id in found])
        )
        groups = stream.groups.items()
        reply.append((b"groups", [_full_group_reply(call, stream, n, g, limit) for n, g in groups]))
        return reply
    ends = [stream.entries.peekitem(index) for index in (0, -1)] if len(stream) else []
    first, last = (entry_reply(*end) for end in ends) if ends else (None, None)
    reply += [(b"groups", len(stream.groups)), (b"first-entry", first), (b"last-entry", last)]
    return reply


_SUBCOMMAND_SYNTAX = (
    "ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP."
)


def _full_group_reply(
    call: Call, stream: Stream, name: bytes, group: ConsumerGroup, limit: int
) -> Map:
    pending = [
        [id_text(entry_id), p.consumer, p.time_ms, p.count]
        for entry_id, p in islice(group.pending.items(), limit or None)
    ]
    return Map(
        [
            (b"name", name),
            (b"last-delivered-id", id_text(group.last_id)),
            (b"entries-read", None if group.read == ENTRIES_READ_UNKNOWN else group.read),
            (b"lag", reported_lag(call, stream, group)),
            (b"pel-count", len(group.pending)),
            (b"pending", pending),
            (
                b"consumers",
                [_full_consumer_reply(group, consumer, limit) for consumer in group.consumers],
            ),
        ]
    )


def _full_consumer_reply(group: ConsumerGroup, consumer: bytes, limit: int) -> Map:
    ids = group.pending_of(consumer)
    pending = [(entry_id, group.pending[entry_id]) for entry_id in ids[: limit or None]]
    return Map(
        [
            (b"name", consumer),
            (b"seen-time", group.consumers[consumer]),
            (b"pel-count", len(ids)),
            (b"pending", [[id_text(entry_id), p.time_ms, p.count] for entry_id, p in pending]),
        ]
    )


@COMMANDS.command("XINFO|GROUPS", 3, "readonly", KEY_AT_TWO)
def _xinfo_groups(call: Call, cmd: Command) -> Any:
    stream = _require_stream(call, cmd)
    # Redis 6.2 lacks the last two fields, entries-read and lag.
    field_count = 6 if call.version.since((7, 0), (0, 0)) else 4
    return [
        Map(
            [
                (b"name", name),
                (b"consumers", len(group.consumers)),
                (b"pending", len(group.pending)),
                (b"last-delivered-id", id_text(group.last_id)),
                (b"entries-read", None if group.read == ENTRIES_READ_UNKNOWN else group.read),
                (b"lag", reported_lag(call, stream, group)),
            ][:field_count]
        )
        for name, group in stream.groups.items()
    ]


@COMMANDS.command("XINFO|CONSUMERS", 4, "readonly", KEY_AT_TWO)
def _xinfo_consumers(call: Call, cmd: Command) -> Any:
    group = _require_stream(call, cmd).groups.get(cmd[3])
    if group is None:
        raise Error(
            f"NOGROUP No such consumer group '{quote_for_error(cmd[3])}' for key name "
            f"'{quote_for_error(cmd[2])}'"
        )
    counts = group.pending_counts()
    return [
        Map(
            [
                (b"name", consumer),
                (b"pending", counts[consumer]),
                (b"idle", max(0, call.time_ms - seen)),
            ]
        )
        for consumer, seen in group.consumers.items()
    ]
