"""Administrative requests. They use etcd's JSON gateway, so they need no client library."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections import Counter
from typing import Any

from harness import Environment, EnvironmentFailed, Probes

PROBE_KEY = "aDpwcm9iZQ=="  # "h:probe"; the gateway encodes bytes in Base64


async def request(env: Environment, node: str, path: str, wait_s: float = 2, **body: Any) -> Any:
    """Send a request on a link that faults do not affect. Raises `EnvironmentFailed`."""
    text = json.dumps(body)
    message = f"POST /v3/{path} HTTP/1.0\r\nContent-Length: {len(text)}\r\n\r\n{text}"
    try:
        async with asyncio.timeout(wait_s):
            reader, writer = await asyncio.open_connection(*env.control_address(node))
            with contextlib.closing(writer):
                writer.write(message.encode())
                reply = json.loads((await reader.read()).partition(b"\r\n\r\n")[2])
    except (OSError, ValueError) as e:
        raise EnvironmentFailed(f"{path} failed on {node}: {str(e) or 'timeout'}") from e
    if "code" in reply:
        raise EnvironmentFailed(f"{path} failed on {node}: {reply.get('message')}")
    return reply


async def request_all(env: Environment, path: str, wait_s: float, **body: Any) -> dict[str, Any]:
    """Send a request to every node, and return the successful replies by node."""
    calls = (request(env, node, path, wait_s, **body) for node in env.nodes)
    replies = zip(env.nodes, await asyncio.gather(*calls, return_exceptions=True), strict=True)
    return {node: reply for node, reply in replies if isinstance(reply, dict)}


class EtcdProbes(Probes):
    """Verifies that the cluster recovers."""

    async def await_writes(self, deadline: int, sent: Counter[str]) -> None:
        env = self.run.env
        # A deletion goes through the Raft log like any write, but leaves no key behind.
        while not await request_all(env, "kv/deleterange", 2, key=PROBE_KEY):
            sent.update(env.nodes)
            if env.now() > deadline:
                raise EnvironmentFailed("no member accepts a write")
            await asyncio.sleep(0.1)
