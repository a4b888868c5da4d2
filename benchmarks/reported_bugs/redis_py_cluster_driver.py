"""A driver for redis-py's asyncio cluster client. See docs/guides/drivers.md for the protocol."""

import asyncio
import json
import os
import sys
from typing import Any

from redis.asyncio.cluster import RedisCluster


async def call(client: Any, request: dict[str, Any]) -> None:
    try:
        result = {"value": await client.execute_command(*request["command"])}
    except Exception as error:
        result = {"error": f"{type(error).__name__}: {error}"}
    print(json.dumps({"id": request["id"], **result}), flush=True)


async def main() -> None:
    client = RedisCluster.from_url(os.environ["REDIS_URL"], decode_responses=True)
    async with asyncio.TaskGroup() as calls:
        while line := await asyncio.to_thread(sys.stdin.readline):
            calls.create_task(call(client, json.loads(line)))


asyncio.run(main())
