"""The uncertain parts of a stream, in the model of recorded application traffic.

Unseen ids. After an `XADD *` without a recorded reply, the entry's fields and position are known,
but its id is not. The entry gets the smallest possible id as a placeholder, listed in
`Stream.unseen`. The real id is at least the placeholder and less than the next entry's id. A reply
that shows the entry replaces the placeholder. For example, after the entry 5-0 the placeholder is
5-1. If the next entry is 9-0, XRANGE may reveal the real id as 7-0, but not as 9-1.

Approximate trimming. `MAXLEN ~` and `MINID ~` remove a prefix of the server's choice. The model
keeps the entries, and `Stream.trimmable` is the last id that may be gone.

Consumer groups. A pending entry's consumer is `UNKNOWN_OWNER` after an unanswered XCLAIM or
XAUTOCLAIM that depended on idle times. In `Group.consumers`, `DURABLE` marks the consumers whose
creation was replicated; a failover may legitimately forget the others.
"""

from collections.abc import Mapping
from typing import Final

from targets.engine.datatypes.streams import new_block, remove_entry, successor_id
from targets.engine.values import FIRST_ID, LAST_ID, Stream, StreamId, Value

UNKNOWN_OWNER: Final = b"\0(unknown consumer)"
# Marks a consumer whose creation was replicated. It is stored in `consumers` in place of the
# consumer's seen-time.
DURABLE: Final = 1


def is_uncertain(value: Value | None) -> bool:
    """Return whether a value is a stream that the model knows only partly.

    An entry's id, the extent of trimming or the owner of a pending entry may be unknown.
    """
    return type(value) is Stream and (
        bool(value.unseen)
        or value.trimmable != FIRST_ID
        or any(UNKNOWN_OWNER in group.consumers for group in value.groups.values())
    )


def is_ambiguous(stream: Stream, entry_id: StreamId) -> bool:
    """Return whether an entry of unknown id may lie before, at or after `entry_id`."""
    if not stream.unseen or entry_id == LAST_ID:
        return False
    return next(stream.entries.irange(None, entry_id, reverse=True), None) in stream.unseen


def may_be_trimmed(stream: Stream, entry_id: StreamId) -> bool:
    return entry_id <= stream.trimmable and entry_id in stream.entries


def trim_through(stream: Stream, last: StreamId) -> None:
    """Remove the entries up to and including an id."""
    for entry_id in list(stream.entries.irange(None, last)):
        remove_entry(stream, entry_id)


def note_present(stream: Stream, entry_id: StreamId) -> None:
    """Note that an entry exists, so that trimming has removed no later entry either."""
    if entry_id <= stream.trimmable:
        earlier = stream.entries.irange(None, entry_id, inclusive=(True, False), reverse=True)
        stream.trimmable = next(earlier, FIRST_ID)


def prune_uncertainty(stream: Stream, removed_before: int) -> bool:
    """Forget the unknown ids, trimming and owners that concerned only removed entries.

    Returns False if the stream still refers to the unknown id of a removed entry, which no reply
    can reveal any more. `removed_before` is the stream's `removed` before the last command.
    """
    if not stream.entries or stream.trimmable < stream.first_id:
        stream.trimmable = FIRST_ID
    for group in stream.groups.values():
        if UNKNOWN_OWNER in group.consumers and not group.pending_of(UNKNOWN_OWNER):
            del group.consumers[UNKNOWN_OWNER]
    if stream.removed == removed_before:
        return True
    gone = stream.unseen.difference(stream.entries)
    stream.unseen -= gone
    return not gone or (
        gone.isdisjoint((stream.last_id, stream.max_deleted))
        and not any(g.last_id in gone or gone & g.pending.keys() for g in stream.groups.values())
    )


def replace_placeholder_ids(stream: Stream, real: Mapping[StreamId, StreamId]) -> bool:
    """Give entries of unknown id their real ids; return False if that breaks their order."""
    moved: dict[StreamId, StreamId] = {}
    previous, last = FIRST_ID, max(real)
    for old in stream.entries.irange(min(real)):
        new = real.get(old, old)
        # A later entry of unknown id gets a higher placeholder id, so that it stays above the id
        # that was just revealed.
        if old not in real and old in stream.unseen:
            new = max(old, successor_id(previous) or LAST_ID)
        if new <= previous or new < old:
            return False
        if new == old and old > last:
            break
        moved[old] = previous = new
    if stream.last_id not in stream.unseen and previous > stream.last_id:
        return False
    stream.unseen = {moved.get(each, each) for each in stream.unseen if each not in real}
    for table in (stream.entries, *(group.pending for group in stream.groups.values())):
        table.update({new: table.pop(old) for old, new in moved.items() if old in table})
    for group in stream.groups.values():
        group.last_id = moved.get(group.last_id, group.last_id)
    stream.last_id = moved.get(stream.last_id, stream.last_id)
    stream.trimmable = moved.get(stream.trimmable, stream.trimmable)
    block = new_block(FIRST_ID, ())  # the model ignores how entries are split into listpacks
    block.live, block.last = len(stream), stream.top_id
    stream.blocks = [block]
    return True
