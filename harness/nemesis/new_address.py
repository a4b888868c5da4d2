"""A node that returns at a new address, like a rescheduled pod.

Addresses are ports of the fault proxy, so the server itself listens where it did before, and the
harness's admin connections are unaffected. Applications and the harness's clients always see the
new address. Other nodes see it only if their traffic passes through the proxy and the target can
inform them; otherwise the proxy rewrites the address in replies to applications.
"""

from dataclasses import replace

from harness.db import ChangesAddresses, Database
from harness.environments.protocol import CanChangeAddress, Environment
from harness.environments.real import gateway_of
from harness.inputs.addresses import format_server_address
from harness.nemesis import victims
from harness.nemesis.availability import Requirement, environment_can
from harness.nemesis.definition import ANY_NODE, Definition, victim_fields
from harness.nemesis.process import KILL_TRAITS
from harness.nemesis.protocol import Arguments, Effect, Skipped, rolled_back_on_failure
from harness.nemesis.system import System


def _check_peers_can_follow(target: Database, env: Environment) -> str | None:
    if not (isinstance(env, CanChangeAddress) and env.proxies_peers):
        return None
    if isinstance(target, ChangesAddresses):
        return target.why_addresses_are_fixed()
    if target.announce:  # its applications and nodes share one address
        return f"target {target.name} cannot announce a new address to its other nodes"
    return None


class NewAddress(Definition):
    """Kill a node (SIGKILL), and restart it at a new address when the fault is healed.

    The old address refuses connections for the rest of the run. The node keeps its data directory.
    """

    name = "new-address"
    traits = replace(KILL_TRAITS, in_all=False, moves_addresses=True)
    tags = frozenset({"kills", "restarts", "down", "reconfigures"})
    requires = (
        environment_can(CanChangeAddress, "restart a node at a new address"),
        Requirement("nodes that can learn a new address", _check_peers_can_follow),
    )
    parameters = {"victim": ANY_NODE}
    records = ("node", "was_primary", "old_address")
    measures = ("node", "new_address", "seen_by_nodes", "outlived")
    effective_if = "the node was confirmed dead, and returned at a different address"
    sentence, detail = "{victim} was killed", "and its address {old_address} was retired"

    async def inject(
        self, system: System[CanChangeAddress, Database], arguments: Arguments
    ) -> _MovingNode:
        node = victims.resolve(arguments["victim"], system)
        if node not in system.env.nodes:
            raise Skipped(f"{node} is not a node, and only nodes can change their address")
        if arguments["victim"] != node:
            unmoved = set(system.env.nodes) - system.moved
            if why := gateway_of(system.env).why_address_must_stay(node, unmoved, system.target):
                raise Skipped(f"{why}; to move it anyway, pass victim={node}")
        moving = _MovingNode(system, node)
        async with rolled_back_on_failure(moving):
            system.down.add(node)
            await system.env.kill(node)
        return moving


class _MovingNode:
    """A dead node that gets a new address when the fault is healed."""

    def __init__(self, system: System[CanChangeAddress, Database], node: str) -> None:
        self._system, self._node = system, node
        self._moved = False  # an attempt to heal may fail after the address has changed
        self.did = {**victim_fields(system, node), "old_address": self._address()}

    def _address(self) -> str:
        return format_server_address(self._system.env.client_address(self._node))

    async def heal(self) -> Effect:
        env, target, node = self._system.env, self._system.target, self._node
        seen_by_nodes = env.proxies_peers and isinstance(target, ChangesAddresses)
        if not self._moved:
            if await env.state(node) != "dead":
                self._system.down.discard(node)
                outlived = "the server still replies after the kill"
                return Effect(False, {"node": node, "outlived": outlived})
            await env.change_address(node, for_peers=seen_by_nodes)
            self._moved = True
            self._system.moved.add(node)
        try:
            if seen_by_nodes and isinstance(target, ChangesAddresses):
                await target.restart_at_new_address(node)
            elif await env.state(node) == "dead":
                await target.restart(node)
        finally:
            if await env.state(node) != "dead":
                self._system.down.discard(node)
        address = self._address()
        return Effect(
            address != self.did["old_address"],
            {"node": node, "new_address": address, "seen_by_nodes": seen_by_nodes},
        )
