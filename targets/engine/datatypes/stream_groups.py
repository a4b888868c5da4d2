"""Stream consumer groups: XGROUP, XACK, XCLAIM, XAUTOCLAIM and XPENDING.

As in Redis, a delivery is propagated as an XCLAIM that sets all state, including the delivery time.
A replica that executed XREADGROUP itself would record its own time, so after a failover entries
could be claimed too early or too late.

A group's entries-read count and lag are exact until an entry is deleted. After that they are known
only at the ends of the stream, and nil in between. Redis and Valkey versions differ in which cases
they can still compute, hence the conditions on `version`.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, NamedTuple

from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, OK, BadSyntax, Command, Error
from harness.redis.version import Version
from targets.engine.datatypes.objects import KEY_AT_TWO
from targets.engine.datatypes.streams import (
    entry_reply,
    id_text,
    interval_end,
    interval_start,
    parse_stream_id,
)
from targets.engine.execution import Call, Commands, add_container
from targets.engine.parsing import integer, quote_for_error
from targets.engine.table import ONE
from targets.engine.values import (
    COUNT_MAX,
    ENTRIES_READ_UNKNOWN,
    FIRST_ID,
    LAST_ID,
    ConsumerGroup,
    PendingEntry,
    Stream,
    StreamId,
)

COMMANDS: Commands = Commands()

# XAUTOCLAIM examines at most COUNT times this many pending entries.
EXAMINED_PER_CLAIM = 10
DEFAULT_CLAIM_COUNT = 100
NEEDS_A_KEY = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use "
    "the MKSTREAM option to create an empty stream automatically."
)

add_container(COMMANDS, "XGROUP")


# --- read counters and lag


def has_tombstones(stream: Stream, start: StreamId, version: Version) -> bool:
    """Return whether an entry at or after `start` was deleted.

    Redis considers only deletions after the first remaining entry; Valkey 8.1 considers all.
    """
    if not len(stream) or stream.max_deleted == FIRST_ID:
        return False
    if not version.since(valkey=(8, 1)) and stream.first_id > stream.max_deleted:
        return False
    return start <= stream.max_deleted


def entries_added_up_to(stream: Stream, entry_id: StreamId, version: Version) -> int:
    """Return how many entries were ever added up to an id, or `ENTRIES_READ_UNKNOWN`."""
    if not stream.added:
        return 0
    if not len(stream) and entry_id <= stream.last_id:
        return stream.added
    newer = version.since((8, 2), (8, 1))
    if newer and entry_id != FIRST_ID and entry_id < stream.max_deleted:
        return ENTRIES_READ_UNKNOWN
    if entry_id == stream.last_id:
        return stream.added
    if entry_id > stream.last_id:
        return ENTRIES_READ_UNKNOWN
    if stream.max_deleted == FIRST_ID or stream.max_deleted < stream.first_id:
        if entry_id < stream.first_id:
            return stream.added - len(stream)
        if entry_id == stream.first_id:
            return stream.added - len(stream) + 1
    return ENTRIES_READ_UNKNOWN


def reported_lag(call: Call, stream: Stream, group: ConsumerGroup) -> int | None:
    """Return the lag for XINFO: the number of undelivered entries, unless a bug is imitated."""
    estimate = lag(stream, group, call.version)
    undelivered: int = len(stream) - stream.entries.bisect_right(group.last_id)
    has_gap = stream.max_deleted != FIRST_ID
    bug = known_bugs.LAG_AFTER_DELETE if has_gap else known_bugs.LAG_AFTER_TRIM
    if estimate not in (None, undelivered):
        call.note_bug(bug)
    # In any version, a client that overwrites the counters gets a lag that follows from them.
    return undelivered if bug in call.state.bugs.fixed else estimate


def lag(stream: Stream, group: ConsumerGroup, version: Version) -> int | None:
    """Compute a group's lag from counters, as a server does; None if they do not suffice."""
    if not stream.added:
        return 0
    if version.since((8, 2)):
        if not len(stream):
            return 0
        if group.last_id < stream.first_id and stream.max_deleted < stream.first_id:
            return len(stream)
    if group.read != ENTRIES_READ_UNKNOWN and not has_tombstones(stream, group.last_id, version):
        return stream.added - group.read
    read = entries_added_up_to(stream, group.last_id, version)
    return None if read == ENTRIES_READ_UNKNOWN else stream.added - read


def entries_read_after_delivery(
    stream: Stream, group: ConsumerGroup, entry_id: StreamId, version: Version
) -> int:
    """Return a group's entries-read counter after an entry is delivered to the group.

    The result is `ENTRIES_READ_UNKNOWN` if deletions make it impossible to compute.
    """
    known = group.read != ENTRIES_READ_UNKNOWN
    if version.since((8, 2), (8, 1)):
        ahead = group.last_id >= stream.first_id
        if known and ahead and not has_tombstones(stream, group.last_id, version):
            return min(group.read + 1, COUNT_MAX)
        return entries_added_up_to(stream, entry_id, version)
    if known and not has_tombstones(stream, entry_id, version):
        return min(group.read + 1, COUNT_MAX)
    return entries_added_up_to(stream, entry_id, version) if stream.added else group.read


# --- effects


def xclaim_effect(
    key: bytes, name: bytes, group: ConsumerGroup, entry_id: bytes, pending: PendingEntry
) -> Command:
    """Return the XCLAIM that replicates the delivery of an entry to a consumer."""
    return (
        b"XCLAIM",
        key,
        name,
        pending.consumer,
        b"0",
        entry_id,
        b"TIME",
        b"%d" % pending.time_ms,
        b"RETRYCOUNT",
        b"%d" % pending.count,
        b"FORCE",
        b"JUSTID",
        b"LASTID",
        id_text(group.last_id),
    )


def setid_effect(key: bytes, name: bytes, group: ConsumerGroup) -> Command:
    """Return the XGROUP SETID that replicates a consumer group's new position."""
    return (
        b"XGROUP",
        b"SETID",
        key,
        name,
        id_text(group.last_id),
        b"ENTRIESREAD",
        b"%d" % group.read,
    )


def mark_consumer_seen(call: Call, group: ConsumerGroup, consumer: bytes) -> bool:
    """Update a consumer's seen-time, creating the consumer if needed; return whether it is new.

    Replicated commands are applied at the negative time `NEVER_MS`, which must not overwrite the
    seen-time of an existing consumer.
    """
    new = consumer not in group.consumers
    if call.time_ms >= 0 or new:
        group.consumers[consumer] = max(call.time_ms, 0)
    return new


# --- XGROUP


def _lookup_xgroup_target(
    call: Call, cmd: Command, *, needed: bool
) -> tuple[Stream, ConsumerGroup | None]:
    """Return the stream and the group that an XGROUP subcommand names.

    Raises `Error` if the stream is missing, or if the group is missing and `needed` is set.
    """
    stream = call.lookup_typed(cmd[2], Stream)
    if stream is None:
        raise Error(NEEDS_A_KEY)
    group = stream.groups.get(cmd[3])
    if group is None and needed:
        raise Error(
            f"NOGROUP No such consumer group '{quote_for_error(cmd[3])}' for key name "
            f"'{quote_for_error(cmd[2])}'"
        )
    return stream, group


def _parse_xgroup_options(call: Call, cmd: Command, *, creating: bool) -> tuple[bool, int]:
    """Parse the options of XGROUP CREATE or SETID.

    Returns whether MKSTREAM is given, and the value of ENTRIESREAD or `ENTRIES_READ_UNKNOWN`.
    """
    args = list(cmd[5:])
    if len(args) > creating and not call.version.since((7, 0), (0, 0)):
        # Redis 6.2 looks up the key and the group first.
        _lookup_xgroup_target(call, cmd, needed=not creating)
        raise BadSyntax  # 6.2 has no ENTRIESREAD
    create, read = False, ENTRIES_READ_UNKNOWN
    while args:
        arg = args.pop(0).upper()
        if creating and arg == b"MKSTREAM":
            create = True
        elif arg == b"ENTRIESREAD" and args:
            read = integer(args.pop(0))
            if read < ENTRIES_READ_UNKNOWN:
                raise Error("ERR value for ENTRIESREAD must be positive or -1")
        else:
            raise Error(
                "ERR unknown subcommand or wrong number of arguments for "
                f"'{quote_for_error(cmd[1])}'. Try XGROUP HELP."
            )
    return create, read


@COMMANDS.command("XGROUP|CREATE", -5, "write denyoom", KEY_AT_TWO)
def _xgroup_create(call: Call, cmd: Command) -> Any:
    create, read = _parse_xgroup_options(call, cmd, creating=True)
    stream = call.lookup_typed(cmd[2], Stream)
    if stream is None and not create:
        raise Error(NEEDS_A_KEY)
    end = FIRST_ID if stream is None else stream.last_id
    entry_id = end if cmd[4] == b"$" else parse_stream_id(cmd[4])
    if stream is None:
        stream = Stream()
        call.put(cmd[2], stream)
    if cmd[3] in stream.groups:
        raise Error("BUSYGROUP Consumer Group name already exists")
    if call.version.since((8, 2)):
        read = min(read, stream.added)
    stream.groups[cmd[3]] = ConsumerGroup(entry_id, read)
    call.touch(cmd[2])
    return OK


@COMMANDS.command("XGROUP|SETID", -5, "write", KEY_AT_TWO)
def _xgroup_setid(call: Call, cmd: Command) -> Any:
    _, read = _parse_xgroup_options(call, cmd, creating=False)
    stream, group = _lookup_xgroup_target(call, cmd, needed=True)
    assert group is not None
    if call.version.since((8, 2)):
        read = min(read, stream.added)
    group.last_id = stream.last_id if cmd[4] == b"$" else parse_stream_id(cmd[4], strict=False)
    group.read = read
    call.touch(cmd[2])
    return OK


@COMMANDS.command("XGROUP|DESTROY", 4, "write", KEY_AT_TWO)
def _xgroup_destroy(call: Call, cmd: Command) -> Any:
    stream, group = _lookup_xgroup_target(call, cmd, needed=False)
    if group is None:
        return 0
    del stream.groups[cmd[3]]
    call.touch(cmd[2])
    return 1


@COMMANDS.command("XGROUP|CREATECONSUMER", 5, "write denyoom", KEY_AT_TWO)
def _xgroup_createconsumer(call: Call, cmd: Command) -> Any:
    _, group = _lookup_xgroup_target(call, cmd, needed=True)
    assert group is not None
    if cmd[4] in group.consumers:
        return 0
    mark_consumer_seen(call, group, cmd[4])
    call.touch(cmd[2])
    return 1


@COMMANDS.command("XGROUP|DELCONSUMER", 5, "write", KEY_AT_TWO)
def _xgroup_delconsumer(call: Call, cmd: Command) -> Any:
    _, group = _lookup_xgroup_target(call, cmd, needed=True)
    assert group is not None
    if group.consumers.pop(cmd[4], None) is None:
        return 0
    pending = group.pending_of(cmd[4])
    for entry_id in pending:
        del group.pending[entry_id]
    call.touch(cmd[2])
    return len(pending)


# --- acknowledging and claiming


@COMMANDS.command("XACK", -4, "write fast", ONE)
def _xack(call: Call, cmd: Command) -> Any:
    stream = call.lookup_typed(cmd[1], Stream)
    group = None if stream is None else stream.groups.get(cmd[2])
    if group is None:
        return 0
    acknowledged = sum(
        [
            group.pending.pop(entry_id, None) is not None
            for entry_id in [parse_stream_id(w) for w in cmd[3:]]
        ]
    )
    if acknowledged:
        call.touch(cmd[1])
    return acknowledged


def _require_stream_and_group(call: Call, cmd: Command) -> tuple[Stream, ConsumerGroup]:
    stream = call.lookup_typed(cmd[1], Stream)
    group = None if stream is None else stream.groups.get(cmd[2])
    if stream is None or group is None:
        raise Error(
            f"NOGROUP No such key '{quote_for_error(cmd[1])}' "
            f"or consumer group '{quote_for_error(cmd[2])}'"
        )
    return stream, group


class _ClaimOptions(NamedTuple):
    ids: Sequence[bytes]
    force: bool
    just_id: bool
    time_ms: int
    retry_count: int | None
    last_id: StreamId


def _parse_xclaim_options(call: Call, cmd: Command) -> _ClaimOptions:
    i = 5
    while i < len(cmd) and _is_stream_id(cmd[i]):
        i += 1
    ids, args = cmd[5:i], list(cmd[i:])
    force = just_id = False
    time_ms, count, last_id = call.time_ms, None, FIRST_ID
    delivered: int | None = None
    while args:
        arg = args.pop(0).upper()
        if arg == b"FORCE":
            force = True
        elif arg == b"JUSTID":
            just_id = True
        elif arg in (b"IDLE", b"TIME", b"RETRYCOUNT") and args:
            name = arg.decode()
            number = integer(args.pop(0), f"ERR Invalid {name} option argument for XCLAIM")
            if arg == b"RETRYCOUNT":
                count = number
            else:
                delivered = call.time_ms - number if arg == b"IDLE" else number
        elif arg == b"LASTID" and args:
            last_id = parse_stream_id(args.pop(0))
        else:
            raise Error(
                f"ERR Unrecognized XCLAIM option '{quote_for_error(cmd[len(cmd) - len(args) - 1])}'"
            )
    # As in Redis, a negative or future delivery time is ignored. A replicated XCLAIM is applied
    # with a negative clock, and its delivery time is always accepted.
    if delivered is not None and delivered >= 0 and (delivered <= call.time_ms or call.time_ms < 0):
        time_ms = delivered
    return _ClaimOptions(ids, force, just_id, time_ms, count, last_id)


def _is_stream_id(arg: bytes) -> bool:
    try:
        parse_stream_id(arg)
    except Error:
        return False
    return True


@COMMANDS.command("XCLAIM", -6, "write fast", ONE)
def _xclaim(call: Call, cmd: Command) -> Any:
    stream, group = _require_stream_and_group(call, cmd)
    key, name, consumer = cmd[1], cmd[2], cmd[3]
    idle_ms = max(0, integer(cmd[4], "ERR Invalid min-idle-time argument for XCLAIM"))
    o = _parse_xclaim_options(call, cmd)
    moved = o.last_id > group.last_id
    if moved:
        group.last_id = o.last_id
    replies: list[Any] = []
    effects: list[Command] = []
    for arg in o.ids:
        entry_id = parse_stream_id(arg)
        pending = group.pending.get(entry_id)
        if entry_id not in stream.entries:
            # The entry was deleted, so it leaves the pending list. Replicating an XCLAIM makes a
            # replica take this branch too.
            if pending is not None:
                call.note_bug(known_bugs.CLAIM_OF_DELETED_ENTRY)
                effects.append(xclaim_effect(key, name, group, arg, pending))
                del group.pending[entry_id]
            continue
        if pending is None and not o.force:
            continue
        if pending is not None and idle_ms and call.time_ms - pending.time_ms < idle_ms:
            continue
        mark_consumer_seen(call, group, consumer)
        if call.time_ms < 0:  # applying a replicated XCLAIM: use the primary's time
            group.consumers[consumer] = o.time_ms
        if pending is None:
            pending = group.pending[entry_id] = PendingEntry(consumer, o.time_ms, 1)
        pending.consumer, pending.time_ms = consumer, o.time_ms
        if o.retry_count is not None and o.retry_count >= 0:
            pending.count = o.retry_count
        elif not o.just_id:
            pending.count = min(pending.count + 1, COUNT_MAX)
        replies.append(
            id_text(entry_id) if o.just_id else entry_reply(entry_id, stream.entries[entry_id])
        )
        effects.append(xclaim_effect(key, name, group, arg, pending))
    if not effects and moved:
        effects.append(setid_effect(key, name, group))
    if effects:
        call.touch(key)
        call.propagate_instead(*effects)
    return replies


@COMMANDS.command("XAUTOCLAIM", -6, "write fast", ONE)
def _xautoclaim(call: Call, cmd: Command) -> Any:
    idle_ms = max(0, integer(cmd[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM"))
    start = interval_start(cmd[5])
    max_claims, just_id = DEFAULT_CLAIM_COUNT, False
    args = list(cmd[6:])
    while args:
        arg = args.pop(0).upper()
        if arg == b"COUNT" and args:
            max_claims = integer(args.pop(0), "ERR COUNT must be > 0")
            if not 0 < max_claims <= 2**63 // 160:
                raise Error("ERR COUNT must be > 0")
        elif arg == b"JUSTID":
            just_id = True
        else:
            raise BadSyntax
    stream, group = _require_stream_and_group(call, cmd)
    key, name, consumer = cmd[1], cmd[2], cmd[3]
    replies: list[Any] = []
    deleted: list[bytes] = []
    effects: list[Command] = []
    # One more id than can be examined is the next cursor.
    waiting = iter(list(islice(group.pending.irange(start), max_claims * EXAMINED_PER_CLAIM + 1)))
    left = max_claims
    for entry_id in _take_ids(waiting, max_claims * EXAMINED_PER_CLAIM):
        pending = group.pending[entry_id]
        if entry_id not in stream.entries:
            call.note_bug(known_bugs.CLAIM_OF_DELETED_ENTRY)
            effects.append(xclaim_effect(key, name, group, id_text(entry_id), pending))
            del group.pending[entry_id]
            deleted.append(id_text(entry_id))
        elif idle_ms and call.time_ms - pending.time_ms < idle_ms:
            continue
        else:
            mark_consumer_seen(call, group, consumer)
            pending.consumer, pending.time_ms = consumer, call.time_ms
            pending.count = min(pending.count + (not just_id), COUNT_MAX)
            replies.append(
                id_text(entry_id) if just_id else entry_reply(entry_id, stream.entries[entry_id])
            )
            effects.append(xclaim_effect(key, name, group, id_text(entry_id), pending))
        left -= 1
        if not left:
            break
    if effects:
        call.touch(key)
        call.propagate_instead(*effects)
    return [id_text(next(waiting, FIRST_ID)), replies, deleted]


def _take_ids(ids: Iterator[StreamId], count: int) -> Iterator[StreamId]:
    """Yield up to `count` ids, leaving the rest in the iterator."""
    for _ in range(count):
        entry_id = next(ids, None)
        if entry_id is None:
            return
        yield entry_id


@COMMANDS.command("XPENDING", -3, "readonly", ONE)
def _xpending(call: Call, cmd: Command) -> Any:
    if len(cmd) != 3 and not 6 <= len(cmd) <= 9:
        raise BadSyntax
    idle_ms, limit, first, last, consumer = 0, 0, FIRST_ID, LAST_ID, None
    if len(cmd) > 3:
        at = 3
        if cmd[3].upper() == b"IDLE":
            idle_ms = integer(cmd[4])
            if len(cmd) < 8:
                raise BadSyntax
            at = 5
        limit = max(0, integer(cmd[at + 2]))
        first, last = interval_start(cmd[at]), interval_end(cmd[at + 1])
        consumer = cmd[at + 3] if len(cmd) > at + 3 else None
    _, group = _require_stream_and_group(call, cmd)
    if len(cmd) == 3:
        return _xpending_summary(group)
    found: list[Any] = []
    for entry_id in group.pending.irange(first, last):
        pending = group.pending[entry_id]
        idle = max(0, call.time_ms - pending.time_ms)
        if len(found) == limit:
            break
        if consumer in (None, pending.consumer) and idle >= idle_ms:
            found.append([id_text(entry_id), pending.consumer, idle, pending.count])
    return found


def _xpending_summary(group: ConsumerGroup) -> list[Any]:
    pending = group.pending
    if not pending:
        return [0, None, None, NIL_ARRAY]
    counts = group.pending_counts()
    return [
        len(pending),
        id_text(pending.peekitem(0)[0]),
        id_text(pending.peekitem(-1)[0]),
        [[name, b"%d" % counts[name]] for name in group.consumers if counts[name]],
    ]
