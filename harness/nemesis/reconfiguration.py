"""The fault `membership` on a consensus group: removes a live member, and adds it again.

A member that forgets its votes or its log breaks any consensus protocol. The harness therefore
erases a node's data exactly once: after the database has confirmed the removal, and before the
first attempt to add the node. A change whose outcome is unknown is repeated and never undone,
because it may still commit.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Final

from harness.db import Reconfigurable, describe_error
from harness.environments.protocol import CanWipe
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
from harness.nemesis.availability import environment_can, min_nodes, target_has
from harness.nemesis.definition import ANY_NODE, Definition, victim_fields
from harness.nemesis.protocol import Arguments, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System

CHANGE_TIMEOUT_S: Final = 12.0  # two changes fit into the nemesis' timeout for healing
# Other faults may prevent a quorum, and cannot be healed while the nemesis waits for a change.
DISTURBED_TIMEOUT_S: Final = 1.5
LEADER_REFUSAL_MS: Final = 2000  # a leader that is still a member after this time is killed
RETRY_S: Final = 0.1
LINGER_S: Final = 0.3  # how long a removed member keeps its clients, which must get no stale reply
# The exit codes with which a server may stop after its removal, or when it cannot join.
ORDERLY_EXIT_CODES: Final = (0, 1)


class Reconfigure(Definition):
    """The variant of `membership.Membership` for a `Reconfigurable` database."""

    name = "membership"
    traits = Traits(
        layer=Layer.ROLES,
        disturbs=frozenset({"processes", "roles"}),
        ends_processes=True,
        needs_quorum=True,
    )
    requires = (
        target_has(Reconfigurable, "adding or removing nodes while it runs"),
        environment_can(CanWipe, "erase a node's data and start it again"),
        min_nodes(3),  # the other members must form a quorum before and after each change
    )
    parameters = {"victim": ANY_NODE}

    async def inject(
        self, system: System[CanWipe, Reconfigurable], arguments: Arguments
    ) -> DepartingMember:
        if system.departing:
            raise Skipped(f"{min(system.departing)} has not rejoined the cluster yet")
        node = victims.resolve(arguments["victim"], system)
        if node not in system.env.nodes:
            raise Skipped(f"{node} is not a member of the cluster")
        if not system.tolerated([node]):
            raise Skipped(f"removing {node} would exceed the target's fault tolerance")
        member = DepartingMember(system, node)
        with contextlib.suppress(EnvironmentFailed):  # healing completes the removal
            await member.remove()
        member.did["removed"] = node in system.target.removed_members
        return member


class DepartingMember:
    """A node from the first request to remove it until it serves as a member again.

    Args:
        since: The time of that request, if it was already sent.
    """

    def __init__(
        self, system: System[CanWipe, Reconfigurable], node: str, since: int | None = None
    ) -> None:
        self.did: dict[str, Any] = victim_fields(system, node)
        self._system = system
        self._node = node
        self._began = system.env.now() if since is None else since
        self._is_erased = False
        self._problem = ""  # why the current change has not succeeded, as a message suffix
        system.down.add(node)
        system.departing.add(node)

    async def remove(self) -> None:
        """Remove, kill and erase the node. Raises `EnvironmentFailed`."""
        env, target, node = self._system.env, self._system.target, self._node
        await self._repeat("remove", self._request_removal)
        await asyncio.sleep(LINGER_S)
        target.removed_members |= {node}
        await env.kill(node)
        if await env.state(node) != "dead":
            raise EnvironmentFailed(f"{node} still replies after the kill, so it cannot be erased")
        await env.wipe(node)
        self._is_erased = True

    async def heal(self) -> Effect:
        system, node = self._system, self._node
        try:
            if not self._is_erased:
                await self.remove()
            await self._repeat("add", self._add)
        finally:
            self._excuse_orderly_exits()
        system.target.removed_members -= {node}
        system.departing.discard(node)
        system.down.discard(node)
        return Effect(True, {"node": node, "joined": "the cluster"})

    async def _request_removal(self, node: str) -> None:
        """Request the removal once. Some databases refuse to remove a leader until it is down."""
        env, target = self._system.env, self._system.target
        is_overdue = self._system.ms_since(self._began) > LEADER_REFUSAL_MS
        if is_overdue and self._problem and target.topology().is_primary(node):
            await env.kill(node)
        await target.remove_member(node)

    async def _add(self, node: str) -> None:
        """Add the node and wait until it serves. Raises `EnvironmentFailed` if it exits."""
        await self._system.target.add_member(node)
        while reason := await self._system.target.why_not_ready(node):
            self._problem = f" ({reason})"
            if await self._system.env.state(node) == "dead":
                raise EnvironmentFailed(reason)
            await asyncio.sleep(RETRY_S)

    async def _repeat(self, verb: str, change: Callable[[str], Awaitable[None]]) -> None:
        """Call `change` until it succeeds. Raises `EnvironmentFailed` when the time is up."""
        system = self._system
        is_disturbed = system.grudges or system.paused or system.down - {self._node}
        timeout_s = DISTURBED_TIMEOUT_S if is_disturbed else CHANGE_TIMEOUT_S
        self._problem = ""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        return await change(self._node)
                    except Exception as e:  # each driver has its own types for network errors
                        self._problem = describe_error(e)
                    await asyncio.sleep(RETRY_S)
        raise EnvironmentFailed(
            f"could not {verb} the member {self._node} within {timeout_s:g} s{self._problem}"
        )

    def _excuse_orderly_exits(self) -> None:
        """Mark the node's exits as expected. A panic or a fatal signal remains a crash."""
        exits = self._system.env.exits
        for index, exit in enumerate(exits):
            is_orderly = not exit.code_known or exit.code in ORDERLY_EXIT_CODES
            if exit.process == self._node and exit.time >= self._began and is_orderly:
                exits[index] = replace(exit, expected=True)
