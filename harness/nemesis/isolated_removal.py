"""The fault `cut-and-remove`: asks an isolated leader to remove all other members.

A correct leader cannot commit any of these changes, and its successor overwrites them. A leader
that applies them without a quorum becomes a cluster of its own, which is a split brain.

A removal may commit legitimately after the partition heals, for example if no successor was
elected. Healing then completes the removal and adds the node again, as `membership` does.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final

from harness.db import Database, ProposesRemovals, describe_error
from harness.errors import EnvironmentFailed
from harness.nemesis.availability import NODE_LINKS, target_has
from harness.nemesis.compound import (
    Compound,
    CompoundFaultState,
    block,
    links_around_victim,
    select_victim,
)
from harness.nemesis.definition import PRIMARY
from harness.nemesis.partition import Partition
from harness.nemesis.protocol import Arguments, Effect, Layer, Skipped, Traits
from harness.nemesis.reconfiguration import RETRY_S, DepartingMember, Reconfigure

REQUEST_TIMEOUT_S: Final = 1.0  # a correct leader does not reply
ELECTION_TIMEOUT_S: Final = 8.0
COMMIT_S: Final = 0.5  # the time allowed for a leader with a quorum to commit an entry
Request = Callable[[], Awaitable[object]]


async def _removal_requests(run: CompoundFaultState) -> dict[str, Request | None]:
    """Return the request that removes each peer, or None for a peer that is not a member."""
    target, leader = run.system.target, run.values["node"]
    try:
        return {peer: await target.removal_request(peer, leader) for peer in run.values["peers"]}
    except Exception as e:  # each driver has its own types for network errors
        raise EnvironmentFailed(f"could not list the members{describe_error(e)}") from e


async def _leaders(target: Database) -> set[str]:
    with contextlib.suppress(Exception):
        async with asyncio.timeout(target.query_timeout_s):
            return set(await target.leaders())
    return set()


async def _is_acknowledged(request: Request) -> bool:
    with contextlib.suppress(Exception):
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            await request()
            return True
    return False


async def _await_successor(target: Database, leader: str) -> bool:
    """Return whether another node became the leader, and stayed long enough to commit an entry."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(ELECTION_TIMEOUT_S):
            while True:
                successors = await _leaders(target) - {leader}
                await asyncio.sleep(COMMIT_S if successors else RETRY_S)
                if successors and successors & await _leaders(target):
                    return True
    return False


async def prepare_requests(run: CompoundFaultState) -> None:
    """Store the removal requests in `run.values`, while the leader still has a quorum."""
    system = run.system
    if system.grudges or system.down or system.paused:
        raise Skipped("another fault has partitioned the network or stopped a node")
    try:
        run.values["requests"] = list(filter(None, (await _removal_requests(run)).values()))
    except EnvironmentFailed as e:
        raise Skipped(str(e)) from e


async def request_removals(run: CompoundFaultState) -> None:
    """Send the requests to the isolated leader, and wait until the majority replaces it."""
    system, leader, began = run.system, run.values["node"], run.system.env.now()
    if leader not in await _leaders(system.target):  # a follower could forward the requests later
        raise Skipped(f"{leader} is no longer the leader")
    is_replaced = False
    pending: list[str] | None = None  # the nodes to replace; kept in case healing is repeated
    member: DepartingMember | None = None

    async def restore_members() -> Effect:
        nonlocal pending, member
        if pending is None:
            await asyncio.sleep(COMMIT_S)
            requests = await _removal_requests(run)
            nodes = [node for node, request in requests.items() if request is None]
            nodes += [] if is_replaced else [node for node in requests if node not in nodes]
            # An overlapping `membership` fault restores its own victim.
            pending = [node for node in nodes if node not in system.departing]
        while pending:
            member = member or DepartingMember(system, pending[0], began)
            await member.heal()
            member, pending = None, pending[1:]
        return Effect(True, {})

    run.parts.append(restore_members)
    replies = await asyncio.gather(*map(_is_acknowledged, run.values["requests"]))
    run.values["acknowledged"] = sum(replies)
    is_replaced = await _await_successor(system.target, leader)


class CutAndRemove(Compound):
    """Partition the leader of a consensus group, then ask it to remove all other members. It must
    not continue as a cluster of its own."""

    name = "cut-and-remove"
    steps = (select_victim, prepare_requests, block(links_around_victim), request_removals)
    traits = Traits(
        layer=Layer.PROCESSES,  # so that no node is stopped in the same cycle
        disturbs=frozenset({"links", "roles"}),
        in_all=False,
        partitions=True,
    )
    tags = frozenset({"lasting", "reconfigures"})
    requires = (
        *Reconfigure.requires,
        target_has(ProposesRemovals, "asking a chosen node to remove a member"),
        NODE_LINKS,
    )
    parameters = {"victim": PRIMARY}
    records = ("node", "grudge", "acknowledged")
    measures, effective_if = Partition.measures, Partition.effective_if
    sentence, detail = "{partition}", "and {node} was asked to remove the other members"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "erases the data of removed members"

    def injection_ms(self, arguments: Arguments, target: Database) -> int:
        return round(max(1000 * REQUEST_TIMEOUT_S, target.features.failover_ms) + 1000 * COMMIT_S)
