"""Makes Sentinels monitor a node that has returned at a new address.

Sentinels identify servers by address, and discover replicas only in the primary's reply to INFO,
every 10 s. The node must therefore become a replica of the current primary, as the start script of
a Kubernetes pod arranges. The Sentinels keep listing the old address as a replica that is down.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Final

from harness.errors import EnvironmentFailed
from harness.host import Address
from targets.control import POLL_S
from targets.replicated.vanilla import Vanilla

TIMEOUT_S: Final = 27  # for all steps; a fault may take 30 s to heal


@dataclass(frozen=True)
class Rejoin:
    """The steps by which a node rejoins.

    Attributes:
        primary: Returns the primary according to the Sentinels.
        listed_replicas: Returns the replica addresses of each Sentinel that replies.
    """

    target: Vanilla
    node: str
    primary: Callable[[], Awaitable[str | None]]
    listed_replicas: Callable[[], Awaitable[Sequence[Collection[Address]]]]

    async def run(self) -> None:
        """Start the node, and wait until the Sentinels list it. Raises `EnvironmentFailed`."""
        env, node = self.target.env, self.node
        deadline = env.now() + TIMEOUT_S * 10**9
        # A primary at a new address would accept writes that the failover then discards.
        while await self.primary() == node and await env.state(node) == "dead":
            await self._wait(deadline, f"the Sentinels did not replace {node}")
        if await env.state(node) == "dead":
            await self.target.restart(node)
        followed, address = None, env.address(node, seen_from=node)
        while (primary := await self.primary()) != node:
            if primary not in (None, followed):
                with contextlib.suppress(EnvironmentFailed):
                    await self._follow(primary)
                    followed = primary
            lists = await self.listed_replicas()
            if lists and all(address in each for each in lists):
                return
            await self._wait(deadline, f"the Sentinels did not discover {node} at its new address")

    async def _follow(self, primary: str) -> None:
        host, port = self.target.env.address(primary, seen_from=self.node)
        await self.target.ask(self.node, "REPLICAOF", host, port)
        await self.target.ask(self.node, "CONFIG", "REWRITE")  # keeps the role after a restart

    async def _wait(self, deadline: int, problem: str) -> None:
        if self.target.env.now() > deadline:
            raise EnvironmentFailed(f"{problem} within {TIMEOUT_S} s")
        await asyncio.sleep(POLL_S)
