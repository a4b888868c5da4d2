"""A driver that sends commands through redis-py or valkey-glide, constructed as in their READMEs.

Run it as `python harness/plugins/applications/drivers/python.py redis-py`. The protocol is in
docs/reference/driver-protocol.md.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TextIO

Call = Callable[[list[str]], Awaitable[Any]]
THREADS = 2000  # one thread for each possible caller
# The timeouts that the READMEs of redis-py (for Sentinel) and valkey-glide pass.
SENTINEL_TIMEOUT_S = 0.1
GLIDE_TIMEOUT_MS = 500
TLS = os.environ.get("REDIS_URL", "").startswith("rediss:")


def addresses(variable: str) -> list[tuple[str, int]]:
    """Return the host:port addresses in an environment variable; empty if it is not set."""
    pairs = (each.rsplit(":", 1) for each in os.environ.get(variable, "").split(",") if each)
    return [(host, int(port)) for host, port in pairs]


def redis_py_client(*, from_url: bool) -> tuple[Any, str]:
    """Return a redis-py client, and the expression that constructed it.

    The constructor determines the retries: in redis-py 8, `Redis(host, port)` resends a command up
    to ten times, and `Redis.from_url` never does.

    Args:
        from_url: Use `from_url` instead of the README's constructors. Sentinel has no URL, and then
            gets no options.
    """
    import redis
    from redis.cluster import RedisCluster
    from redis.sentinel import Sentinel

    login: dict[str, Any] = {
        "username": os.environ.get("REDIS_USERNAME"),
        "password": os.environ.get("REDIS_PASSWORD"),
        "ssl": TLS,
    }
    if sentinels := addresses("REDIS_SENTINELS"):
        timeout: dict[str, Any] = {} if from_url else {"socket_timeout": SENTINEL_TIMEOUT_S}
        shown = "".join(f", {name}={value}" for name, value in timeout.items())
        sentinel = Sentinel(sentinels, sentinel_kwargs={"ssl": TLS, **timeout})
        client = sentinel.master_for(os.environ["REDIS_SENTINEL_MASTER"], **login, **timeout)
        return client, f"Sentinel(sentinels{shown}).master_for(name{shown})"
    kind: Any = RedisCluster if addresses("REDIS_CLUSTER_NODES") else redis.Redis
    if from_url:
        return kind.from_url(os.environ["REDIS_URL"]), f"{kind.__name__}.from_url(url)"
    client = kind(host=os.environ["REDIS_HOST"], port=int(os.environ["REDIS_PORT"]), **login)
    return client, f"{kind.__name__}(host, port)"


async def redis_py(*, from_url: bool = False) -> tuple[Call, str]:
    """Return a function that sends a command through redis-py, and the client's construction."""
    client, construction = redis_py_client(from_url=from_url)
    threads = ThreadPoolExecutor(THREADS)
    loop = asyncio.get_running_loop()

    async def call(command: list[str]) -> Any:
        value = await loop.run_in_executor(threads, lambda: client.execute_command(*command))
        # redis-py converts the reply OK to True.
        return "OK" if value is True else value

    return call, construction


async def valkey_glide() -> tuple[Call, str]:
    """Return a function that sends a command through valkey-glide, and the construction."""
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
        clustered = glide.GlideClusterClientConfiguration(
            seeds, TLS, login, request_timeout=GLIDE_TIMEOUT_MS
        )
        client = await glide.GlideClusterClient.create(clustered)
    else:
        first = glide.NodeAddress(os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"]))
        standalone = glide.GlideClientConfiguration(
            [first], TLS, login, request_timeout=GLIDE_TIMEOUT_MS
        )
        client = await glide.GlideClient.create(standalone)

    async def call(command: list[str]) -> Any:
        return await client.custom_command(command)

    name = type(client).__name__
    return (
        call,
        f"{name}.create({name}Configuration(addresses, request_timeout={GLIDE_TIMEOUT_MS}))",
    )


# For each driver, its package on PyPI and the function that connects.
DRIVERS: dict[str, tuple[str, Callable[[], Awaitable[tuple[Call, str]]]]] = {
    "redis-py": ("redis", redis_py),
    "redis-py-url": ("redis", partial(redis_py, from_url=True)),
    "valkey-glide": ("valkey-glide", valkey_glide),
}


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
    package, connect = DRIVERS[name]
    try:
        call, construction = await connect()
    except ImportError as e:
        sys.exit(f"{e}; install the driver with `pip install {package}`")
    output.write(json.dumps({"client": construction}) + "\n")
    output.flush()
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
