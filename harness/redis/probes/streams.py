"""What a node holds of a stream, as far as copies of it must be equal."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

# How to read a whole stream. Redis has it since 6.0; see `read_in_parts`.
READ: Final = ("XINFO", "STREAM"), ("FULL", "COUNT", 0)
# Of XINFO STREAM FULL: what is compared of a stream, and of a group. Redis 6.2 says `pel`.
_OF_STREAM: Final = ("length", "last-generated-id", "entries")
_OF_GROUP: Final = ("name", "last-delivered-id")
_PENDING: Final = ("pending", "pel")
PENDING_MAX: Final = 10_000


class Stream(NamedTuple):
    """`value`: the entries, the last id, and of each group the last id, and the ids and consumers
    of pending entries. `consumers`: the names of all consumers by group."""

    value: Any
    consumers: tuple[tuple[str, tuple[str, ...]], ...]


def stream_of(reply: Any) -> Stream:
    """Return what a reply to XINFO STREAM FULL tells."""
    stream = _map(reply)
    groups, consumers = [], []
    for each in map(_map, stream.get("groups", ())):
        pending: list[Any] = next((each[name] for name in _PENDING if name in each), [])
        owned = tuple((entry[0], entry[1]) for entry in pending)
        groups.append((*(each.get(name) for name in _OF_GROUP), owned))
        names = sorted(str(_map(consumer)["name"]) for consumer in each.get("consumers", ()))
        consumers.append((str(each["name"]), tuple(names)))
    value = (*(as_tuple(stream.get(name)) for name in _OF_STREAM), tuple(sorted(groups)))
    return Stream(value, tuple(sorted(consumers)))


async def read_in_parts(
    key: str, ask: Callable[[Sequence[Sequence[Any]]], Awaitable[list[list[Any]]]]
) -> list[Any]:
    """Return what XINFO STREAM FULL tells, from a server that does not have it. `ask`: returns the
    replies to commands, which are arrays."""
    stream, entries, groups = await ask(
        [("XINFO", "STREAM", key), ("XRANGE", key, "-", "+"), ("XINFO", "GROUPS", key)]
    )
    of_groups = []
    for group in groups:
        name, last = (_map(group)[what] for what in _OF_GROUP)
        consumers, pending = await ask(
            [("XINFO", "CONSUMERS", key, name), ("XPENDING", key, name, "-", "+", PENDING_MAX)]
        )
        of_groups.append(
            ["name", name, "last-delivered-id", last, "pel", pending, "consumers", consumers]
        )
    known = {"entries": entries, "groups": of_groups}
    left = {name: value for name, value in _map(stream).items() if name not in known}
    return [word for item in {**left, **known}.items() for word in item]


def _map(flat: Any) -> dict[str, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True)) if isinstance(flat, list) else {}


def as_tuple(value: Any) -> Any:
    """Return a reply with tuples for its arrays."""
    return tuple(map(as_tuple, value)) if isinstance(value, list) else value
