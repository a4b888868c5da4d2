"""Points the applications' endpoint, the address in REDIS_URL, at the primary.

With plain replication, the endpoint follows every failover, and connections to the old primary are
reset. Cluster clients are expected to follow MOVED, so a cluster's endpoint stays with the initial
primary until the fault `endpoint-move` moves it. Like a DNS name, it still leads to a node that has
a new address. With Sentinel, REDIS_URL is the address of a node. In a requested failover, a
cluster's endpoint leaves the replaced node, as the provider's own endpoint does.

The reference MemoryDB with one shard also serves clients without cluster support, so its endpoint
follows every failover. No connection is reset, because a reset would also hit cluster clients. It
would hide both their handling of MOVED and any incorrect reply of the old primary.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from harness.db import Database
from harness.environments.protocol import CanMoveEndpoint, ServesApplications
from harness.errors import EnvironmentFailed
from harness.plugins.applications.proxy.endpoint_kind import (
    follows_without_reset,
    needs_fixed_address,
)

if TYPE_CHECKING:
    from harness.running.context import RunContext

POLL_S: Final = 0.05  # The interval between two polls of the primaries.


def leads_to(env: ServesApplications, target: Database, primary: str) -> bool:
    """Return whether the endpoint leads to `primary`, or will after the next `update_endpoint`."""
    return needs_fixed_address(target) or (
        not target.features.sentinels
        and isinstance(env, CanMoveEndpoint)
        and (env.followed in (None, primary) or follows_without_reset(target))
    )


async def update_endpoint(env: ServesApplications, target: Database) -> None:
    """Point the endpoint at the primary, if it should follow. Raises `EnvironmentFailed`."""
    primary = next(iter(target.topology().primaries), None)
    followed = env.followed if isinstance(env, CanMoveEndpoint) else None
    if primary is None or primary == followed or not leads_to(env, target, primary):
        return
    if isinstance(env, CanMoveEndpoint) and follows_without_reset(target):
        async with env.keeping_connections():
            await env.follow(primary)
    else:
        await env.follow(primary)


async def _leave_replaced_node(env: CanMoveEndpoint, target: Database) -> None:
    """Move the endpoint to a primary, because the provider may need minutes to replace its node."""
    primaries = target.topology().primaries
    if primaries and env.followed not in (None, *primaries):
        async with env.keeping_connections():
            await env.follow(primaries[0])


async def poll_primaries(run: RunContext, env: ServesApplications) -> None:
    """Record the changes of the primaries and update the endpoint, until cancelled.

    In other workloads the history recorder checks the primaries on each write, but an application's
    writes are processed only after the run.
    """
    while True:
        run.primaries.update()
        with contextlib.suppress(EnvironmentFailed):
            await update_endpoint(env, run.target)
            if run.spec.requested_failovers and isinstance(env, CanMoveEndpoint):
                await _leave_replaced_node(env, run.target)
        await asyncio.sleep(POLL_S)
