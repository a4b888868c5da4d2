"""The part of the fault `partition` that acts on applications."""

from itertools import product
from typing import Any

from harness.environments.protocol import Grudge
from harness.errors import UsageError
from harness.nemesis import grudges
from harness.nemesis.protocol import Skipped
from harness.nemesis.system import System
from harness.plugins.applications.faults.requirement import APPLICATIONS
from harness.plugins.applications.faults.sides import describe_sides, server_sides
from harness.plugins.applications.proxy.faults import ProxiesApplications
from harness.plugins.applications.proxy.hanging import can_hang


class ApplicationPartition:
    """Makes an application's connection attempts hang, and splits it together with the servers.

    Args:
        number: The key of the partition's grudge in `System.grudges`.
    """

    describe_sides = staticmethod(describe_sides)

    def __init__(self, system: System[Any, Any], number: int) -> None:
        self._env, self._number = system.env, number
        # Each step is undone only once: on a retry, the number may belong to another partition.
        self._is_hanging = self._may_be_split = False

    @staticmethod
    def check_hanging(system: System[Any, Any]) -> None:
        """Raise `UsageError` unless connection attempts can hang."""
        if reason := APPLICATIONS.check(system.target, system.env):
            raise UsageError(f"connect=hang: {reason}")
        if not (isinstance(system.env, ProxiesApplications) and can_hang()):
            raise UsageError(
                "connect=hang needs the fault proxy on a Linux kernel that can drop connection "
                "attempts; run the harness in a Linux virtual machine, or remove the parameter"
            )

    async def begin(self, grudge: Grudge, *, hang: bool) -> tuple[dict[str, Any], Grudge]:
        """Return details for the history, and the further links on which bytes are held."""
        did: dict[str, Any] = {"hanging": await self._hang_connects(grudge)} if hang else {}
        did |= await self._split(grudge)
        # The held bytes of separated processes are counted on the application's links.
        further = grudges.split(self._env.client_hosts[:1], list(grudge)) if "sides" in did else {}
        return did, further

    async def _hang_connects(self, grudge: Grudge) -> list[str]:
        """Drop the attempts to connect across the partition, and return the isolated processes."""
        env, blocked = self._env, grudges.blocked_links(grudge)
        assert isinstance(env, ProxiesApplications), "see check_hanging"
        host = env.client_hosts[0]
        # A handshake needs both directions.
        isolated = [p for p in env.processes if {(host, p), (p, host)} & blocked]
        if not isolated:
            raise Skipped(f"connect=hang needs a partition that includes the client host {host}")
        for process, peer in product(isolated, env.processes):
            if peer != process and env.public_address(process) == env.address(
                process, seen_from=peer
            ):
                raise Skipped(f"connect=hang would also affect nodes, which share {process}'s port")
        self._is_hanging = True
        await env.proxy.send_command("start_hanging", partition=self._number, processes=isolated)
        return isolated

    async def _split(self, grudge: Grudge) -> dict[str, Any]:
        """Split the application if a grudge splits the servers. Return the details for the history.

        These are `sides`, or `unsplit` with the reason why the application could not be split.
        """
        env = self._env
        if not isinstance(env, ProxiesApplications):
            return {}
        self._may_be_split = True  # even if this call is cancelled
        # A grudge that names the application's host has already placed the whole application.
        is_placed = not grudges.names_in(grudge).isdisjoint(env.client_hosts)
        if is_placed or (servers := server_sides(grudge, env.nodes)) is None:
            return {}
        found = await env.proxy.send_command("split", partition=self._number, servers=servers)
        return {} if found is None else {"unsplit" if isinstance(found, str) else "sides": found}

    async def stop_hanging(self) -> dict[str, int]:
        """Answer connection attempts again, and return the number of dropped SYN packets."""
        if not self._is_hanging:
            return {}
        dropped = await self._env.proxy.send_command("stop_hanging", partition=self._number)
        self._is_hanging = False
        return {"syns_dropped": dropped}

    async def rejoin(self) -> None:
        if self._may_be_split:
            await self._env.proxy.send_command("rejoin", partition=self._number)
            self._may_be_split = False
