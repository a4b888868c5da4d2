"""A driver that sends commands through redis-py or valkey-glide, with their default settings.

Run it as `python harness/redis/drivers/python.py redis-py`. See docs/drivers.md for the protocol.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TextIO

Call = Callable[[list[str]], Awaitable[Any]]
THREADS = 2000  # one thread for each possible caller
TLS = os.environ.get("REDIS_URL", "").startswith("rediss:")


def addresses(variable: str) -> list[tuple[str, int]]:
    """Return the host:port addresses in an environment variable; empty if it is not set."""
    pairs = (each.rsplit(":", 1) for each in os.environ.get(variable, "").split(",") if each)
    return [(host, int(port)) for host, port in pairs]


async def redis_py() -> Call:
    """Return a function that sends a command through redis-py."""
    import redis
    from redis.cluster import ClusterNode, RedisCluster
    from redis.sentinel import Sentinel

    login: dict[str, Any] = {
        "username": os.environ.get("REDIS_USERNAME"),
        "password": os.environ.get("REDIS_PASSWORD"),
        "ssl": TLS,
    }
    client: Any
    if nodes := addresses("REDIS_CLUSTER_NODES"):
        seeds: Any = [ClusterNode(*node) for node in nodes]  # type: ignore[no-untyped-call]
        client = RedisCluster(startup_nodes=seeds, **login)
    elif sentinels := addresses("REDIS_SENTINELS"):
        client = Sentinel(sentinels, sentinel_kwargs={"ssl": TLS}).master_for(
            os.environ["REDIS_SENTINEL_MASTER"], **login
        )
    else:
        client = redis.Redis.from_url(os.environ["REDIS_URL"])
    threads = ThreadPoolExecutor(THREADS)
    loop = asyncio.get_running_loop()

    async def call(command: list[str]) -> Any:
        value = await loop.run_in_executor(threads, lambda: client.execute_command(*command))
        # redis-py converts the reply OK to True.
        return "OK" if value is True else value

    return call


async def valkey_glide() -> Call:
    """Return a function that sends a command through valkey-glide."""
    import glide

    password = os.environ.get("REDIS_PASSWORD")
    login = (
        glide.ServerCredentials(password, os.environ.get("REDIS_USERNAME")) if password else None
    )
    if "REDIS_SENTINELS" in os.environ:
        sys.exit("the valkey-glide driver does not support Redis Sentinel")
    client: Any
    if nodes := addresses("REDIS_CLUSTER_NODES"):
        seeds = [glide.NodeAddress(*node) for node in nodes]
        clustered = glide.GlideClusterClientConfiguration(seeds, TLS, login)
        client = await glide.GlideClusterClient.create(clustered)
    else:
        first = glide.NodeAddress(os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"]))
        standalone = glide.GlideClientConfiguration([first], TLS, login)
        client = await glide.GlideClient.create(standalone)

    async def call(command: list[str]) -> Any:
        return await client.custom_command(command)

    return call


DRIVERS = {"redis-py": redis_py, "valkey-glide": valkey_glide}


def to_json_value(value: Any) -> Any:
    """Convert a reply to JSON types."""
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    return [to_json_value(each) for each in value] if isinstance(value, list) else value


async def handle_request(call: Call, request: dict[str, Any], output: TextIO) -> None:
    """Execute one request, and write its reply."""
    try:
        result = {"value": to_json_value(await call(request["command"]))}
    except Exception as e:
        result = {"error": f"{type(e).__name__}: {e}"}
    output.write(json.dumps({"id": request["id"], **result}) + "\n")
    output.flush()


async def main(name: str) -> None:
    """Serve requests from standard input until it closes."""
    if "REDIS_URL" not in os.environ:
        sys.exit("REDIS_URL is not set")
    output = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # valkey-glide logs to stdout, which must carry only replies
    try:
        call = await DRIVERS[name]()
    except ImportError as e:
        sys.exit(
            f"{e}; install the driver with `pip install {name if name != 'redis-py' else 'redis'}`"
        )
    lines = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    # The event loop keeps only weak references to tasks.
    in_flight = set()
    async for line in lines:
        task = asyncio.create_task(handle_request(call, json.loads(line), output))
        in_flight.add(task)
        task.add_done_callback(in_flight.discard)
    os._exit(0)  # do not join threads that may be blocked on a server


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
