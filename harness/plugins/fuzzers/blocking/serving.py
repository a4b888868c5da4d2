"""A model of how a server serves blocked clients after keys have changed.

Versions differ in the order in which they handle several ready keys, so the model searches for any
order that explains the replies. Only the clients of one key must be served in order of arrival.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.plugins.fuzzers.blocking.records import Snapshot, Value, Waiter

MOVES = ("BLMOVE", "BRPOPLPUSH")
Outcome = tuple[Any, Snapshot]  # a reply, and the keys afterwards


class BlockedCommand:
    """The possible outcomes of a blocked command. `initial` has the keys when it blocked."""

    def __init__(self, waiter: Waiter, initial: Snapshot) -> None:
        self.waiter = waiter
        self._args = args = waiter.command.split()
        self._initial = initial
        self._count = int(args[args.index("COUNT") + 1]) if "COUNT" in args else 1
        self.type = {"XR": "stream", "BZ": "zset"}.get(waiter.name[:2], "list")
        self.sources = list(dict.fromkeys(waiter.keys[: 1 if waiter.name in MOVES else None]))

    def outcomes(self, keys: Snapshot) -> Iterator[Outcome]:
        """Yield the ways to end the wait. There are none if the client must remain blocked."""
        present = [key for key in self.sources if key in keys and keys[key].type == self.type]
        if self.waiter.name == "XREADGROUP" and any(
            key not in present or not keys[key].delivered for key in self.sources
        ):
            yield from ((error, keys) for error in ("-NOGROUP", "-UNBLOCKED", "-WRONGTYPE"))
        if self.type != "stream":
            yield from (self._pop(key, keys) for key in present)
        elif ready := [key for key in present if self._new_entries(key, keys)]:
            yield from (self._read(each, keys) for each in [ready, *([key] for key in ready)])

    def may_fail(self, keys: Snapshot) -> bool:
        """Return whether one key may wake the client, and another key cause WRONGTYPE."""
        return {keys[key].type == self.type for key in self.sources if key in keys} == {True, False}

    def _pop(self, key: str, keys: Snapshot) -> Outcome:
        name, args, value = self.waiter.name, self._args, keys[key]
        options = args[:4] if name == "BLMOVE" else args
        step = 1 if {"BLPOP", "BZPOPMIN", "LEFT", "MIN"}.intersection(options) else -1
        ordered = value.items[::step]
        taken = ordered[: self._count]
        after = keys | {key: replace(value, items=ordered[self._count :][::step])}
        reply: Any = [key[1:], *taken]
        if name in MOVES:
            at_head = name == "BRPOPLPUSH" or args[4] == "LEFT"
            pushed, after = push(after, self.waiter.keys[1], taken[0], at_head=at_head)
            if pushed == "-WRONGTYPE":
                return pushed, keys
            reply = taken[0]
        return reply, {k: v for k, v in after.items() if k != key or v.items}

    def _new_entries(self, key: str, keys: Snapshot) -> list[str]:
        last = self._args[-1]
        if last == ">":
            last = keys[key].delivered
        elif last == "$":
            last = self._initial[key].items[-1] if key in self._initial else "0-0"
        return [id for id in keys[key].items if last and _order(id) > _order(last)][: self._count]

    def _read(self, streams: Sequence[str], keys: Snapshot) -> Outcome:
        reply, after = [], dict(keys)
        for key in streams:
            ids = self._new_entries(key, keys)
            reply.append([key[1:], [[id, ["f", "v"]] for id in ids]])
            if self.waiter.name == "XREADGROUP":
                pending = keys[key].pending + (0 if "NOACK" in self._args else len(ids))
                after[key] = replace(keys[key], delivered=ids[-1], pending=pending)
        return reply, after

    def normalize(self, reply: Any) -> Any:
        """Return the reply of a pop as [key, element, ...], without scores."""
        match self.waiter.name, reply:
            case "BLMPOP", [key, list(elements)]:
                return [key, *elements]
            case "BZMPOP", [key, list(pairs)] if all(isinstance(p, list) and p for p in pairs):
                return [key, *(pair[0] for pair in pairs)]
            case "BZPOPMIN" | "BZPOPMAX", [key, member, _]:
                return [key, member]
        return reply


def _order(id: str) -> list[int]:
    return [int(part) for part in id.split("-")]


def push(keys: Snapshot, key: str, element: str, *, at_head: bool = False) -> Outcome:
    """Return the outcome of RPUSH or LPUSH."""
    value = keys.get(key, Value("list"))
    if value.type != "list":
        return "-WRONGTYPE", keys
    items = (element, *value.items) if at_head else (*value.items, element)
    return len(items), keys | {key: replace(value, items=items)}


class Blocked(NamedTuple):
    """A blocked client, with its replies if it was served.

    Attributes:
        is_served: The first reply is explained, and only a pipelined RPUSH remains.
    """

    command: BlockedCommand
    replies: Sequence[Any] = ()
    is_served: bool = False


def final_states(keys: Snapshot, clients: Sequence[Blocked], *, fair: bool) -> Iterator[Snapshot]:
    """Yield the keys after each order of service that explains all replies.

    Args:
        clients: The clients in order of arrival.
        fair: Whether to require that no client overtakes another client.
    """
    if not any(client.replies for client in clients):
        yield keys
    for at, client in enumerate(clients):
        command, waiter, rest = client.command, client.command.waiter, []
        if not client.replies or (fair and _overtakes(client, clients[:at])):
            continue
        if client.is_served:
            _, key, element = waiter.then.split()
            seen, outcomes = client.replies[1], [push(keys, f"{waiter.db}{key}", element)]
        else:
            seen, outcomes = command.normalize(client.replies[0]), list(command.outcomes(keys))
            if command.may_fail(keys):
                outcomes.append(("-WRONGTYPE", keys))
            if waiter.then.startswith("RPUSH"):
                rest = [client._replace(is_served=True)]
        after = next((after for reply, after in outcomes if reply == seen), None)
        if after is not None:
            yield from final_states(after, [*clients[:at], *rest, *clients[at + 1 :]], fair=fair)


def _overtakes(client: Blocked, earlier: Sequence[Blocked]) -> bool:
    """Return whether serving a pop now would overtake an earlier client of its only key.

    A client of several keys may overtake: woken by one key, it pops from the first that has data.
    """
    command = client.command
    if client.is_served or command.type == "stream" or command.sources[1:]:
        return False
    return any(
        other.command.type == command.type and command.sources[0] in other.command.sources
        for other in earlier
        if not other.is_served
    )
