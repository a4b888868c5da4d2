"""The entry of the model's server, as the first release had it."""

from __future__ import annotations

from harness.host import Host
from targets.replicated.redis_model.commands import COMMANDS
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.settings import Settings


async def serve(host: Host, settings: Settings, primary: str | None) -> None:
    """Run a node until it ends. `primary`: the process that it is a replica of."""
    await Node(host, settings, COMMANDS).run(primary)
