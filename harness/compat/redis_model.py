"""The first release's function for starting a server of the target `redis-model`."""

from __future__ import annotations

from harness.host import Host
from targets.replicated.redis_model.commands import COMMANDS
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.settings import Settings


async def serve(host: Host, settings: Settings, primary: str | None) -> None:
    """Run a `redis-model` server until it stops.

    Args:
        primary: The name of the process to replicate from, if any.
    """
    await Node(host, settings, COMMANDS).run(primary)
