"""Serves the user's programs if the harness cannot record the database's protocol."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from harness.environments.protocol import PRIMARY, ServesApplications
from harness.environments.real import RealTimeEnvironment
from harness.errors import UsageError
from harness.history.event_types.observations import OPERATIONS, BlindSpot
from harness.inputs.addresses import format_server_addresses
from harness.plugins.applications.proxy.gateway import admitted_gateway
from harness.plugins.applications.running.endpoint import poll_primaries, update_endpoint
from harness.running.context import RunContext
from harness.running.execution.record import start_history_clock
from harness.running.healing import heal

NOT_RECORDED: Final = (
    "no operations were recorded, because the harness records only the Redis protocol"
)


async def configure_proxy(run: RunContext) -> None:
    """Keep the fault proxy from parsing an unknown protocol. Call this before the run starts."""
    if not run.target.protocol and isinstance(run.env, RealTimeEnvironment):
        if run.env.trusted is not None:
            raise UsageError("--tls is available only for the Redis protocol; remove it")
        admitted_gateway(run.env).forward_unchanged()


def variables(run: RunContext) -> dict[str, str]:
    """Return the environment variables by which programs find the database."""
    env, credentials = run.env, run.target.options.credentials
    if not isinstance(env, ServesApplications):
        return {}
    host, port = env.public_address(PRIMARY)
    values = {
        "DATABASE_NODES": format_server_addresses([*map(env.public_address, env.nodes)]),
        "DATABASE_HOST": host,
        "DATABASE_PORT": str(port),
        "DATABASE_USERNAME": credentials.username,
        "DATABASE_PASSWORD": credentials.password,
    }
    return {name: value for name, value in values.items() if value}


@contextlib.asynccontextmanager
async def serving(run: RunContext) -> AsyncIterator[None]:
    """Record the faults and the leaders during the block, then heal the faults."""
    assert isinstance(run.env, ServesApplications)
    run.owns_keys = False
    start_history_clock(run)
    run.note(BlindSpot(observation=OPERATIONS, what=NOT_RECORDED))
    run.undo.push_async_callback(run.primaries.stop_polling)
    run.primaries.start_polling()
    await update_endpoint(run.env, run.target)
    polling = asyncio.create_task(poll_primaries(run, run.env))
    try:
        yield
        await heal(run)
    finally:
        polling.cancel()
