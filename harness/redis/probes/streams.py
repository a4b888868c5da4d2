"""Reads the parts of a stream that must be equal on a primary and its replicas."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

# The arguments before and after the key of the command that reads a whole stream, since Redis 6.0.
# For older servers see `read_in_parts`.
FULL_READ_COMMAND: Final = ("XINFO", "STREAM"), ("FULL", "COUNT", 0)
# The fields of XINFO STREAM FULL to compare. Redis 6.2 calls the pending entries `pel`.
_STREAM_FIELDS: Final = ("length", "last-generated-id", "entries")
_GROUP_FIELDS: Final = ("name", "last-delivered-id")
_PENDING_FIELDS: Final = ("pending", "pel")
MAX_PENDING_ENTRIES: Final = 10_000


class StreamState(NamedTuple):
    """The comparable state of a stream.

    Attributes:
        value: The entries and the last id; for each group, its last id and the id and consumer of
            each pending entry.
        consumers: The names of all consumers, by group.
    """

    value: Any
    consumers: tuple[tuple[str, tuple[str, ...]], ...]


def parse_stream_info(reply: Any) -> StreamState:
    """Parse a reply to XINFO STREAM FULL."""
    stream = _pairs_to_dict(reply)
    groups, consumers = [], []
    for each in map(_pairs_to_dict, stream.get("groups", ())):
        pending: list[Any] = next((each[name] for name in _PENDING_FIELDS if name in each), [])
        owned = tuple((entry[0], entry[1]) for entry in pending)
        groups.append((*(each.get(name) for name in _GROUP_FIELDS), owned))
        names = sorted(
            str(_pairs_to_dict(consumer)["name"]) for consumer in each.get("consumers", ())
        )
        consumers.append((str(each["name"]), tuple(names)))
    value = (*(as_tuple(stream.get(name)) for name in _STREAM_FIELDS), tuple(sorted(groups)))
    return StreamState(value, tuple(sorted(consumers)))


async def read_in_parts(
    key: str, query: Callable[[Sequence[Sequence[Any]]], Awaitable[list[list[Any]]]]
) -> list[Any]:
    """Emulate XINFO STREAM FULL for a server that lacks it.

    Args:
        query: Sends commands and returns their array replies.
    """
    stream, entries, groups = await query(
        [("XINFO", "STREAM", key), ("XRANGE", key, "-", "+"), ("XINFO", "GROUPS", key)]
    )
    full_groups = []
    for group in groups:
        name, last = (_pairs_to_dict(group)[field] for field in _GROUP_FIELDS)
        consumers, pending = await query(
            [
                ("XINFO", "CONSUMERS", key, name),
                ("XPENDING", key, name, "-", "+", MAX_PENDING_ENTRIES),
            ]
        )
        full_groups.append(
            ["name", name, "last-delivered-id", last, "pel", pending, "consumers", consumers]
        )
    replaced_fields = {"entries": entries, "groups": full_groups}
    other_fields = {
        name: value for name, value in _pairs_to_dict(stream).items() if name not in replaced_fields
    }
    return [element for item in {**other_fields, **replaced_fields}.items() for element in item]


def _pairs_to_dict(flat: Any) -> dict[str, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True)) if isinstance(flat, list) else {}


def as_tuple(value: Any) -> Any:
    """Convert the arrays in a reply to tuples, recursively."""
    return tuple(map(as_tuple, value)) if isinstance(value, list) else value
