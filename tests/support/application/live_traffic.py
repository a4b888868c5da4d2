"""Records the traffic of real clients through the proxy."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any

from redis.asyncio import Redis, RedisCluster, Sentinel

from harness.environments.protocol import ServesApplications
from harness.plugins.applications.faults.proxy_commands import send_command_table
from harness.plugins.applications.proxy.gateway import admit_applications
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import Frame
from harness.running.building.assembly import assemble
from harness.spec import Spec

Application = Callable[[ServesApplications], Awaitable[None]]
ClientFactory = Callable[[ServesApplications], AbstractAsyncContextManager[Redis]]


def encode_command(*arguments: str) -> bytes:
    lines = [
        f"*{len(arguments)}",
        *(line for argument in arguments for line in (f"${len(argument)}", argument)),
        "",
    ]
    return "\r\n".join(lines).encode()


def record_application(folder: Path, spec: Spec, application: Application) -> list[Frame]:
    """Run an application against a target, and return its recorded traffic."""
    file = folder / "traffic.bin"

    async def main() -> None:
        parts = assemble(spec, folder)
        assert isinstance(parts.env, ServesApplications)
        admit_applications(parts.env, file, tls=spec.tls)
        await parts.env.open()
        try:
            await parts.target.start()
            await send_command_table(parts.target, parts.env.nodes)
            await application(parts.env)
            await parts.env.end_recording()
        finally:
            await parts.target.close()
            await parts.env.close()

    asyncio.run(main())
    return list(frames.read(file))


def tls_client_options(env: ServesApplications) -> dict[str, Any]:
    """Return the TLS options for a client."""
    if env.trusted is None:
        return {}
    return {"ssl": True, "ssl_ca_certs": str(env.trusted / "ca.pem")}


@asynccontextmanager
async def cluster_client(env: ServesApplications) -> AsyncIterator[RedisCluster]:
    host, port = env.public_address("n1")
    async with RedisCluster(host=host, port=port, **tls_client_options(env)) as client:
        yield client


@asynccontextmanager
async def sentinel_client(env: ServesApplications) -> AsyncIterator[Redis]:
    tls = tls_client_options(env)
    sentinel = Sentinel([env.public_address("sentinel1")], sentinel_kwargs=tls, **tls)
    async with sentinel.sentinels[0] as first_sentinel:
        (name,) = await first_sentinel.sentinel_masters()
        async with sentinel.master_for(name) as client:
            yield client
