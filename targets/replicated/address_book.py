"""Maps the addresses that running servers report to processes, whose addresses may change."""

import asyncio
import contextlib
from typing import NamedTuple

from harness.environments.protocol import Environment, HasMonitors, node_at, peer_address
from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.redis.info import parse_info_fields
from targets.control import ControlPath

QUERY_TIMEOUT_S = 0.5


class _Alias(NamedTuple):
    """Where an announced address leads. It is valid while the node stays at `node_address`."""

    node: str
    node_address: Address
    run_id: str


class AddressBook:
    """The current addresses, former addresses and aliases of an environment's processes."""

    def __init__(self, env: Environment, control: ControlPath) -> None:
        self._env = env
        self._members = env if isinstance(env, HasMonitors) else None
        self._control = control
        self._seen: set[Address] = set()
        self._aliases: dict[Address, _Alias] = {}

    def observe(self) -> set[Address]:
        """Remember and return the current addresses of all processes."""
        current = set()
        if (env := self._members) is not None:
            for process in env.processes:
                _, port = peer_address(env, process)
                current |= {(host, port) for host in env.known_as(process)}
        self._seen |= current
        return current

    def is_stale(self, address: Address) -> bool:
        """Return whether a process has left an address, and no other process has taken it."""
        return address not in self.observe() and address in self._seen

    def node_at(self, address: Address) -> str | None:
        env = self._env
        if self._members is not None:
            node = node_at(self._members, address)
        else:
            node = next((n for n in env.nodes if env.address(n, seen_from=n) == address), None)
        alias = self._aliases.get(address)
        if node is None and alias and peer_address(env, alias.node) == alias.node_address:
            return alias.node
        return node

    async def learn(self, address: Address, run_id: str) -> None:
        """Find the node behind an address that the environment does not know, by its run id."""
        alias = self._aliases.get(address)
        is_known = self.node_at(address) and (alias is None or alias.run_id == run_id)
        if is_known or self.is_stale(address):
            return

        async def compare(node: str) -> None:
            with contextlib.suppress(EnvironmentFailed):
                info = await self._control.ask(node, "INFO", "server", timeout_s=QUERY_TIMEOUT_S)
                if parse_info_fields(info).get("run_id") == run_id:
                    self._aliases[address] = _Alias(node, peer_address(self._env, node), run_id)

        await asyncio.gather(*map(compare, self._env.nodes))
