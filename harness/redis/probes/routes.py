"""Asks the nodes of a cluster what they tell clients of it, and compares that with who serves.

A client has nothing but these answers. One that names a replica as the primary costs each write a
redirection, and one that names a node which has left costs a time-out. What nodes hear of each
other may come late, so they are asked again until all is right, or the time is over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

import redis.exceptions as rx

from harness.history.events import RoutesSeen
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.client.parsers import is_malformed_redirection
from harness.redis.probes.slot_owners import AGREE_S
from harness.topology import SLOTS, slot_of

LOOK_EVERY_S: Final = 0.25
ASK_S: Final = 2.0
KEYS: Final = 6  # that every node is asked for
PROBLEMS: Final = 10  # that are told
_ASKED: Final = (
    ("CLUSTER", "MYID"), ("CLUSTER", "SLOTS"), ("CLUSTER", "SHARDS"), ("CLUSTER", "NODES"),
    ("ROLE",), ("INFO", "replication"), ("READWRITE",),
)  # fmt: skip
_ELSEWHERE: Final = (rx.MovedError, rx.ClusterDownError)
_MOVING: Final = (rx.AskError, rx.TryAgainError)  # what the owner of a slot says while it moves


class _Answers(NamedTuple):
    """What a node said, with exceptions for errors. `found`: for keys the error by which it
    refused them, or None if it serves them; `read`: those for which it answered a client that may
    read at replicas."""

    id: str
    views: Mapping[str, View | None]  # by command
    addresses: Sequence[tuple[str, tuple[str, int]]]  # of ids
    role: Any
    info: Any
    found: Mapping[str, Exception | None]
    read: Collection[str]

    @property
    def is_primary(self) -> bool:
        return replies.role(self.role) == "primary"


async def routes(
    nodes: Sequence[str],
    keys: Sequence[str],
    open_to: Callable[[str], RedisConnection],
    now: Callable[[], int],
) -> RoutesSeen | None:
    """Return what is wrong with the answers of the nodes, when nothing is any more, or after
    `AGREE_S`; None if they are no cluster, or don't tell this user who they are. `keys`: of the
    run. `now`: returns nanoseconds."""
    began, some = now(), keys[:: len(keys) // KEYS + 1]
    late: list[tuple[list[str], set[str]]] = []  # the primaries, and what was wrong, at each look
    while True:
        answers = dict(
            zip(nodes, await asyncio.gather(*(_ask(open_to(n), some) for n in nodes)), strict=True)
        )
        told = {node: its for node, its in answers.items() if its is not None}
        if any(isinstance(said, Exception) for its in told.values() for said in (its.id, its.role)):
            return None
        silent = [node for node, its in answers.items() if its is None]
        wrong = list(_wrong(told, whole=not silent))
        after = now() - began
        if not silent and after > AGREE_S * 1e9 / 2:
            late.append(([node for node, its in told.items() if its.is_primary], set(wrong)))
        if not (wrong or silent) or after > AGREE_S * 1e9:
            return RoutesSeen(
                nodes=list(told), silent=silent, wrong=wrong[:PROBLEMS], count=len(wrong),
                after_ms=after // 1_000_000, unsteady=_is_unsteady(late),
            )  # fmt: skip
        await asyncio.sleep(LOOK_EVERY_S)


def _is_unsteady(looks: Sequence[tuple[list[str], set[str]]]) -> bool:
    """Return whether the primaries have changed more than once, and no answer has stayed wrong."""
    changes = sum(one[0] != other[0] for one, other in pairwise(looks))
    return changes > 1 and not set.intersection(*(wrong for _, wrong in looks))


async def _ask(connection: RedisConnection, keys: Sequence[str]) -> _Answers | None:
    """Return the answers of a node; None if there are none in time that can be read."""
    try:
        async with asyncio.timeout(ASK_S):
            await connection.open()
            id, slots, shards, nodes, role, info, writes = await connection.calls(*_ASKED)
            if isinstance(writes, Exception):  # replicas answer as if they served
                keys = ()
            found = [(await connection.calls(("EXISTS", key)))[0] for key in keys]
            await connection.calls(("READONLY",))  # an error where there is no cluster
            read = [key for key in keys if await _answers(connection, key)]
        if not isinstance(role, Exception):
            replies.role(role)
        views = {
            "CLUSTER SLOTS": _of_slots(slots),
            "CLUSTER SHARDS": _of_shards(shards),
            "CLUSTER NODES": _of_nodes(nodes),
        }
        addresses = list(_addresses(slots))
    except (ConnectFailed, rx.RedisError, OSError, EOFError, TimeoutError, WrongReply):
        return None
    except (ValueError, TypeError, LookupError):  # an answer of another shape
        return None
    finally:
        await connection.close()
    # Another error says nothing of the cluster: some servers lack the command, or refuse the user.
    told = {
        key: answer if _refuses(answer) else None
        for key, answer in zip(keys, found, strict=True)
        if not isinstance(answer, Exception) or _refuses(answer) or isinstance(answer, _MOVING)
    }
    return _Answers(id, views, addresses, role, info, told, read)


def _refuses(reply: Any) -> bool:
    """Return whether a reply says that the node does not serve the key."""
    return isinstance(reply, _ELSEWHERE) or is_malformed_redirection(reply)


async def _answers(connection: RedisConnection, key: str) -> bool:
    """Return whether a node answers a read of a key, whether or not it has the key."""
    (answer,) = await connection.calls(("EXISTS", key))
    return not isinstance(answer, Exception)


def _wrong(told: Mapping[str, _Answers], *, whole: bool) -> Iterator[str]:
    """Yield what is wrong, in sentences. `whole`: all nodes have answered; else one that is silent
    may be the primary that the others name."""
    by_id = {its.id: node for node, its in told.items()}
    primaries = {node for node, its in told.items() if its.is_primary}
    serving: dict[str, list[str]] = {}
    for node, its in told.items():
        for key, answer in its.found.items():
            serving.setdefault(key, []).extend([] if isinstance(answer, Exception) else [node])
    for key, its_nodes in serving.items():
        refused = whole and all(its.found.get(key) is not None for its in told.values())
        if len(its_nodes) > 1 or refused:
            yield f"slot {slot_of(key)} is served by {' and '.join(its_nodes) or 'no node'}"
    owner = {slot_of(key): its_nodes[0] for key, its_nodes in serving.items() if its_nodes}
    for node, its in told.items():
        for command, view in its.views.items():
            for what in _wrong_of(view, by_id, primaries, owner, whole=whole):
                yield f"{command} on {node} {what}"
        at = {address: by_id.get(id) for id, address in its.addresses}
        if at:  # else nobody knows whose addresses these are
            yield from _wrong_redirections(node, its, at, owner)
        yield from _wrong_reads(node, its, by_id, owner)
        yield from _wrong_role(node, its, at, primaries)


# --- views of a cluster: (first slot, last slot, id of the primary, ids of replicas) each

View = list[tuple[int, int, str, list[str]]]


def _of_slots(said: Any) -> View | None:
    if isinstance(said, Exception):
        return None
    return [(a, b, str(its[0][2]), [str(each[2]) for each in its[1:]]) for a, b, *its in said]


def _addresses(said: Any) -> Iterator[tuple[str, tuple[str, int]]]:
    for _, _, *its in () if isinstance(said, Exception) else said:
        yield from ((str(id), (str(host or ""), int(port))) for host, port, id, *_ in its)


def _of_shards(said: Any) -> View | None:
    if isinstance(said, Exception):  # before Redis 7.0
        return None
    view: View = []
    for shard in map(_fields, said):
        members = [_fields(each) for each in shard["nodes"]]
        # One that failed as the primary is listed as such beside its successor.
        primaries = sorted((each for each in members if each["role"] == "master"),
                           key=lambda each: each.get("health") != "online")  # fmt: skip
        primary = str(primaries[0]["id"]) if primaries else ""
        others = [str(each["id"]) for each in members if each["role"] != "master"]
        slots = list(map(int, shard["slots"]))
        view += [(a, b, primary, others) for a, b in zip(slots[::2], slots[1::2], strict=True)]
    return view


def _fields(flat: Sequence[Any]) -> dict[str, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def _of_nodes(said: Any) -> View | None:
    if isinstance(said, Exception):
        return None
    lines = [line.split() for line in str(said).splitlines()]
    view: View = []
    for id, _, _, _, _, _, _, _, *slots in lines:
        others = [line[0] for line in lines if line[3] == id and "fail" not in line[2]]
        ranges = (text.partition("-") for text in slots if not text.startswith("["))
        view += [(int(a), int(b or a), id, others) for a, _, b in ranges]
    return view


def _wrong_of(
    view: View | None,
    by_id: Mapping[str, str],
    primaries: set[str],
    owner: Mapping[int, str],
    *,
    whole: bool,
) -> Iterator[str]:
    """Yield what is wrong with a view, given who is a primary, and who serves some slots."""
    if view is None:
        return
    if (named := sum(last + 1 - first for first, last, *_ in view)) != SLOTS:
        yield f"lists {named} slots instead of {SLOTS}"
    for first, last, primary, others in view:
        if not whole and primary not in by_id:
            continue
        node = by_id.get(primary, "an unknown node")
        serves = [its for slot, its in owner.items() if first <= slot <= last]
        if node not in primaries:
            yield (
                f"lists {node} as the primary for slots {first}-{last}, but that node is not a "
                "primary"
            )
        elif any(its != node for its in serves):
            yield f"lists {node} for slots {first}-{last}, but {serves[0]} serves some of them"
        for other in {by_id[id] for id in others if id in by_id} & primaries:
            yield f"lists {other} as a replica for slots {first}-{last}, but {other} is a primary"


def _wrong_redirections(
    node: str,
    its: _Answers,
    at: Mapping[tuple[str, int], str | None],
    owner: Mapping[int, str],
) -> Iterator[str]:
    for key, answer in its.found.items():
        slot = slot_of(key)
        if is_malformed_redirection(answer):
            yield f"{node} sends a malformed redirection for slot {slot}: {str(answer)[:60]!r}"
        elif isinstance(answer, rx.MovedError) and slot in owner:
            to = at.get((answer.host, answer.port))
            if to != owner[slot]:
                where = to or f"{answer.host}:{answer.port}"
                yield f"{node} redirects slot {slot} to {where}, but {owner[slot]} serves that slot"


def _wrong_reads(
    node: str, its: _Answers, by_id: Mapping[str, str], owner: Mapping[int, str]
) -> Iterator[str]:
    """Yield the slots of other shards for which a node answers reads, as if they had no keys."""
    for slot in sorted({slot_of(key) for key in its.read} & owner.keys()):
        for first, last, primary, others in its.views["CLUSTER SLOTS"] or ():
            members = [by_id.get(id) for id in (primary, *others)]
            if first <= slot <= last and node not in members:
                yield f"{node} serves reads for slot {slot}, which belongs to {owner[slot]}"


def _wrong_role(
    node: str, its: _Answers, at: Mapping[tuple[str, int], str | None], primaries: set[str]
) -> Iterator[str]:
    """Yield what is wrong with ROLE and INFO, which must say the same."""
    info = dict(line.split(":", 1) for line in str(its.info).splitlines() if ":" in line)
    if not isinstance(its.info, Exception) and info.get("role") != its.role[0]:
        yield f"{node} reports {its.role[0]} in ROLE, but {info.get('role')} in INFO"
    if its.is_primary:
        return
    for command, host, port in (
        ("ROLE", its.role[1], its.role[2]),
        ("INFO", info.get("master_host"), info.get("master_port", 0)),
    ):
        primary = at.get((str(host), int(port)))
        if primary is not None and primary not in primaries:
            yield (
                f"{command} on {node} lists {primary} as its primary, but {primary} is not a "
                "primary"
            )
