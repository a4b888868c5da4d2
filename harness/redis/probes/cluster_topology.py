"""Checks the topology that cluster nodes report against the nodes that actually serve each slot.

Clients route by these replies alone. Listing a replica as the primary costs each write a
redirection, and listing a departed node costs a timeout. Gossip may be delayed, so the probe polls
until all replies are correct or it times out.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

import redis.exceptions as rx

from harness.checkers.deadlines import SLOT_AGREEMENT_TIMEOUT_S, Deadline
from harness.history.events import RoutesSeen
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.client.parsers import is_malformed_redirection
from harness.redis.client.support import missing_on
from harness.redis.cluster_nodes import parse_cluster_nodes
from harness.redis.info import parse_info_fields
from harness.topology import SLOTS, slot_of

POLL_INTERVAL_S: Final = 0.25
QUERY_TIMEOUT_S: Final = 2.0
MAX_SAMPLED_KEYS: Final = 6  # how many of the run's keys are queried on every node
MAX_LISTED_KEYS: Final = 1000  # per slot
MAX_REPORTED_PROBLEMS: Final = 10
_QUERIES: Final = (
    ("CLUSTER", "MYID"),
    ("CLUSTER", "SLOTS"),
    ("CLUSTER", "SHARDS"),
    ("CLUSTER", "NODES"),
    ("ROLE",),
    ("INFO", "replication"),
    ("READWRITE",),
)
_NOT_SERVED_ERRORS: Final = (rx.MovedError, rx.ClusterDownError)
# A node that returns one of these errors still owns the slot, which is migrating.
_MIGRATION_ERRORS: Final = (rx.AskError, rx.TryAgainError)


class _NodeReport(NamedTuple):
    """One node's replies to the topology queries, with exceptions for error replies.

    Attributes:
        id: The reply to CLUSTER MYID.
        found: For each sampled key, the error that refused it, or None if the node serves it.
        read: The sampled keys that the node serves after READONLY.
        members: By node id, the primary's id or, for an owner of slots, the configuration epoch.
        index_problems: The contradictions in the node's index of keys by slot.
    """

    id: str
    # The slot owners according to each command, such as CLUSTER SLOTS.
    views: Mapping[str, SlotView | None]
    addresses: Sequence[tuple[str, tuple[str, int]]]  # (node id, address)
    role: Any
    info: Any
    found: Mapping[str, Exception | None]
    read: Collection[str]
    members: Mapping[str, str] = {}
    index_problems: Sequence[str] = ()

    @property
    def is_primary(self) -> bool:
        return replies.role(self.role) == "primary"


async def check_reported_topology(
    nodes: Sequence[str],
    keys: Sequence[str],
    open_to: Callable[[str], RedisConnection],
    now: Callable[[], int],
    max_recovery_s: float | None = None,
    dead: Collection[str] = (),
) -> RoutesSeen | None:
    """Poll the nodes until their replies are correct or a timeout expires; return any problems.

    Returns None if the nodes are not a cluster, or do not report their id and role to this user.

    Args:
        keys: The keys of the run.
        now: Returns the current time, in ns.
        dead: The nodes that will never reply, and are therefore not waited for.
    """
    deadline = Deadline.at_least(SLOT_AGREEMENT_TIMEOUT_S, max_recovery_s)
    began, sample = now(), keys[:: len(keys) // MAX_SAMPLED_KEYS + 1]
    # The (primaries, problems) of each poll in the second half of the timeout.
    late_polls: list[tuple[list[str], set[str]]] = []
    while True:
        responses = dict(
            zip(
                nodes,
                await asyncio.gather(*(_query_node(open_to(n), sample) for n in nodes)),
                strict=True,
            )
        )
        reports = {node: report for node, report in responses.items() if report is not None}
        if any(
            isinstance(reply, Exception)
            for report in reports.values()
            for reply in (report.id, report.role)
        ):
            return None
        silent = [node for node, report in responses.items() if report is None]
        problems = list(_topology_problems(reports, all_replied=not silent))
        elapsed = now() - began
        if not silent and elapsed > deadline.ns / 2:
            late_polls.append(
                ([node for node, report in reports.items() if report.is_primary], set(problems))
            )
        if not (problems or set(silent).difference(dead)) or elapsed > deadline.ns:
            return RoutesSeen(
                nodes=list(reports),
                silent=silent,
                wrong=problems[:MAX_REPORTED_PROBLEMS],
                count=len(problems),
                after_ms=elapsed // 1_000_000,
                unsteady=_is_topology_flapping(late_polls),
            )
        await asyncio.sleep(POLL_INTERVAL_S)


def _is_topology_flapping(polls: Sequence[tuple[list[str], set[str]]]) -> bool:
    """Return whether the primaries changed more than once and no problem persisted throughout."""
    changes = sum(one[0] != other[0] for one, other in pairwise(polls))
    return changes > 1 and not set.intersection(*(wrong for _, wrong in polls))


async def _query_node(connection: RedisConnection, keys: Sequence[str]) -> _NodeReport | None:
    """Query a node. Return None on a timeout or a malformed reply."""
    try:
        async with asyncio.timeout(QUERY_TIMEOUT_S):
            await connection.open()
            id, slots, shards, nodes, role, info, readwrite_reply = await connection.calls(
                *_QUERIES
            )
            # Without READWRITE, replicas would seem to serve the keys.
            if isinstance(readwrite_reply, Exception) or "EXISTS" in missing_on(connection):
                keys = ()
            exists_replies = [(await connection.calls(("EXISTS", key)))[0] for key in keys]
            await connection.calls(("READONLY",))  # fails without cluster mode
            read = [key for key in keys if await _serves_read(connection, key)]
            indexed = () if isinstance(id, Exception) else read
            index_problems = [p for key in indexed if (p := await _index_problem(connection, key))]
        if not isinstance(role, Exception):
            replies.role(role)
        views = {
            "CLUSTER SLOTS": _parse_slots(slots),
            "CLUSTER SHARDS": _parse_shards(shards),
            "CLUSTER NODES": _parse_nodes(nodes),
        }
        addresses = list(_parse_node_addresses(slots))
        members = _parse_members(nodes)
    except ConnectFailed, rx.RedisError, OSError, EOFError, TimeoutError, WrongReply:
        return None
    except ValueError, TypeError, LookupError:  # a malformed reply
        return None
    finally:
        await connection.close()
    # Ignore other errors: the server may lack the command, or deny it to this user.
    refusals = {
        key: reply if _is_not_served_error(reply) else None
        for key, reply in zip(keys, exists_replies, strict=True)
        if not isinstance(reply, Exception)
        or _is_not_served_error(reply)
        or isinstance(reply, _MIGRATION_ERRORS)
    }
    return _NodeReport(id, views, addresses, role, info, refusals, read, members, index_problems)


def _is_not_served_error(reply: Any) -> bool:
    """Return whether a reply says that the node does not serve the key."""
    return isinstance(reply, _NOT_SERVED_ERRORS) or is_malformed_redirection(reply)


async def _serves_read(connection: RedisConnection, key: str) -> bool:
    """Return whether a node serves a read of a key, whether or not the key exists."""
    (reply,) = await connection.calls(("EXISTS", key))
    return not isinstance(reply, Exception)


async def _index_problem(connection: RedisConnection, key: str) -> str | None:
    """Check the index of a key's slot. A migration leaves behind the keys that the index lacks."""
    slot = slot_of(key)
    count, listed, exists = await connection.calls(
        ("CLUSTER", "COUNTKEYSINSLOT", slot),
        ("CLUSTER", "GETKEYSINSLOT", slot, MAX_LISTED_KEYS),
        ("EXISTS", key),
    )
    if not isinstance(count, int) or not isinstance(listed, list) or count > MAX_LISTED_KEYS:
        return None
    if count != len(set(listed)):
        return f"counts {count} keys in slot {slot}, but lists {len(set(listed))} distinct keys"
    if exists == 1 and key.encode().decode("latin-1") not in listed:
        return f"has the key {key}, but does not list it in slot {slot}"
    return None


def _topology_problems(reports: Mapping[str, _NodeReport], *, all_replied: bool) -> Iterator[str]:
    """Yield a description of each error in the topology that the nodes report.

    Args:
        all_replied: False if a node did not reply. That node may be the primary that the others
            list.
    """
    by_id = {report.id: node for node, report in reports.items()}
    primaries = {node for node, report in reports.items() if report.is_primary}
    serving: dict[str, list[str]] = {}
    for node, report in reports.items():
        for key, reply in report.found.items():
            serving.setdefault(key, []).extend([] if isinstance(reply, Exception) else [node])
    for key, servers in serving.items():
        refused = all_replied and all(
            report.found.get(key) is not None for report in reports.values()
        )
        if len(servers) > 1 or refused:
            yield f"slot {slot_of(key)} is served by {' and '.join(servers) or 'no node'}"
    owner = {slot_of(key): servers[0] for key, servers in serving.items() if servers}
    for node, report in reports.items():
        for command, view in report.views.items():
            for problem in _view_problems(view, by_id, primaries, owner, all_replied=all_replied):
                yield f"{command} on {node} {problem}"
        node_at = {address: by_id.get(id) for id, address in report.addresses}
        # Nodes that hide their hosts and share a port have the same address.
        if len(node_at) < len(set(report.addresses)):
            node_at = {}
        if node_at:  # Without node addresses, the target of a redirection cannot be identified.
            yield from _redirection_problems(node, report, node_at, owner)
        yield from _read_problems(node, report, by_id, owner)
        yield from _role_problems(node, report, node_at, primaries)
        yield from (f"{node} {problem}" for problem in report.index_problems)
    yield from _gossip_problems(reports, by_id)


def _gossip_problems(reports: Mapping[str, _NodeReport], by_id: Mapping[str, str]) -> Iterator[str]:
    """Yield the entries of CLUSTER NODES that differ from what the listed node reports itself."""
    for node, report in reports.items():
        for id, other in by_id.items():
            listed, own = report.members.get(id), reports[other].members.get(id)
            if listed and own and listed != own:
                listed, own = (
                    f"the primary {by_id[e]}" if e in by_id else e for e in (listed, own)
                )
                yield f"CLUSTER NODES on {node} lists {other} with {listed}, but {other} has {own}"


# --- cluster views: lists of (first slot, last slot, primary id, replica ids)

SlotView = list[tuple[int, int, str, list[str]]]


def _parse_slots(reply: Any) -> SlotView | None:
    if isinstance(reply, Exception):
        return None
    return [
        (a, b, str(members[0][2]), [str(each[2]) for each in members[1:]])
        for a, b, *members in reply
    ]


def _parse_node_addresses(reply: Any) -> Iterator[tuple[str, tuple[str, int]]]:
    for _, _, *members in () if isinstance(reply, Exception) else reply:
        yield from ((str(id), (str(host or ""), int(port))) for host, port, id, *_ in members)


def _parse_shards(reply: Any) -> SlotView | None:
    if isinstance(reply, Exception):  # before Redis 7.0
        return None
    view: SlotView = []
    for shard in map(replies.pairs_to_dict, reply):
        members = [replies.pairs_to_dict(each) for each in shard["nodes"]]
        # A failed primary is still listed as a master, alongside its successor.
        primaries = sorted(
            (each for each in members if each["role"] == "master"),
            key=lambda each: each.get("health") != "online",
        )
        primary = str(primaries[0]["id"]) if primaries else ""
        replicas = [str(each["id"]) for each in members if each["role"] != "master"]
        slots = list(map(int, shard["slots"]))
        view += [(a, b, primary, replicas) for a, b in zip(slots[::2], slots[1::2], strict=True)]
    return view


def _parse_nodes(reply: Any) -> SlotView | None:
    if isinstance(reply, Exception):
        return None
    members = list(parse_cluster_nodes(str(reply)))
    replicas = [each for each in members if not (each.is_primary or each.is_failing)]
    return [
        (first, last, owner.id, [each.id for each in replicas if each.primary == owner.id])
        for owner in members
        for first, last in owner.slots
    ]


def _parse_members(reply: Any) -> dict[str, str]:
    members = {}
    for each in () if isinstance(reply, Exception) else parse_cluster_nodes(str(reply)):
        as_primary = f"the epoch {each.epoch}" if each.slots else "no primary or slots"
        members[each.id] = as_primary if each.primary == each.id else each.primary
    return members


def _view_problems(
    view: SlotView | None,
    by_id: Mapping[str, str],
    primaries: set[str],
    owner: Mapping[int, str],
    *,
    all_replied: bool,
) -> Iterator[str]:
    """Yield the errors in one node's view of the slots, given the actual primaries and owners."""
    if view is None:
        return
    if (listed := sum(last + 1 - first for first, last, *_ in view)) != SLOTS:
        yield f"lists {listed} slots instead of {SLOTS}"
    for first, last, primary, replicas in view:
        if not all_replied and primary not in by_id:
            continue
        node = by_id.get(primary, "an unknown node")
        serves = [server for slot, server in owner.items() if first <= slot <= last]
        if node not in primaries:
            yield (
                f"lists {node} as the primary for slots {first}-{last}, but that node is not a "
                "primary"
            )
        elif any(server != node for server in serves):
            yield f"lists {node} for slots {first}-{last}, but {serves[0]} serves some of them"
        for other in {by_id[id] for id in replicas if id in by_id} & primaries:
            yield f"lists {other} as a replica for slots {first}-{last}, but {other} is a primary"


def _redirection_problems(
    node: str,
    report: _NodeReport,
    node_at: Mapping[tuple[str, int], str | None],
    owner: Mapping[int, str],
) -> Iterator[str]:
    """Yield the redirections of a node that are malformed or do not point to the slot's owner."""
    for key, reply in report.found.items():
        slot = slot_of(key)
        if is_malformed_redirection(reply):
            yield f"{node} sends a malformed redirection for slot {slot}: {str(reply)[:60]!r}"
        elif isinstance(reply, rx.MovedError) and slot in owner:
            to = node_at.get((reply.host, reply.port))
            if to != owner[slot]:
                where = to or f"{reply.host}:{reply.port}"
                yield f"{node} redirects slot {slot} to {where}, but {owner[slot]} serves that slot"


def _read_problems(
    node: str, report: _NodeReport, by_id: Mapping[str, str], owner: Mapping[int, str]
) -> Iterator[str]:
    """Yield the slots of other shards for which a node serves reads instead of redirecting."""
    for slot in sorted({slot_of(key) for key in report.read} & owner.keys()):
        for first, last, primary, replicas in report.views["CLUSTER SLOTS"] or ():
            members = [by_id.get(id) for id in (primary, *replicas)]
            if first <= slot <= last and node not in members:
                yield f"{node} serves reads for slot {slot}, which belongs to {owner[slot]}"


def _role_problems(
    node: str,
    report: _NodeReport,
    node_at: Mapping[tuple[str, int], str | None],
    primaries: set[str],
) -> Iterator[str]:
    """Yield problems in ROLE and INFO: they must agree, and a replica must follow a primary."""
    info = parse_info_fields(report.info)
    if info.get("role", report.role[0]) != report.role[0]:
        yield f"{node} reports {report.role[0]} in ROLE, but {info.get('role')} in INFO"
    if report.is_primary:
        return
    for command, host, port in (
        ("ROLE", report.role[1], report.role[2]),
        ("INFO", info.get("master_host"), info.get("master_port", 0)),
    ):
        primary = node_at.get((str(host), int(port)))
        if primary is not None and primary not in primaries:
            yield (
                f"{command} on {node} lists {primary} as its primary, but {primary} is not a "
                "primary"
            )
