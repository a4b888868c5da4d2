"""Restores methods that were removed from released classes.

The import hook adds the methods when the class's module is loaded. The hook loads this module in
every process, so its functions import their dependencies lazily.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final


def _restore_bus(environment: Any) -> None:
    """Add the old methods for Redis Cluster's bus: `announce(bus=…)` and `bus_address`."""
    current = environment.announce

    def announce(self: Any, *, bus: bool = False) -> None:
        if bus:
            self.declare_ports(["bus"])
        current(self)

    def bus_address(self: Any, process: str) -> tuple[int, tuple[str, int]]:
        """Return a process's cluster bus port, and the address at which its peers reach that
        port."""
        _, port = self.control_address(process, port="bus")
        return port, self.address(process, seen_from=process, port="bus")

    announce.__doc__ = current.__doc__
    environment.announce, environment.bus_address = announce, bus_address


def _restore_tls_arguments(credentials: Any) -> None:
    def of_redis_py(self: Any) -> dict[str, Any]:
        from harness.redis.client.tls import tls_arguments

        return tls_arguments(self)

    credentials.of_redis_py = of_redis_py


def _restore_queries(context: Any) -> None:
    """Add the old `RunContext` methods with which user-defined run phases queried the primary."""

    async def ask_primary(self: Any, *arguments: Any, **keywords: Any) -> None:
        await self.probes.ask_primary(*arguments, **keywords)

    async def with_primary(self: Any, shard: Any) -> Any:
        return await self.probes.with_primary(shard)

    context.ask_primary, context.with_primary = ask_primary, with_primary


def _restore_apply(workload: Any) -> None:
    """Make `Workload.apply` send a built-in workload's Redis commands, as in earlier releases."""
    current = workload.apply

    async def apply(self: Any, connection: Any, op: Any, /) -> Any:
        from harness.compat.direct_calls import redis_apply

        return await redis_apply(self, connection, op) or await current(self, connection, op)

    apply.__doc__ = current.__doc__
    workload.apply = apply


# By module: the name of a class, and the function that restores its members.
MEMBERS: Final[dict[str, tuple[str, Callable[[Any], None]]]] = {
    "harness.environments.local": ("LocalEnvironment", _restore_bus),
    "harness.environments.real": ("OnRealNetwork", _restore_bus),
    "harness.inputs.credentials": ("Credentials", _restore_tls_arguments),
    "harness.running.context": ("RunContext", _restore_queries),
    "harness.workloads.base": ("Workload", _restore_apply),
}
