"""Rules for stream commands, in the model of recorded application traffic.

Each rule first takes the server's free choices from the recorded reply: a generated id, how far the
stream was trimmed, which entries were idle. Then the engine executes the command, and the replies
are compared. Idle times are never checked, so the engine's clock is always 0.
`uncertain_streams.py` describes what remains unknown without a reply.

For example, if `XADD s * f v` returned 5-0, the engine executes `XADD s 5-0 f v`. That fails, and
so reveals a violation, if the model's stream already has the id 5-0 or a later one.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.plugins.applications.models.nondeterminism import rejects_arguments
from harness.plugins.applications.models.uncertain_streams import (
    DURABLE,
    UNKNOWN_OWNER,
    is_ambiguous,
    is_uncertain,
    may_be_trimmed,
    note_present,
    prune_uncertainty,
    replace_placeholder_ids,
    trim_through,
)
from harness.redis.resp import Command, Error, RefusedInScript
from targets.engine.datatypes.stream_reads import (
    DEFAULT_BLOCKED_COUNT,
    ReadOptions,
    parse_read_options,
)
from targets.engine.datatypes.streams import (
    AddOptions,
    id_text,
    ids_in_range,
    interval_end,
    interval_start,
    parse_add_options,
    parse_stream_id,
    successor_id,
)
from targets.engine.execution import Call
from targets.engine.frozen_state import copy_value
from targets.engine.history_encoding import shorten_reply_string
from targets.engine.models.base import UNUSED_RNG
from targets.engine.models.blocking_commands import is_woken_by_deleted_entry
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.models.replies import is_error
from targets.engine.parsing import INT64, integer
from targets.engine.protocol import Context
from targets.engine.values import FIRST_ID, LAST_ID, ConsumerGroup, Stream, StreamId

Rule = Callable[["Keyspace", "SentCommand"], bool]
_ID: Final = re.compile(r"([0-9]{1,20})-([0-9]{1,20})")
# The fields of XINFO STREAM that are the same on all nodes and versions.
_STREAM_FIELDS: Final = (
    "length",
    "last-generated-id",
    "max-deleted-entry-id",
    "entries-added",
    "first-entry",
    "last-entry",
)
# The options of XCFGSET, as XINFO STREAM names them, with their largest values.
_MAX_SETTING_VALUES: Final = {"idmp-duration": 86_400, "idmp-maxsize": 10_000}


class _ContradictionError(Exception):
    """No choice of the server explains the reply."""


class _UndecidedError(Exception):
    """The command depends on something that the model does not know about the stream.

    Examples are an id that no reply has shown, and how far approximate trimming went.
    """


def _with_uncertainty_handling(rule: Rule) -> Rule:
    """Wrap a stream command's check to handle streams that the model knows only partly.

    A `_ContradictionError` becomes an incorrect reply, and an `_UndecidedError` makes the command
    unchecked.
    """

    def run(keyspace: Keyspace, sent: SentCommand) -> bool:
        values = keyspace.state.values
        if is_error(sent.seen):  # errors such as NOGROUP do not depend on unknown ids or trimming
            return keyspace.check(sent, time_ms=0)
        before = {key: values[key] for key in sent.keys if is_uncertain(values.get(key))}
        removed = {key: each.removed for key, each in before.items() if type(each) is Stream}
        if not sent.entry.write:  # callers do not expect a read to change values in place
            values.update({key: copy_value(value) for key, value in before.items()})
        try:
            is_correct = rule(keyspace, sent)
        except _ContradictionError:
            is_correct = False
        except (_UndecidedError, Error) as e:  # `Error`: the engine rejects the arguments
            if not sent.entry.write:
                values.update(before)
            has_failed = isinstance(e, Error) and not sent.known
            if has_failed and not rejects_arguments(sent.entry.name, e, known=False):
                return True
            return keyspace.accept_unchecked(sent)
        if not is_correct and not sent.entry.write:
            values.update(before)
            return False
        keyspace.written.update(before)
        for key in before:
            stream = values.get(key)
            if type(stream) is Stream and not prune_uncertainty(stream, removed[key]):
                keyspace.forget([key], sent.entry.name)
        return is_correct

    return run


def _stream_or_empty(keyspace: Keyspace, key: bytes) -> Stream:
    """Return the stream at a key, or a temporary empty stream if the key holds none."""
    value = keyspace.state.values.get(key)
    return value if type(value) is Stream else Stream()


def _check_with_placeholders(
    keyspace: Keyspace, sent: SentCommand, matches: Callable[[Any, Any], bool] | None = None
) -> bool:
    """Check a command on streams that may have entries whose real id is unknown.

    The model gives such an entry the smallest possible id as a placeholder, so any later id is
    accepted in its place.
    """
    unseen = [s.unseen for key in sent.keys if (s := _stream_or_empty(keyspace, key)).unseen]
    if matches is None and unseen:
        return keyspace.check(
            sent, lambda a, b: _equal_up_to_placeholders(a, b, unseen[0]), time_ms=0
        )
    return keyspace.check(sent, matches, time_ms=0)


def _equal_up_to_placeholders(expected: Any, seen: Any, unseen: set[StreamId]) -> bool:
    if expected == seen:
        return True
    if type(expected) is tuple and type(seen) is tuple and len(expected) == len(seen):
        return all(
            _equal_up_to_placeholders(a, b, unseen) for a, b in zip(expected, seen, strict=True)
        )
    are_ids = all(type(each) is str and _ID.fullmatch(each) for each in (expected, seen))
    return (
        are_ids
        and _parse_reply_id(expected) in unseen
        and _parse_reply_id(seen) > _parse_reply_id(expected)
    )


# --- parts of recorded replies


def _parse_reply_id(text: Any) -> StreamId:
    found = _ID.fullmatch(text) if type(text) is str else None
    if found is None:
        raise _ContradictionError
    return int(found[1]), int(found[2])


def _reply_array(seen: Any, min_length: int = 0) -> tuple[Any, ...]:
    """Return the elements of an array reply, which must have at least `min_length` elements."""
    seen = () if seen is None else seen
    if type(seen) is not tuple or len(seen) < min_length:
        raise _ContradictionError
    return seen


def _reply_ids(entries: Any) -> list[StreamId]:
    """Return the ids in an array of entries, or of ids."""
    return [
        _parse_reply_id(each if type(each) is str else _reply_array(each, 1)[0])
        for each in _reply_array(entries)
    ]


def _reply_map(seen: Any) -> dict[Any, Any]:
    pairs = _reply_array(seen)
    return dict(zip(pairs[::2], pairs[1::2], strict=False))


def _as_reply_text(name: bytes) -> str:
    return shorten_reply_string(name.decode("latin-1"))


def _require_unambiguous(stream: Stream, ids: Iterable[StreamId]) -> None:
    if any(is_ambiguous(stream, entry_id) for entry_id in ids):
        raise _UndecidedError


# --- adding and trimming


def _last_id_to_trim(stream: Stream, parsed: AddOptions) -> StreamId:
    """Return the last id that exact trimming would remove; FIRST_ID if none."""
    if parsed.strategy == b"MAXLEN":
        excess = len(stream) - parsed.most
        return stream.entries.peekitem(excess - 1)[0] if excess > 0 else FIRST_ID
    earlier = stream.entries.irange(None, parsed.least, inclusive=(True, False), reverse=True)
    return next(earlier, FIRST_ID)


def _trim_depends_on_groups(stream: Stream, parsed: AddOptions) -> bool:
    return parsed.policy in (b"ACKED", b"DELREF") and bool(stream.groups)


def _trim_approximately(stream: Stream, parsed: AddOptions) -> None:
    """Record that approximate trimming may have removed any entry that exact trimming would."""
    last = _last_id_to_trim(stream, parsed)
    if last != FIRST_ID and _trim_depends_on_groups(stream, parsed):
        raise _UndecidedError
    stream.trimmable = max(stream.trimmable, last)


def _require_exact_trimming(stream: Stream, parsed: AddOptions) -> None:
    if _trim_depends_on_groups(stream, parsed) and is_uncertain(stream):
        raise _UndecidedError
    if parsed.strategy == b"MINID":
        _require_unambiguous(stream, [parsed.least])


def _check_xadd(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check XADD, by executing it with an explicit id and without approximate trimming."""
    command, key = sent.command, sent.keys[0]
    parsed = parse_add_options(keyspace.state, command, adding=True)
    stream = _stream_or_empty(keyspace, key)
    if parsed.at >= len(command):  # the command has no id argument
        raise _UndecidedError
    if parsed.idempotent and _idempotent_xadd_adds_nothing(stream, parsed, sent):
        return True
    if sent.known:
        id_arg = _id_arg_from_reply(stream, parsed, sent)
    else:
        id_arg = _id_arg_without_reply(stream, parsed, command)
    options = _options_with_exact_trimming(stream, parsed, command)
    added_before = stream.added
    exact = (*command[:2], *options, id_arg, *command[parsed.at + 1 :])
    is_correct = keyspace.check(sent._replace(command=exact), time_ms=0)
    stream = _stream_or_empty(keyspace, key)  # the command may have created the stream
    if stream.added > added_before:
        if not sent.known and parsed.id is None:
            _mark_last_id_as_placeholder(stream)
        if parsed.approximate:
            _trim_approximately(stream, parsed)
    return is_correct


def _generated_id(parsed: AddOptions, sent: SentCommand) -> StreamId | None:
    """Return the id in the reply to XADD, if the server chose it: for `*` or `5-*`."""
    is_generated = parsed.id is None or not parsed.id.exact
    return _parse_reply_id(sent.seen) if is_generated and sent.seen is not None else None


def _idempotent_xadd_adds_nothing(stream: Stream, parsed: AddOptions, sent: SentCommand) -> bool:
    """Return whether an idempotent XADD was refused, or discarded as a duplicate.

    The model lacks the idempotency records. It recognizes a duplicate only by the reply, which is
    the id of an existing entry.
    """
    if not sent.known:
        if parsed.id is not None:
            return True  # an idempotent XADD is refused unless its id is *
        if stream.added:
            raise _UndecidedError  # it may be a duplicate
        return False
    entry_id = _generated_id(parsed, sent)
    if entry_id is None:
        return False
    if entry_id <= stream.last_id or stream.last_id in stream.unseen:
        _require_unambiguous(stream, [entry_id])
        return True
    return False


def _id_arg_from_reply(stream: Stream, parsed: AddOptions, sent: SentCommand) -> bytes:
    """Return the id argument with which the engine repeats an XADD that has a reply.

    The id for `*` depends on the server's clock, so it is taken from the reply. The engine computes
    the id for `5-*` itself, unless the last id, from which it would count, is a placeholder.
    """
    entry_id = _generated_id(parsed, sent)
    if entry_id is None:
        return sent.command[parsed.at]
    if parsed.id is None:
        return id_text(entry_id)
    has_requested_ms = parsed.id.id[0] == entry_id[0]
    if stream.last_id in stream.unseen and has_requested_ms:
        return id_text(entry_id)
    return sent.command[parsed.at]


def _id_arg_without_reply(stream: Stream, parsed: AddOptions, command: Sequence[bytes]) -> bytes:
    """Return the id argument with which the engine repeats an XADD that has no reply.

    The id for `*` is unknown, so the entry gets the smallest possible id as a placeholder. That
    works only if it compares with the groups' positions and MINID as the real id does.
    """
    if parsed.id is not None:
        if stream.last_id in stream.unseen:
            raise _UndecidedError  # the requested id may have been too small
        return command[parsed.at]
    is_group_ahead = any(group.last_id > stream.last_id for group in stream.groups.values())
    is_minid_ahead = parsed.least > stream.last_id and not parsed.approximate
    if is_group_ahead or is_minid_ahead:
        raise _UndecidedError
    return id_text(successor_id(stream.last_id) or LAST_ID)


def _options_with_exact_trimming(
    stream: Stream, parsed: AddOptions, command: Sequence[bytes]
) -> Sequence[bytes]:
    """Return the options of XADD that the engine can apply exactly as the server did.

    How far approximate trimming goes is the server's choice, so it is omitted here.
    """
    if parsed.approximate:
        return () if parsed.create else (b"NOMKSTREAM",)
    if parsed.strategy is not None:
        _require_exact_trimming(stream, parsed)
    return command[2 : parsed.at]


def _mark_last_id_as_placeholder(stream: Stream) -> None:
    """Record that the real id of the entry just added is unknown."""
    stream.unseen.add(stream.last_id)
    if stream.last_id not in stream.entries:  # trimmed at once, so no read will return the entry
        raise _UndecidedError


def _check_xtrim(keyspace: Keyspace, sent: SentCommand) -> bool:
    parsed = parse_add_options(keyspace.state, sent.command, adding=False)
    stream, seen = _stream_or_empty(keyspace, sent.keys[0]), sent.seen
    if not stream.entries:
        return _check_with_placeholders(keyspace, sent)
    if sent.known and type(seen) is not int:
        return False
    maybe_trimmed = stream.entries.bisect_right(stream.trimmable)
    if not parsed.approximate:
        _require_exact_trimming(stream, parsed)
        return keyspace.check(
            sent,
            lambda n, _: max(0, n - maybe_trimmed) <= seen <= n,
            may_change_nothing=maybe_trimmed > 0,
        )
    if sent.known and seen == 0:
        return True
    if not sent.known:
        _trim_approximately(stream, parsed)
        keyspace.record_writes(sent.keys, 0, sent.keys)
        return True
    if _trim_depends_on_groups(stream, parsed):
        raise _UndecidedError
    max_removed = stream.entries.bisect_right(_last_id_to_trim(stream, parsed))
    if not 0 < seen <= max_removed:
        return False
    if maybe_trimmed:  # the removed entries follow any that earlier trimming had removed
        stream.trimmable = stream.entries.peekitem(min(maybe_trimmed + seen, max_removed) - 1)[0]
    trim_through(stream, stream.entries.peekitem(seen - 1)[0])
    keyspace.record_writes(sent.keys, 0)
    return True


# --- reading entries


class _RequestedRange(NamedTuple):
    first: StreamId
    last: StreamId
    most: int  # 0: no limit
    reverse: bool = False


def _observe_range(
    stream: Stream, requested: _RequestedRange, seen: Sequence[StreamId] | None
) -> None:
    """Refine the model's stream with the ids that a range read returned.

    The ids show how far the stream was trimmed, and reveal the ids of entries whose XADD had no
    reply. `seen` is None if there was no reply.
    """
    first, last, most, reverse = requested
    if stream.trimmable != FIRST_ID and first <= stream.trimmable:
        if seen is None:
            raise _UndecidedError
        model_ids = ids_in_range(stream, first, last)
        trimmed_count = len(model_ids) - len(seen)
        if most and len(seen) == most:  # the limit hides how many entries the range has
            if reverse:
                trimmed_count = 0
            elif any(each in stream.unseen for each in model_ids if each <= stream.trimmable):
                raise _UndecidedError
            else:
                trimmed_count = sum(
                    each < seen[0] and each <= stream.trimmable for each in model_ids
                )
        if trimmed_count < 0 or (trimmed_count and model_ids[trimmed_count - 1] > stream.trimmable):
            raise _ContradictionError
        if trimmed_count:
            trim_through(stream, model_ids[trimmed_count - 1])
        if seen and len(seen) <= len(model_ids):
            note_present(stream, model_ids[-len(seen)] if reverse else model_ids[trimmed_count])
    if stream.unseen and seen:
        pairs = zip(ids_in_range(stream, first, last, most, reverse=reverse), seen, strict=False)
        real = {old: new for old, new in pairs if old in stream.unseen}
        if real and not replace_placeholder_ids(stream, real):
            raise _ContradictionError


def _check_xrange(keyspace: Keyspace, sent: SentCommand) -> bool:
    command, stream = sent.command, _stream_or_empty(keyspace, sent.keys[0])
    if sent.known and is_uncertain(stream):
        reverse = sent.entry.name == "XREVRANGE"
        low, high = (command[3], command[2]) if reverse else command[2:4]
        counted = len(command) == 6 and command[4].upper() == b"COUNT" and command[5].isdigit()
        most = int(command[5]) if counted else 0
        if len(command) > 4 and not most:
            raise _UndecidedError
        requested = _RequestedRange(interval_start(low), interval_end(high), most, reverse)
        # An entry of unknown id has the smallest possible id as a placeholder. A bound just below
        # it, as in "(last seen id", precedes the real id, too.
        below = parse_stream_id(low[1:]) if low[:1] == b"(" else requested.first
        _require_unambiguous(stream, [below, requested.last])
        _observe_range(stream, requested, _reply_ids(sent.seen))
    return keyspace.check(sent, time_ms=0)


def is_refused_in_script(keyspace: Keyspace, command: Command) -> bool:
    """Return whether a server refuses a write in a script, although a client may send it.

    MONITOR shows such a command even though it was refused.
    """
    if command[0].upper() != b"XREADGROUP":
        return False
    call = Call(keyspace.state, keyspace.commands, Context(0, UNUSED_RNG))
    call.in_script = True
    try:
        parse_read_options(call, command, in_group=True)
    except Error as e:
        return isinstance(e, RefusedInScript)
    return False


def _has_several_ids(keys: Sequence[bytes], ids: Sequence[bytes]) -> bool:
    """Return whether a read names some stream with different ids."""
    return len(set(keys)) < len(set(zip(keys, ids, strict=True)))


def _check_xread(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check XREAD, or XREADGROUP without CLAIM, after refining uncertain streams with the reply."""
    state = keyspace.state
    call = Call(state, keyspace.commands, Context(0, UNUSED_RNG))
    parsed = parse_read_options(call, sent.command, in_group=sent.entry.write)
    _require_known_start_ids(parsed)
    if is_woken_by_deleted_entry(state.version, sent.words, sent.seen, state.values):
        sent = sent._replace(seen=None)  # a known bug; a correct server would have returned nil
    replies = _entries_by_key(sent.seen) if sent.known else None
    if replies and _has_default_blocked_count(parsed, replies):
        parsed = parsed._replace(most=DEFAULT_BLOCKED_COUNT)
        name, *args = sent.command
        sent = sent._replace(command=(name, b"COUNT", b"%d" % parsed.most, *args))
    groups: dict[bytes, ConsumerGroup] = {}
    for key, id_arg in zip(parsed.keys, parsed.ids, strict=True):
        stream = _stream_or_empty(keyspace, key)
        group: ConsumerGroup | None = None
        if parsed.group is not None:
            group = stream.groups.get(parsed.group[0])
            if group is None:
                continue  # the engine replies NOGROUP, whatever the entries are
            groups[key] = group
        if is_uncertain(stream):
            entries = _entries_of_uncertain_stream(parsed, key, id_arg, replies)
            _observe_read(stream, group, parsed, id_arg, entries)
    if parsed.group is None:
        return keyspace.check(sent, time_ms=0)
    return _check_consumer_command(keyspace, sent, groups, parsed.group[1])


def _require_known_start_ids(parsed: ReadOptions) -> None:
    """Leave a read unchecked if the model cannot tell after which ids it starts."""
    if b"$" in parsed.ids:  # `$` is resolved at the time of the call, not of the reply
        raise _UndecidedError
    is_blocking_xread = parsed.block_ms is not None and parsed.group is None
    if is_blocking_xread and _has_several_ids(parsed.keys, parsed.ids):
        # Redis 7.0 waits for the first id only, and later versions for each id.
        raise _UndecidedError


def _entries_by_key(seen: Any) -> dict[Any, Any]:
    """Return the entries of each stream in a reply to XREAD or XREADGROUP."""
    return dict(_reply_array(each, 2)[:2] for each in _reply_array(seen))


def _has_default_blocked_count(parsed: ReadOptions, replies: Mapping[Any, Any]) -> bool:
    """Return whether a reply may have been cut off at the default COUNT of a blocked client.

    The engine executes the read without blocking, so it needs that COUNT spelled out.
    """
    if parsed.block_ms is None or parsed.most:
        return False
    return any(len(_reply_array(each)) == DEFAULT_BLOCKED_COUNT for each in replies.values())


def _entries_of_uncertain_stream(
    parsed: ReadOptions, key: bytes, id_arg: bytes, replies: Mapping[Any, Any] | None
) -> Sequence[Any] | None:
    """Return the entries that a read returned for a key; None if there was no reply.

    They can refine the stream only if they are one range after a start id. That excludes `+`, which
    reads the last entry, and a key that the command names twice.
    """
    if id_arg == b"+" or parsed.keys.count(key) > 1:
        raise _UndecidedError
    return None if replies is None else _reply_array(replies.get(_as_reply_text(key)))


def _observe_read(
    stream: Stream,
    group: ConsumerGroup | None,
    parsed: ReadOptions,
    id_arg: bytes,
    entries: Sequence[Any] | None,
) -> None:
    """Refine the model's stream with the entries that XREAD or XREADGROUP returned for it.

    XREAD reads the entries after its id, and XREADGROUP with `>` those after the group's position.
    With any other id, XREADGROUP reads the consumer's pending entries instead.
    """
    reads_new = id_arg == b">"
    start = group.last_id if group is not None and reads_new else parse_stream_id(id_arg)
    if not reads_new:
        _require_unambiguous(stream, [start])
    if group is not None and parsed.group is not None and not reads_new:
        requested = _RequestedRange(start, LAST_ID, parsed.most)
        _observe_pending_read(stream, group, parsed.group[1], requested, entries)
    elif (first := successor_id(start)) is not None:
        seen = None if entries is None else _reply_ids(entries)
        _observe_range(stream, _RequestedRange(first, LAST_ID, parsed.most), seen)


def _check_xreadgroup(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check XREADGROUP.

    With CLAIM, the reply starts with idle pending entries, and each entry also has its idle time
    and delivery count.
    """
    command = sent.command
    args = [arg.upper() for arg in command]
    end = args.index(b"STREAMS", 4) if b"STREAMS" in args[4:] else 0
    if args[1] != b"GROUP" or b"CLAIM" not in args[4:end]:
        return _check_xread(keyspace, sent)
    at = args.index(b"CLAIM", 4)
    without_claim = (*command[:at], *command[at + 2 :])
    call = Call(keyspace.state, keyspace.commands, Context(0, UNUSED_RNG))
    parsed = parse_read_options(call, without_claim, in_group=True)
    groups = [_stream_or_empty(keyspace, key).groups.get(command[2]) for key in parsed.keys]
    if None in groups:
        return _check_xread(keyspace, sent._replace(command=without_claim))
    if _has_several_ids(parsed.keys, parsed.ids):
        raise _UndecidedError  # a reply does not show which of a key's ids it belongs to
    replies = [_reply_array(each, 2) for each in _reply_array(sent.seen)] if sent.known else []
    for key, arg, group in zip(parsed.keys, parsed.ids, filter(None, groups), strict=True):
        entries = replies.pop(0)[1] if replies and replies[0][0] == _as_reply_text(key) else None
        claimed = 0
        if arg == b">" and group.pending:
            if not sent.known:
                raise _UndecidedError
            claimed = _claim_pending_entries(
                _stream_or_empty(keyspace, key), group, command[3], _reply_array(entries)
            )
            keyspace.record_writes([key], 0, [key])
        if parsed.most and claimed >= parsed.most:
            continue
        rest = tuple(_reply_array(entry, 2)[:2] for entry in _reply_array(entries)[claimed:])
        seen = ((_as_reply_text(key), rest),) if rest or arg != b">" else None
        options = [b"COUNT", b"%d" % max(0, parsed.most - claimed)]
        if not parsed.acknowledge:
            options.append(b"NOACK")
        single_key_read = (*command[:4], *options, b"STREAMS", key, arg)
        if not _check_xread(
            keyspace, sent._replace(command=single_key_read, keys=[key], seen=seen)
        ):
            return False
    return not replies


def _claim_pending_entries(
    stream: Stream, group: ConsumerGroup, consumer: bytes, entries: Sequence[Any]
) -> int:
    """Give a consumer the pending entries in a reply to XREADGROUP CLAIM; return their number."""
    ids = _reply_ids(entries)
    _require_unambiguous(stream, ids)
    claimed = 0
    for entry_id, entry in zip(ids, entries, strict=True):
        pending = group.pending.get(entry_id)
        # New entries have an idle time and delivery count of 0, and follow all claimed entries.
        if entry_id > group.last_id and _reply_array(entry, 4)[2:] == (0, 0):
            if pending is not None and (pending.count_varies or not pending.count):
                raise _UndecidedError
            break
        if pending is None or entry_id not in stream.entries:
            raise _ContradictionError
        note_present(stream, entry_id)
        pending.consumer, pending.count_varies = consumer, True
        group.consumers[consumer] = DURABLE
        claimed += 1
    return claimed


def _observe_pending_read(
    stream: Stream,
    group: ConsumerGroup,
    consumer: bytes,
    requested: _RequestedRange,
    entries: Sequence[Any] | None,
) -> None:
    """Refine the model's stream with a consumer's read of its own pending entries.

    The read returns the entries after `requested.first`. `entries` is None if there was no reply.
    """
    later = list(group.pending.irange(requested.first, inclusive=(False, True)))
    if entries is None:
        for entry_id in later:
            group.pending[entry_id].count_varies = True
        return
    seen = _reply_ids(entries)
    _resolve_placeholder_ids(stream, entries)
    for entry_id, entry in zip(seen, entries, strict=True):
        if _reply_array(entry, 2)[1] is None and may_be_trimmed(stream, entry_id):
            trim_through(stream, entry_id)
        pending = group.pending.get(entry_id)
        if pending is not None and pending.consumer == UNKNOWN_OWNER:
            pending.consumer = consumer


def _resolve_placeholder_ids(stream: Stream, entries: Sequence[Any]) -> None:
    """Learn from a reply the real ids of entries whose XADD had no reply.

    Entries are matched by position and fields, and their placeholder ids are replaced.
    """
    for entry_id, entry in zip(_reply_ids(entries), entries, strict=True):
        if not is_ambiguous(stream, entry_id):
            continue
        fields = None if type(entry) is str else _reply_array(entry, 2)[1]
        found = []
        for old in stream.entries.irange(None, entry_id, reverse=True):
            if old not in stream.unseen:
                break
            if fields in (None, tuple(map(_as_reply_text, stream.entries[old]))):
                found.append(old)
        # Without fields, the id may be that of a deleted entry.
        if (
            fields is None
            or len(found) != 1
            or not replace_placeholder_ids(stream, {found[0]: entry_id})
        ):
            raise _UndecidedError


# --- consumer groups


def _check_consumer_command(
    keyspace: Keyspace, sent: SentCommand, groups: Mapping[bytes, ConsumerGroup], name: bytes
) -> bool:
    """Check a consumer's command, and record whether the consumer must survive a failover.

    Versions differ in whether they create a consumer that gets no entries, and in whether they
    replicate its creation.
    """
    marks = {key: group.consumers.get(name) for key, group in groups.items()}
    is_correct = _check_with_placeholders(keyspace, sent)
    for key, group in groups.items():
        durable = marks[key] == DURABLE or any(p.consumer == name for p in group.pending.values())
        group.consumers[name] = DURABLE if durable else 0
        if group.consumers[name] != marks[key]:
            keyspace.written.add(key)
    return is_correct


def _check_claim(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check XCLAIM or XAUTOCLAIM. The reply shows which entries were idle for long enough."""
    command, key = sent.command, sent.keys[0]
    stream, automatic = _stream_or_empty(keyspace, key), sent.entry.name == "XAUTOCLAIM"
    group = stream.groups.get(command[2])
    if group is None:
        return _check_with_placeholders(keyspace, sent)
    if not keyspace.state.version.since((7, 0), (0, 0)):  # 6.2 claims deleted entries
        raise _UndecidedError
    ids = _observe_claim(stream, group, sent)
    has_min_idle_time = command[4].isdigit() and int(command[4]) > 0
    _require_predictable_claim(stream, ids, sent, has_min_idle_time=has_min_idle_time)
    if has_min_idle_time and not sent.known:
        _note_possible_claims(group, ids, consumer=command[3])
        keyspace.written.add(key)
    is_correct = _check_consumer_command(keyspace, sent, {key: group}, command[3])
    # With FORCE, versions start the delivery count of a new pending entry at 0 or at 1.
    if not automatic and b"FORCE" in map(bytes.upper, command):
        for pending in filter(None, map(group.pending.get, ids)):
            pending.count_varies = True
    return is_correct


def _observe_claim(stream: Stream, group: ConsumerGroup, sent: SentCommand) -> list[StreamId]:
    """Refine the model's stream with the reply to a claim, and return `_claim_candidates`.

    The claimed entries exist and were idle. XAUTOCLAIM also lists the pending entries that it found
    deleted, which shows how far approximate trimming went.
    """
    if not sent.known:
        return _claim_candidates(stream, group, sent)
    automatic = sent.entry.name == "XAUTOCLAIM"
    claimed = _reply_array(_reply_array(sent.seen, 3)[1] if automatic else sent.seen)
    _resolve_placeholder_ids(stream, claimed)
    ids = _claim_candidates(stream, group, sent)
    deleted = _reply_ids(sent.seen[2]) if automatic else []
    for entry_id in deleted:
        _require_unambiguous(stream, [entry_id])
        if may_be_trimmed(stream, entry_id):
            trim_through(stream, entry_id)
    for entry_id in _reply_ids(claimed):
        note_present(stream, entry_id)
        if entry_id in group.pending:
            # Make the entry idle for longer than any minimum, so that the engine claims it too.
            group.pending[entry_id].time_ms = -INT64
    return ids


def _require_predictable_claim(
    stream: Stream, ids: Sequence[StreamId], sent: SentCommand, *, has_min_idle_time: bool
) -> None:
    """Leave a claim unchecked if its effect on `ids` depends on something that no reply shows."""
    automatic = sent.entry.name == "XAUTOCLAIM"
    # A claim drops the pending entries that were trimmed, and only XAUTOCLAIM's reply lists them.
    lists_deleted = automatic and sent.known
    if not lists_deleted and any(may_be_trimmed(stream, each) for each in ids):
        raise _UndecidedError
    if not has_min_idle_time:
        return
    # Claiming an entry resets its idle time, which decides whether a repeated id is claimed again.
    if not automatic and len(set(ids)) < len(ids):
        raise _UndecidedError
    # How many deleted entries XAUTOCLAIM reaches depends on how many it claims.
    if automatic and not sent.known and any(each not in stream.entries for each in ids):
        raise _UndecidedError


def _note_possible_claims(group: ConsumerGroup, ids: Iterable[StreamId], consumer: bytes) -> None:
    """Record that a consumer may or may not have claimed each of some pending entries.

    Without a reply, the model cannot tell which entries were idle for long enough. Their delivery
    counts become unknown, and so do their owners, unless the consumer already owned them.
    """
    for pending in filter(None, map(group.pending.get, ids)):
        pending.count_varies = True
        if pending.consumer != consumer:
            pending.consumer = UNKNOWN_OWNER
            group.consumers[UNKNOWN_OWNER] = 0


def _claim_candidates(stream: Stream, group: ConsumerGroup, sent: SentCommand) -> list[StreamId]:
    """Return the ids that XCLAIM or XAUTOCLAIM may examine."""
    command = sent.command
    if sent.entry.name == "XAUTOCLAIM":
        start = interval_start(command[5])
        _require_unambiguous(stream, [start])
        return [] if sent.known else list(group.pending.irange(start))
    end = next((i for i in range(5, len(command)) if command[i].isalpha()), len(command))
    ids = [parse_stream_id(arg) for arg in command[5:end]]
    _require_unambiguous(stream, ids)
    if stream.unseen and b"LASTID" in map(bytes.upper, command[end:]):
        raise _UndecidedError
    return ids


def _check_ack_or_delete(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Execute a command that acknowledges, releases or deletes the entries that it names."""
    command, name = sent.command, sent.entry.name
    stream = _stream_or_empty(keyspace, sent.keys[0])
    if not is_uncertain(stream):
        return _check_with_placeholders(keyspace, sent)
    args = command[3:] if name == "XACK" else command[2:]
    if name not in ("XACK", "XDEL"):
        at = next((i for i in range(2, len(command)) if command[i].upper() == b"IDS"), 0)
        args = command[at + 2 : at + 2 + integer(command[min(at + 1, len(command) - 1)])]
    ids = [parse_stream_id(arg) for arg in args]
    group = stream.groups.get(command[2])
    if name != "XACK" or (group is not None and not stream.unseen.isdisjoint(group.pending)):
        _require_unambiguous(stream, ids)
    if name == "XDEL" and sent.known and sent.seen == len(ids):
        note_present(stream, min(ids))
    elif name != "XACK" and any(may_be_trimmed(stream, each) for each in ids):
        raise _UndecidedError
    return _check_with_placeholders(keyspace, sent)


def _check_xsetid(keyspace: Keyspace, sent: SentCommand) -> bool:
    stream = _stream_or_empty(keyspace, sent.keys[0])
    if stream.unseen or stream.trimmable != FIRST_ID:
        raise _UndecidedError
    return _check_with_placeholders(keyspace, sent)


def _check_xcfgset(keyspace: Keyspace, sent: SentCommand) -> bool:
    stream, options = keyspace.state.values.get(sent.keys[0]), sent.command[2:]
    if type(stream) is not Stream:
        return not sent.known
    names = [arg.decode("latin-1").lower() for arg in options[::2]]
    given = dict(zip(names, map(integer, options[1::2]), strict=False))
    is_valid = all(0 < value <= _MAX_SETTING_VALUES.get(name, 0) for name, value in given.items())
    if 2 * len(given) == len(options) and is_valid:
        stream.settings = tuple(sorted({**dict(stream.settings), **given}.items()))
        keyspace.record_writes(sent.keys, 0, sent.keys)
    elif sent.known or not given.keys() <= _MAX_SETTING_VALUES.keys():
        raise _UndecidedError
    return True


def _check_xidmprecord(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check XIDMPRECORD. It changes only the idempotency records, which the model lacks."""
    return type(keyspace.state.values.get(sent.keys[0])) is Stream or not sent.known


def _check_group_create_or_setid(keyspace: Keyspace, sent: SentCommand) -> bool:
    if sent.command[4] != b"$":
        position = parse_stream_id(sent.command[4], strict=False)
        _require_unambiguous(_stream_or_empty(keyspace, sent.keys[0]), [position])
    return _check_with_placeholders(keyspace, sent)


def _check_createconsumer(keyspace: Keyspace, sent: SentCommand) -> bool:
    group = _stream_or_empty(keyspace, sent.keys[0]).groups.get(sent.command[3])
    is_new = group is not None and sent.command[4] not in group.consumers
    is_correct = _check_with_placeholders(keyspace, sent)
    if group is not None and is_new:  # for an existing consumer, nothing may be replicated
        group.consumers[sent.command[4]] = DURABLE
    return is_correct


def _check_delconsumer(keyspace: Keyspace, sent: SentCommand) -> bool:
    group = _stream_or_empty(keyspace, sent.keys[0]).groups.get(sent.command[3])
    if group is not None and UNKNOWN_OWNER in group.consumers:
        raise _UndecidedError
    return _check_with_placeholders(keyspace, sent)


# --- introspection


def _observe_length(stream: Stream, length: Any) -> None:
    """Use a stream's reported length to resolve how far approximate trimming went."""
    if stream.trimmable == FIRST_ID or type(length) is not int:
        return
    gone = len(stream) - length
    if not 0 <= gone <= stream.entries.bisect_right(stream.trimmable):
        raise _ContradictionError
    if gone:
        trim_through(stream, stream.entries.peekitem(gone - 1)[0])
    stream.trimmable = FIRST_ID


def _check_xlen(keyspace: Keyspace, sent: SentCommand) -> bool:
    if sent.known:
        _observe_length(_stream_or_empty(keyspace, sent.keys[0]), sent.seen)
    return _check_with_placeholders(keyspace, sent)


def _check_xinfo_stream(keyspace: Keyspace, sent: SentCommand) -> bool:
    if not sent.known:
        return True
    stream, seen = _stream_or_empty(keyspace, sent.keys[0]), _reply_map(sent.seen)
    _observe_length(stream, seen.get("length"))

    def matches(reply: Any, _: Any) -> bool:
        expected = _reply_map(reply)
        names = [name for name in _STREAM_FIELDS if name in expected and name in seen]
        if any(seen.get(name, value) != value for name, value in stream.settings):
            return False
        return "length" in seen and all(
            _equal_up_to_placeholders(expected[n], seen[n], stream.unseen) for n in names
        )

    return _check_with_placeholders(keyspace, sent, matches)


def _check_xinfo_consumers(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check the consumers' pending counts, and that no replicated consumer is missing.

    The server may list more consumers: a blocked XREADGROUP creates its consumer long before the
    read takes effect.
    """
    group = _stream_or_empty(keyspace, sent.keys[0]).groups.get(sent.command[3])
    if group is None:
        return _check_with_placeholders(keyspace, sent)

    def counts(reply: Any) -> dict[Any, Any]:
        return {
            each.get("name"): each.get("pending") for each in map(_reply_map, _reply_array(reply))
        }

    def matches(reply: Any, recorded: Any) -> bool:
        expected, seen = counts(reply), counts(recorded)
        unowned = expected.pop(_as_reply_text(UNKNOWN_OWNER), 0)
        durable = {
            _as_reply_text(name) for name, mark in group.consumers.items() if mark == DURABLE
        }
        return durable <= seen.keys() and all(
            seen.get(name, 0) in range(least := expected.get(name, 0), least + unowned + 1)
            for name in {*expected, *seen}
        )

    return _check_with_placeholders(keyspace, sent, matches)


def _check_xpending(keyspace: Keyspace, sent: SentCommand) -> bool:
    command, stream = sent.command, _stream_or_empty(keyspace, sent.keys[0])
    group = stream.groups.get(command[2])
    if group is None or not sent.known:
        return _check_with_placeholders(keyspace, sent)
    unowned = UNKNOWN_OWNER in group.consumers
    if len(command) == 3:
        parts = 3 if unowned else 4
        return _check_with_placeholders(
            keyspace,
            sent,
            lambda a, b: _equal_up_to_placeholders(
                a[:parts], _reply_array(b)[:parts], stream.unseen
            ),
        )
    if command[3].upper() == b"IDLE" or len(command) < 6 or (unowned and len(command) > 6):
        raise _UndecidedError
    _require_unambiguous(stream, [interval_start(command[3]), interval_end(command[4])])

    def same_entry(expected: Any, seen: Any) -> bool:
        pending = group.pending[_parse_reply_id(expected[0])]
        return (
            _equal_up_to_placeholders(expected[0], _reply_array(seen, 4)[0], stream.unseen)
            and (pending.consumer == UNKNOWN_OWNER or expected[1] == seen[1])
            and (pending.count_varies or expected[3] == seen[3])
        )

    return _check_with_placeholders(
        keyspace,
        sent,
        lambda a, b: len(a) == len(_reply_array(b)) and all(map(same_entry, a, b, strict=False)),
    )


_RULES: Final[Mapping[str, Rule]] = {
    "XADD": _check_xadd,
    "XTRIM": _check_xtrim,
    "XLEN": _check_xlen,
    "XSETID": _check_xsetid,
    "XCFGSET": _check_xcfgset,
    "XIDMPRECORD": _check_xidmprecord,
    "XREAD": _check_xread,
    "XREADGROUP": _check_xreadgroup,
    "XPENDING": _check_xpending,
    "XINFO|STREAM": _check_xinfo_stream,
    "XINFO|GROUPS": _check_with_placeholders,
    "XINFO|CONSUMERS": _check_xinfo_consumers,
    "XGROUP|CREATECONSUMER": _check_createconsumer,
    "XGROUP|DELCONSUMER": _check_delconsumer,
    **dict.fromkeys(("XGROUP|CREATE", "XGROUP|SETID"), _check_group_create_or_setid),
    **dict.fromkeys(("XRANGE", "XREVRANGE"), _check_xrange),
    **dict.fromkeys(("XCLAIM", "XAUTOCLAIM"), _check_claim),
    **dict.fromkeys(("XACK", "XACKDEL", "XDEL", "XDELEX", "XNACK"), _check_ack_or_delete),
}
STREAM_RULES: Final = {name: _with_uncertainty_handling(rule) for name, rule in _RULES.items()}
