"""Stream commands for entries, ranges and trimming. Consumer groups are in `stream_groups`.

Redis stores entries in nodes of limited size (`stream-node-max-entries`, `-bytes`), and `XTRIM …
MAXLEN ~ 120` removes only whole nodes: 100 of 250 small entries, not 130. Exact trimming would
satisfy the documentation of `~`, but clients can see the count. So a `StreamBlock` tracks the
bounds of each node, and entries are sized as Redis's t_stream.c serializes them.

Replicated commands contain the generated id and the exact trimming bound, because replicas apply
them at another time and may have different node boundaries.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, OK, BadSyntax, Command, Error
from targets.engine.encodings import DEFAULT, Encodings
from targets.engine.execution import NO_SUCH_KEY, Call, Commands
from targets.engine.parsing import integer
from targets.engine.serialization import listpack
from targets.engine.state import State
from targets.engine.table import ONE, arity_error
from targets.engine.values import COUNT_MAX, FIRST_ID, LAST_ID, Stream, StreamBlock, StreamId

COMMANDS: Commands = Commands()

BAD_ID = "ERR Invalid stream ID specified as stream command argument"
UINT64 = 2**64
# without LIMIT, approximate trimming removes at most this many full radix tree nodes
MAX_TRIMMED_BLOCKS = 100
# Options of XADD, with their numbers of arguments.
_IDEMPOTENCY_OPTIONS = {b"IDMP": 2, b"IDMPAUTO": 1}

# --- ids

_UNSIGNED = re.compile(rb"\+?[0-9]+")


def _parse_uint64(arg: bytes) -> int:
    if not _UNSIGNED.fullmatch(arg) or int(arg) >= UINT64:
        raise Error(BAD_ID)
    return int(arg)


class _ParsedId(NamedTuple):
    """A parsed id. `exact` is false for `ms-*`, whose sequence number is generated."""

    id: StreamId
    exact: bool


def _parse_id(arg: bytes, missing: int, *, strict: bool, auto: bool = False) -> _ParsedId:
    if arg in (b"-", b"+") and not strict:
        return _ParsedId(FIRST_ID if arg == b"-" else LAST_ID, True)
    if len(arg) > 127:
        raise Error(BAD_ID)
    ms, dash, seq = arg.partition(b"-")
    if auto and dash and seq == b"*":
        return _ParsedId((_parse_uint64(ms), 0), False)
    return _ParsedId((_parse_uint64(ms), _parse_uint64(seq) if dash else missing), True)


def parse_stream_id(arg: bytes, missing: int = 0, *, strict: bool = True) -> StreamId:
    """Parse a stream id, `ms` or `ms-seq`. Raises `Error` if it is malformed.

    Args:
        missing: The sequence number to use if the id has none.
        strict: Whether to reject the special ids `-` and `+`.
    """
    return _parse_id(arg, missing, strict=strict).id


def id_text(entry_id: StreamId) -> bytes:
    return b"%d-%d" % entry_id


def successor_id(entry_id: StreamId) -> StreamId | None:
    """Return the next possible stream id, or None for the largest id."""
    ms, seq = entry_id
    if seq < UINT64 - 1:
        return ms, seq + 1
    return (ms + 1, 0) if ms < UINT64 - 1 else None


def predecessor_id(entry_id: StreamId) -> StreamId | None:
    """Return the previous possible stream id, or None for 0-0."""
    ms, seq = entry_id
    if seq:
        return ms, seq - 1
    return (ms - 1, UINT64 - 1) if ms else None


def interval_start(arg: bytes) -> StreamId:
    """Parse the start of a range: `-`, an id, or `(id` for an exclusive bound."""
    if arg[:1] != b"(" or len(arg) == 1:
        return _parse_id(arg, 0, strict=False).id
    found = successor_id(parse_stream_id(arg[1:]))
    if found is None:
        raise Error("ERR invalid start ID for the interval")
    return found


def interval_end(arg: bytes) -> StreamId:
    """Parse the end of a range: `+`, an id, or `(id` for an exclusive bound."""
    if arg[:1] != b"(" or len(arg) == 1:
        return _parse_id(arg, UINT64 - 1, strict=False).id
    found = predecessor_id(parse_stream_id(arg[1:], UINT64 - 1))
    if found is None:
        raise Error("ERR invalid end ID for the interval")
    return found


# --- blocks


def _listpack_size(args: Iterable[listpack.Element]) -> int:
    return sum(len(listpack.encode_element(arg)) for arg in args)


def to_signed_64(difference: int) -> int:
    """Convert a difference of unsigned numbers to a signed 64-bit one, as listpacks store it."""
    return (difference + 2**63) % UINT64 - 2**63


def _entry_size(block: StreamBlock, entry_id: StreamId, fields: tuple[bytes, ...]) -> int:
    """Return the size in bytes of an entry in the listpack of a stream's radix tree node."""
    names = fields[::2]
    ms, seq = (to_signed_64(a - b) for a, b in zip(entry_id, block.first, strict=True))
    # An entry with the same field names as the listpack's first entry stores only its values. The
    # elements are flags, the id relative to that first entry, the data, and an element count.
    if names == block.fields:
        return _listpack_size([2, ms, seq, *fields[1::2], len(names) + 3])
    return _listpack_size([0, ms, seq, len(names), *fields, 2 * len(names) + 4])


def new_block(first: StreamId, names: tuple[bytes, ...]) -> StreamBlock:
    """Return an empty radix tree node of a stream; `names` are its first entry's fields."""
    return StreamBlock(
        first, names, listpack.HEADER_BYTES + 1 + _listpack_size([1, 0, len(names), *names, 0])
    )


def append_entry(
    stream: Stream,
    entry_id: StreamId,
    fields: tuple[bytes, ...],
    into: StreamBlock | None = None,
    limits: Encodings = DEFAULT,
) -> None:
    """Append an entry to a stream.

    It goes into the radix tree node ("block") `into` if that is given. Otherwise it goes into the
    last block, or into a new block if the last one has reached `limits`.
    """
    block = into
    if block is None and stream.blocks:
        block = stream.blocks[-1]
        full = 0 < limits.stream_node_max_bytes <= block.size + sum(map(len, fields))
        block = None if full or 0 < limits.stream_node_max_entries <= block.live else block
    if block is None:
        block = new_block(entry_id, fields[::2])
        stream.blocks.append(block)
    block.size += _entry_size(block, entry_id, fields)
    block.live += 1
    block.last = entry_id
    stream.entries[entry_id] = fields
    stream.last_id = entry_id
    stream.added = min(stream.added + 1, COUNT_MAX)


def _block_index(stream: Stream, entry_id: StreamId) -> int:
    low, high = 0, len(stream.blocks)
    while low < high:
        middle = (low + high) // 2
        if stream.blocks[middle].first <= entry_id:
            low = middle + 1
        else:
            high = middle
    return low - 1


def remove_entry(stream: Stream, entry_id: StreamId) -> bool:
    """Remove an entry, and its radix tree node if emptied; return whether the entry existed."""
    if stream.entries.pop(entry_id, None) is None:
        return False
    index = _block_index(stream, entry_id)
    stream.blocks[index].live -= 1
    if not stream.blocks[index].live:
        del stream.blocks[index]
    return True


# --- trimming


class AddOptions(NamedTuple):
    """The options of XADD or XTRIM.

    Attributes:
        strategy: MAXLEN, MINID or None.
        most: The MAXLEN threshold.
        least: The MINID threshold.
        at: The index of the id argument.
        bound_at: The index of the threshold argument.
        policy: KEEPREF, DELREF, ACKED or None: how references to trimmed entries are handled.
        idempotent: Whether a server may discard the entry as a duplicate. This engine never does.
    """

    strategy: bytes | None
    approximate: bool
    most: int
    least: StreamId
    limit: int
    create: bool
    at: int
    id: _ParsedId | None
    bound_at: int
    policy: bytes | None = None
    idempotent: bool = False


def parse_add_options(state: State, cmd: Command, *, adding: bool) -> AddOptions:
    """Parse the options of XADD, or of XTRIM; raises `Error`."""
    strategy: bytes | None = None
    approximate, create, limit, idempotent = False, True, None, False
    max_len, min_id, bound_at, explicit_id = 0, FIRST_ID, 0, None
    policy: bytes | None = None
    i = 2
    while i < len(cmd):
        arg, more = cmd[i].upper(), len(cmd) - 1 - i
        if adding and arg == b"*":
            break
        if arg in (b"MAXLEN", b"MINID") and more:
            if strategy is not None:
                raise BadSyntax(
                    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
                )
            approximate = more >= 2 and cmd[i + 1] == b"~"
            i += 1 + (more >= 2 and cmd[i + 1] in (b"~", b"="))
            strategy, bound_at = arg, i
            if arg == b"MAXLEN":
                max_len = integer(cmd[i])
                if max_len < 0:
                    raise Error("ERR The MAXLEN argument must be >= 0.")
            else:
                min_id = parse_stream_id(cmd[i])
        elif arg == b"LIMIT" and more:
            i += 1
            limit = integer(cmd[i])
            if limit < 0:
                raise Error("ERR The LIMIT argument must be >= 0.")
        elif adding and arg == b"NOMKSTREAM":
            create = False
        elif (
            arg in (b"KEEPREF", b"DELREF", b"ACKED")
            and policy is None
            and state.version.since((8, 2))
        ):
            policy = arg
        elif adding and arg in _IDEMPOTENCY_OPTIONS and state.version.since((8, 6)):
            idempotent = True
            i += _IDEMPOTENCY_OPTIONS[arg]
        elif adding:
            explicit_id = _parse_id(cmd[i], 0, strict=True, auto=state.version.number >= (7, 0))
            break
        else:
            raise BadSyntax
        i += 1
    if limit and strategy is None:
        raise BadSyntax(
            "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
        )
    if strategy is None and not adding:
        raise BadSyntax("ERR syntax error, XTRIM must be called with a trimming strategy")
    if limit is not None and not approximate:
        raise BadSyntax("ERR syntax error, LIMIT cannot be used without the special ~ option")
    default_limit = MAX_TRIMMED_BLOCKS * (state.encodings.stream_node_max_entries or 100)
    limit = (default_limit if limit is None else limit) if approximate else 0
    return AddOptions(
        strategy,
        approximate,
        max_len,
        min_id,
        limit,
        create,
        i,
        explicit_id,
        bound_at,
        policy,
        idempotent,
    )


def _trim_stream(stream: Stream, o: AddOptions) -> int:
    """Trim a stream, and return the number of entries removed.

    Whole radix tree nodes are removed first and then, unless the bound has `~`, single entries.
    """
    if o.policy in (b"DELREF", b"ACKED") and stream.groups:
        return _trim_with_references(stream, o)
    removed = 0

    def is_within_bound(length: int, first: StreamId) -> bool:
        return length <= o.most if o.strategy == b"MAXLEN" else first >= o.least

    while stream.blocks:
        if o.strategy == b"MAXLEN" and len(stream) <= o.most:
            break
        block = stream.blocks[0]
        if o.limit and removed + block.live > o.limit:
            break
        if o.strategy == b"MAXLEN":
            can_remove_block = len(stream) - block.live >= o.most
        else:
            can_remove_block = block.last < o.least
        if not can_remove_block:
            break
        for entry_id in list(stream.entries.islice(0, block.live)):
            del stream.entries[entry_id]
        removed += block.live
        del stream.blocks[0]
    while (
        not o.approximate and stream.entries and not is_within_bound(len(stream), stream.first_id)
    ):
        remove_entry(stream, stream.first_id)
        removed += 1
    return removed


def _trim_with_references(stream: Stream, o: AddOptions) -> int:
    """Trim with the DELREF or ACKED policy, and return the number of entries removed.

    DELREF also removes the entries from the consumer groups' pending lists. ACKED skips entries
    that a group has pending or has yet to read.
    """
    removed = 0
    for entry_id in [] if o.approximate else list(stream.entries):
        if o.strategy == b"MAXLEN" and len(stream) <= o.most:
            break
        if o.strategy == b"MINID" and entry_id >= o.least:
            break
        groups = stream.groups.values()
        if o.policy == b"ACKED" and any(
            entry_id in group.pending or entry_id > group.last_id for group in groups
        ):
            continue
        for group in groups:
            group.pending.pop(entry_id, None)
        remove_entry(stream, entry_id)
        removed += 1
    return removed


def _as_exact_trim(cmd: Command, o: AddOptions, stream: Stream) -> list[bytes]:
    """Rewrite an approximate trim as the exact trim that has the same result."""
    args = list(cmd)
    first = stream.first_id if len(stream) else LAST_ID
    bound = b"%d" % len(stream) if o.strategy == b"MAXLEN" else id_text(first)
    args[o.bound_at - 1 : o.bound_at + 1] = [b"=", bound]
    for i in range(2, o.at - 1):
        if args[i].upper() == b"LIMIT" and i != o.bound_at:
            del args[i : i + 2]
            break
    return args


# --- commands


@COMMANDS.command("XADD", -5, "write denyoom fast", ONE)
def _xadd(call: Call, cmd: Command) -> Any:
    o = parse_add_options(call.state, cmd, adding=True)
    fields = cmd[o.at + 1 :]
    if len(fields) < 2 or len(fields) % 2:
        raise arity_error("xadd")
    if o.id == _ParsedId(FIRST_ID, True):
        raise Error("ERR The ID specified in XADD must be greater than 0-0")
    stream = call.lookup_typed(cmd[1], Stream)
    if stream is None:
        if not o.create:
            return None
        stream = Stream()
    if stream.last_id == LAST_ID:
        raise Error("ERR The stream has exhausted the last possible ID, unable to add more items")
    entry_id = _next_id(stream, o.id, call.time_ms)
    append_entry(stream, entry_id, fields, limits=call.state.encodings)
    call.put(cmd[1], stream)
    args = list(cmd)
    if o.strategy is not None:
        _trim_stream(stream, o)
        if o.approximate:
            args = _as_exact_trim(cmd, o, stream)
    if o.id is None or not o.id.exact:
        args[len(args) - len(fields) - 1] = id_text(entry_id)
    call.propagate_instead(tuple(args))
    return id_text(entry_id)


def _next_id(stream: Stream, explicit_id: _ParsedId | None, time_ms: int) -> StreamId:
    entry_id: StreamId | None
    if explicit_id is None:
        entry_id = (time_ms, 0) if time_ms > stream.last_id[0] else successor_id(stream.last_id)
    elif explicit_id.exact or explicit_id.id[0] != stream.last_id[0]:
        entry_id = explicit_id.id
    else:
        ms, seq = stream.last_id
        entry_id = (ms, seq + 1) if seq < UINT64 - 1 else None
    if entry_id is None or entry_id <= stream.last_id:
        raise Error(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item"
        )
    return entry_id


@COMMANDS.command("XTRIM", -4, "write", ONE)
def _xtrim(call: Call, cmd: Command) -> Any:
    o = parse_add_options(call.state, cmd, adding=False)
    stream = call.lookup_typed(cmd[1], Stream)
    if stream is None:
        return 0
    removed = _trim_stream(stream, o)
    if removed:
        call.touch(cmd[1])
        if o.approximate:
            call.propagate_instead(tuple(_as_exact_trim(cmd, o._replace(at=len(cmd) + 1), stream)))
    return removed


@COMMANDS.command("XLEN", 2, "readonly fast", ONE)
def _xlen(call: Call, cmd: Command) -> Any:
    stream = call.lookup_typed(cmd[1], Stream)
    return 0 if stream is None else len(stream)


def entry_reply(entry_id: StreamId, fields: Sequence[bytes]) -> list[Any]:
    """Format an entry for a reply: [id, [field, value, …]]."""
    return [id_text(entry_id), list(fields)]


def ids_in_range(
    stream: Stream, first: StreamId, last: StreamId, limit: int = 0, *, reverse: bool = False
) -> list[StreamId]:
    """Return up to `limit` ids (0 for all) in an inclusive range."""
    found = []
    for entry_id in stream.entries.irange(first, last, reverse=reverse):
        found.append(entry_id)
        if len(found) == limit:
            break
    return found


def _range_reply(call: Call, cmd: Command, *, reverse: bool) -> Any:
    low, high = (cmd[3], cmd[2]) if reverse else (cmd[2], cmd[3])
    first, last = interval_start(low), interval_end(high)
    limit = -1
    args = list(cmd[4:])
    while args:
        if args.pop(0).upper() != b"COUNT" or not args:
            raise BadSyntax
        limit = max(0, integer(args.pop(0)))
    stream = call.lookup_typed(cmd[1], Stream)
    if stream is None:
        return []
    if limit == 0:
        return NIL_ARRAY
    found = ids_in_range(stream, first, last, max(0, limit), reverse=reverse)
    return [entry_reply(entry_id, stream.entries[entry_id]) for entry_id in found]


@COMMANDS.command("XRANGE", -4, "readonly", ONE)
def _xrange(call: Call, cmd: Command) -> Any:
    return _range_reply(call, cmd, reverse=False)


@COMMANDS.command("XREVRANGE", -4, "readonly", ONE)
def _xrevrange(call: Call, cmd: Command) -> Any:
    return _range_reply(call, cmd, reverse=True)


@COMMANDS.command("XDEL", -3, "write fast", ONE)
def _xdel(call: Call, cmd: Command) -> Any:
    stream = call.lookup_typed(cmd[1], Stream)
    if stream is None:
        return 0
    removed = 0
    # Parse every id first, so that a malformed id leaves the stream unchanged.
    for entry_id in [parse_stream_id(arg) for arg in cmd[2:]]:
        if remove_entry(stream, entry_id):
            stream.max_deleted = max(stream.max_deleted, entry_id)
            removed += 1
    if removed:
        call.touch(cmd[1])
    return removed


@COMMANDS.command("XSETID", -3, "write denyoom fast", ONE)
def _xsetid(call: Call, cmd: Command) -> Any:
    entry_id = parse_stream_id(cmd[2])
    added, deleted = None, FIRST_ID
    args = list(cmd[3:])
    while args:
        arg = args.pop(0).upper()
        if arg == b"ENTRIESADDED" and args:
            added = integer(args.pop(0))
            if added < 0:
                raise Error("ERR entries_added must be positive")
        elif arg == b"MAXDELETEDID" and args:
            deleted = parse_stream_id(args.pop(0))
            if entry_id < deleted:
                raise Error(
                    "ERR The ID specified in XSETID is smaller than the provided "
                    "max_deleted_entry_id"
                )
        else:
            raise BadSyntax
    stream = call.lookup_typed(cmd[1], Stream)
    if stream is None:
        raise Error(NO_SUCH_KEY)
    is_below_deleted_id = call.version.number >= (7, 0) and entry_id < stream.max_deleted
    if is_below_deleted_id and not call.has_bug(known_bugs.XSETID_BELOW_DELETED_ID):
        raise Error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if len(stream) and entry_id < stream.top_id:
        raise Error("ERR The ID specified in XSETID is smaller than the target stream top item")
    if len(stream) and added is not None and len(stream) > added:
        raise Error(
            "ERR The entries_added specified in XSETID is smaller than the target stream length"
        )
    stream.last_id = entry_id
    stream.added = stream.added if added is None else added
    stream.max_deleted = deleted if deleted != FIRST_ID else stream.max_deleted
    call.touch(cmd[1])
    return OK
