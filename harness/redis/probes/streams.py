"""Reads the parts of a stream that must be equal on a primary and its replicas."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from harness.redis.client.replies import pairs_to_dict
from harness.redis.probes.state import LOCAL_FIELDS, Part

# The arguments before and after the key of the command that reads a whole stream, since Redis 6.0.
# For older servers see `read_in_parts`.
FULL_READ_COMMAND: Final = ("XINFO", "STREAM"), ("FULL", "COUNT", 0)
MAX_PENDING_ENTRIES: Final = 10_000


class StreamState(NamedTuple):
    """The comparable state of a stream.

    Attributes:
        value: The entries.
        metadata: As in `KeyState`. A part is a group, a group's consumer, or the id of a group's
            pending entry. The aspect `pending` gives each pending entry's consumer.
    """

    value: Any
    metadata: dict[str, dict[tuple[str, ...], Any]]


def parse_stream_info(reply: Any) -> StreamState:
    """Parse a reply to XINFO STREAM FULL."""
    stream = pairs_to_dict(reply)
    entries, groups = stream.pop("entries"), stream.pop("groups", ())
    if not entries:  # the id then depends on how the stream became empty
        stream.pop("recorded-first-entry-id", None)
    found: dict[str, dict[Part, Any]] = {}

    def add(part: Part, fields: dict[str, Any], prefix: str = "") -> None:
        for field, value in fields.items():
            if field not in LOCAL_FIELDS:
                found.setdefault(prefix + field, {})[part] = as_tuple(value)

    add((), stream)
    for aspect in ("groups", "consumers", "pending", "delivery-count", "delivery-time"):
        found[aspect] = {}
    for group in map(pairs_to_dict, groups):
        name, consumers = group.pop("name"), group.pop("consumers", ())
        for id, owner, time_ms, count in group.pop("pending", group.pop("pel", ())):
            add((name, id), {"pending": owner, "delivery-count": count, "delivery-time": time_ms})
        add((name,), {"groups": True, **group})
        for consumer in map(pairs_to_dict, consumers):
            part = name, consumer.pop("name")
            found["consumers"][part] = True
            # The group's list has the details of these entries. `read_in_parts` has only a count.
            if isinstance(owned := consumer.pop("pending", consumer.pop("pel", None)), list):
                consumer["pending"] = [id for id, *_ in owned]
            add(part, consumer, "consumer ")
    return StreamState(tuple((id, tuple(pairs)) for id, pairs in entries), found)


async def read_in_parts(
    key: str | bytes,
    query: Callable[[Sequence[Sequence[Any]]], Awaitable[list[list[Any]]]],
    info: list[Any] | None = None,
) -> list[Any]:
    """Emulate XINFO STREAM FULL for a server that lacks it.

    Args:
        query: Sends commands and returns their array replies.
        info: A reply to XINFO STREAM, if one was received already.
    """
    stream = info or (await query([("XINFO", "STREAM", key)]))[0]
    entries, groups = await query([("XRANGE", key, "-", "+"), ("XINFO", "GROUPS", key)])
    full_groups = []
    for group in groups:
        name, last = (pairs_to_dict(group)[field] for field in ("name", "last-delivered-id"))
        consumers, pending = await query(
            [
                ("XINFO", "CONSUMERS", key, name.encode("latin-1")),
                ("XPENDING", key, name.encode("latin-1"), "-", "+", MAX_PENDING_ENTRIES),
            ]
        )
        # XPENDING returns idle times, which cannot be compared.
        pending = [[id, owner, None, count] for id, owner, _, count in pending or ()]
        full_groups.append(
            ["name", name, "last-delivered-id", last, "pel", pending, "consumers", consumers]
        )
    replaced_fields = {"entries": entries, "groups": full_groups}
    other_fields = {
        name: value for name, value in pairs_to_dict(stream).items() if name not in replaced_fields
    }
    return [element for item in {**other_fields, **replaced_fields}.items() for element in item]


def as_tuple(value: Any) -> Any:
    """Convert the arrays in a reply to tuples, recursively."""
    return tuple(map(as_tuple, value)) if isinstance(value, list) else value
