"""XREAD and XREADGROUP."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, BadSyntax, ByName, Command, Error, RefusedInScript
from targets.engine.datatypes.stream_groups import (
    entries_read_after_delivery,
    mark_consumer_seen,
    setid_effect,
    xclaim_effect,
)
from targets.engine.datatypes.streams import (
    entry_reply,
    id_text,
    ids_in_range,
    parse_stream_id,
    predecessor_id,
    successor_id,
)
from targets.engine.execution import Call, Commands
from targets.engine.parsing import integer, quote_for_error
from targets.engine.protocol import Blocked
from targets.engine.values import (
    COUNT_MAX,
    FIRST_ID,
    LAST_ID,
    PendingEntry,
    Stream,
    StreamId,
)

COMMANDS: Commands = Commands()

DEFAULT_BLOCKED_COUNT = 1000  # entries served to a blocked client that passed no COUNT
# Errors for a client that was blocked in XREADGROUP.
GROUP_GONE = Error("NOGROUP the consumer group this client was blocked on no longer exists")
STREAM_GONE = Error("UNBLOCKED the stream key no longer exists")
NOT_A_TIMEOUT = "ERR timeout is not an integer or out of range"


class ReadOptions(NamedTuple):
    """The arguments of XREAD or XREADGROUP.

    Attributes:
        block_ms: None without BLOCK.
        most: The COUNT; 0 for no limit.
        group: The group and the consumer.
        acknowledge: False with NOACK.
    """

    block_ms: int | None
    most: int
    group: tuple[bytes, bytes] | None
    acknowledge: bool
    keys: Sequence[bytes]
    ids: Sequence[bytes]


def xread_keys(cmd: Command) -> Sequence[bytes]:
    """Return the keys of XREAD or XREADGROUP: the first half of the arguments after STREAMS."""
    skip = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
    i = 1
    while i < len(cmd):
        arg = cmd[i].upper()
        if arg == b"STREAMS":
            rest = cmd[i + 1 :]
            return rest[: len(rest) // 2] if len(rest) % 2 == 0 else ()
        i += skip.get(arg, 1)  # a newer server may have more options
    return ()


def parse_read_options(call: Call, cmd: Command, *, in_group: bool) -> ReadOptions:
    """Parse the arguments of XREAD or XREADGROUP; raises `Error`."""
    block_ms, most, group, acknowledge = None, 0, None, True
    i = 1
    while i < len(cmd):
        arg, more = cmd[i].upper(), len(cmd) - i - 1
        if arg == b"BLOCK" and more:
            if call.in_script and not call.version.since((7, 2), (7, 2)):
                name = quote_for_error(cmd[0])
                raise RefusedInScript(
                    f"ERR {name} command is not allowed with BLOCK option from scripts"
                )
            i += 1
            block_ms = integer(cmd[i], NOT_A_TIMEOUT)
            if block_ms < 0:
                raise Error("ERR timeout is negative")
        elif arg == b"COUNT" and more:
            i += 1
            most = max(0, integer(cmd[i]))
        elif arg == b"STREAMS" and more:
            break
        elif arg == b"GROUP" and more >= 2:
            if not in_group:
                raise Error(_group_only_error("GROUP"))
            group = cmd[i + 1], cmd[i + 2]
            i += 2
        elif arg == b"NOACK":
            if not in_group:
                raise Error(_group_only_error("NOACK"))
            acknowledge = False
        else:
            raise BadSyntax
        i += 1
    rest = cmd[i + 1 :]
    if len(rest) % 2:
        name, sign = "XREAD", "$"
        if call.version.since((7, 2), (7, 2)):
            name, sign = ("'xreadgroup'", ">") if in_group else ("'xread'", "$")
        raise Error(
            f"ERR Unbalanced {name} list of streams: for each stream key an ID or '{sign}' must be "
            "specified."
        )
    if not rest:
        raise BadSyntax
    if in_group and group is None:
        raise Error("ERR Missing GROUP option for XREADGROUP")
    half = len(rest) // 2
    return ReadOptions(block_ms, most, group, acknowledge, rest[:half], rest[half:])


def _group_only_error(option: str) -> str:
    return f"ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."


@COMMANDS.command("XREAD", -4, "readonly blocking", movable=xread_keys)
def _xread(call: Call, cmd: Command) -> Any:
    o = parse_read_options(call, cmd, in_group=False)
    starts = []
    for key, arg in zip(o.keys, o.ids, strict=True):
        stream = call.lookup_for_blocking(key, Stream)
        if arg == b"$":
            starts.append(FIRST_ID if stream is None else stream.last_id)
        elif arg == b"+" and call.version.since((7, 4), (8, 0)):
            starts.append(_id_before_last_entry(call, stream))
        elif arg == b">":
            raise Error(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP "
                "<group> <consumer> option."
            )
        else:
            starts.append(parse_stream_id(arg))
    replies = []
    for key, start in zip(o.keys, starts, strict=True):
        stream = call.lookup_for_blocking(key, Stream)
        first = successor_id(start)
        if stream is None or first is None or stream.top_id <= start:
            continue
        found = ids_in_range(stream, first, LAST_ID, o.most)
        replies.append(
            (key, [entry_reply(entry_id, stream.entries[entry_id]) for entry_id in found])
        )
    if replies:
        return ByName(replies)
    # Retry with resolved ids: `$` would move forward and skip the entry that wakes the client.
    return _block_or_nil(call, o, [id_text(start) for start in starts], cmd)


def _id_before_last_entry(call: Call, stream: Stream | None) -> StreamId:
    """Return the id after which `XREAD … +` starts, so that the command returns the last entry."""
    if stream is None:
        return FIRST_ID
    if stream.last_id == FIRST_ID:
        call.note_bug(known_bugs.LAST_ENTRY_OF_NEW_STREAM)
    if not len(stream):
        return LAST_ID
    if stream.top_id != stream.last_id and call.has_bug(known_bugs.LAST_ENTRY_AFTER_DELETE):
        return stream.last_id
    return predecessor_id(stream.top_id) or FIRST_ID


def _block_or_nil(call: Call, o: ReadOptions, ids: Sequence[bytes], cmd: Command) -> Any:
    if o.block_ms is None or not call.context.may_block:
        return NIL_ARRAY
    head = cmd[: len(cmd) - len(o.keys) - len(o.ids)]
    if not o.most:
        head = (head[0], b"COUNT", b"%d" % DEFAULT_BLOCKED_COUNT, *head[1:])
    again = {key: (*head, key, start) for key, start in zip(o.keys, ids, strict=True)}
    return Blocked(tuple(o.keys), o.block_ms, NIL_ARRAY, again)


@COMMANDS.command("XREADGROUP", -7, "write blocking", movable=xread_keys)
def _xreadgroup(call: Call, cmd: Command) -> Any:
    o = parse_read_options(call, cmd, in_group=True)
    assert o.group is not None
    name, consumer = o.group
    starts: list[StreamId | None] = []  # None: entries new to the group
    for key, arg in zip(o.keys, o.ids, strict=True):
        stream = call.lookup_for_blocking(key, Stream)
        if stream is None or name not in stream.groups:
            if call.version.since((7, 2), (7, 2)):
                call.lookup_typed(key, Stream)
            elif call.context.resumed:
                raise STREAM_GONE if stream is None else GROUP_GONE
            raise Error(
                f"NOGROUP No such key '{quote_for_error(key)}' "
                f"or consumer group '{quote_for_error(name)}' in XREADGROUP with GROUP option"
            )
        if arg == b"$":
            raise Error(
                "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the "
                "history of this consumer by specifying a proper ID, or use the > ID to get new "
                "messages. The $ ID would just return an empty result set."
            )
        starts.append(None if arg == b">" else parse_stream_id(arg))
    replies: list[tuple[bytes, list[Any]]] = []
    effects: list[Command] = []
    for key, start in zip(o.keys, starts, strict=True):
        stream = call.lookup_typed(key, Stream)
        group = stream.groups[name]
        no_new_entries = start is None and stream.top_id <= group.last_id
        # Since 7.2, a read that finds no entries still creates the consumer.
        if no_new_entries and not call.version.since((7, 2), (7, 2)):
            continue
        is_new_consumer = mark_consumer_seen(call, group, consumer)
        if no_new_entries:
            if is_new_consumer:
                effects.append((b"XGROUP", b"CREATECONSUMER", key, name, consumer))
                call.touch(key)
            continue
        if start is None:
            found, key_effects = _deliver_new_entries(call, key, stream, o)
        else:
            found, key_effects = _redeliver_pending_entries(call, key, stream, o, start)
        # A replicated XCLAIM creates its consumer. Without one, XGROUP CREATECONSUMER must be
        # replicated.
        if is_new_consumer and not any(effect[0] == b"XCLAIM" for effect in key_effects):
            key_effects.insert(0, (b"XGROUP", b"CREATECONSUMER", key, name, consumer))
        if key_effects:
            call.touch(key)
        effects += key_effects
        replies.append((key, found))
    if effects:
        call.propagate_instead(*effects)
    if replies:
        return ByName(replies)
    return _block_or_nil(call, o, o.ids, cmd)


def _deliver_new_entries(
    call: Call, key: bytes, stream: Stream, o: ReadOptions
) -> tuple[list[Any], list[Command]]:
    """Deliver entries that are new to the group; return (entries, commands to replicate)."""
    assert o.group is not None
    name, consumer = o.group
    group = stream.groups[name]
    first = successor_id(group.last_id)
    assert first is not None
    effects: list[Command] = []
    found = ids_in_range(stream, first, LAST_ID, o.most)
    for entry_id in found:
        group.read = entries_read_after_delivery(stream, group, entry_id, call.version)
        group.last_id = entry_id
        if o.acknowledge:
            pending = group.pending[entry_id] = PendingEntry(consumer, call.time_ms, 1)
            effects.append(xclaim_effect(key, name, group, id_text(entry_id), pending))
    effects.append(setid_effect(key, name, group))
    return [entry_reply(entry_id, stream.entries[entry_id]) for entry_id in found], effects


def _redeliver_pending_entries(
    call: Call, key: bytes, stream: Stream, o: ReadOptions, start: StreamId
) -> tuple[list[Any], list[Command]]:
    """Redeliver a consumer's pending entries; return (entries, commands to replicate).

    Redis does not propagate redeliveries. This engine does, so a new primary counts them.
    """
    assert o.group is not None
    name, consumer = o.group
    group = stream.groups[name]
    found: list[Any] = []
    effects: list[Command] = []
    for entry_id in (
        group.pending.irange(successor_id(start)) if successor_id(start) is not None else ()
    ):
        pending = group.pending[entry_id]
        if pending.consumer != consumer:
            continue
        fields = stream.entries.get(entry_id)
        if fields is None:
            found.append([id_text(entry_id), NIL_ARRAY])
        else:
            found.append(entry_reply(entry_id, fields))
            pending.time_ms = call.time_ms
            pending.count = min(pending.count + 1, COUNT_MAX)
            pending.count_varies = True
            effects.append(xclaim_effect(key, name, group, id_text(entry_id), pending))
        if len(found) == o.most:
            break
    return found, effects
