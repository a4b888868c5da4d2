"""Administrative requests. They use etcd's JSON gateway, so they need no client library."""

import asyncio
import contextlib
import http.client
import json
import socket
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Difference, Effect, Environment, EnvironmentFailed, Probes, ReplicasCompared

PROBE_KEY = b"harness:probe"  # never written
RUN_KEYS = (b"harness:20", b"harness:21")  # the range of the prefixes of runs, which have a date
MAINTENANCE_TIMEOUT_S = 5
# Paused members would occupy all of the event loop's few threads, and delay requests to the others.
_THREADS = ThreadPoolExecutor(max_workers=128)


async def request(env: Environment, node: str, path: str, wait_s: float = 2, **body: Any) -> Any:
    """Send a request on a link that faults do not affect. Raises `EnvironmentFailed`."""
    text = json.dumps(body, default=lambda raw: b64encode(raw).decode())
    connection = http.client.HTTPConnection(*env.control_address(node), timeout=wait_s)
    try:
        reply = await asyncio.get_running_loop().run_in_executor(
            _THREADS, _post, connection, f"/v3/{path}", text
        )
    except (OSError, ValueError, http.client.HTTPException) as e:
        raise EnvironmentFailed(f"{path} failed on {node}: {e}") from e
    finally:
        if sock := connection.sock:  # after a cancellation, this ends the thread's wait
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
    if "code" in reply:
        raise EnvironmentFailed(f"{path} failed on {node}: {reply.get('message')}")
    return reply


def _post(connection: http.client.HTTPConnection, path: str, body: str) -> Any:
    with contextlib.closing(connection):
        connection.request("POST", path, body)
        return json.load(connection.getresponse())


async def request_all(
    env: Environment, nodes: Sequence[str], path: str, wait_s: float, **body: Any
) -> dict[str, Any]:
    """Send a request to several nodes, and return the successful replies by node."""
    calls = (request(env, node, path, wait_s, **body) for node in nodes)
    replies = zip(nodes, await asyncio.gather(*calls, return_exceptions=True), strict=True)
    return {node: reply for node, reply in replies if isinstance(reply, dict)}


async def find_leaders(env: Environment, nodes: Sequence[str], wait_s: float) -> Sequence[str]:
    status = await request_all(env, nodes, "maintenance/status", wait_s)
    found = [node for node, s in status.items() if s.get("leader") == s["header"]["member_id"]]
    return sorted(found, key=lambda node: -int(status[node]["raftTerm"]))


async def _is_compacted(env: Environment, node: str, revision: int) -> bool:
    try:
        await request(env, node, "kv/range", key=PROBE_KEY, revision=revision, serializable=True)
    except EnvironmentFailed as e:
        if "has been compacted" not in str(e):
            raise
        return True
    return False


async def compact_revisions(env: Environment, node: str) -> Effect:
    revision = int((await request(env, node, "kv/range", key=PROBE_KEY))["header"]["revision"])
    if await _is_compacted(env, node, revision - 1):  # no write since the last compaction
        return Effect(False, {"revision": revision})
    # Members delete the revisions in the background, where the next fault can interrupt them.
    await request(env, node, "kv/compaction", MAINTENANCE_TIMEOUT_S, revision=revision)
    return Effect(await _is_compacted(env, node, revision - 1), {"revision": revision})


async def defragment_member(env: Environment, node: str) -> Effect:
    before = int((await request(env, node, "maintenance/status"))["dbSize"])
    await request(env, node, "maintenance/defragment", MAINTENANCE_TIMEOUT_S)
    after = int((await request(env, node, "maintenance/status"))["dbSize"])
    return Effect(after < before, {"bytes_before": before, "bytes_after": after})


def _key_of(entry: dict[str, str]) -> str:
    return b64decode(entry["key"]).decode(errors="backslashreplace")  # it may be corrupt


def _describe(entry: dict[str, str]) -> str:
    value = b64decode(entry.get("value", "")).decode(errors="replace")
    return f"{value:.40} (revision {entry['mod_revision']}, lease {entry.get('lease', 'none')})"


class EtcdProbes(Probes):
    """Verifies that the cluster recovers, and that all members have the same data."""

    async def count_foreign_keys(self) -> int | None:
        async def count(first: bytes, end: bytes) -> int:
            env, body = self.run.env, {"key": first, "range_end": end, "count_only": True}
            return int((await request(env, env.nodes[0], "kv/range", 5, **body)).get("count", 0))

        return await count(b"\0", RUN_KEYS[0]) + await count(RUN_KEYS[1], b"\0")

    async def await_writes(self, deadline: int, sent: Counter[str]) -> None:
        env = self.run.env
        # A deletion goes through the Raft log like any write, but leaves no key behind.
        while not await request_all(env, env.nodes, "kv/deleterange", 2, key=PROBE_KEY):
            sent.update(env.nodes)
            if env.now() > deadline:
                raise EnvironmentFailed("no member accepts a write")
            await asyncio.sleep(0.1)

    async def compare_replicas(self) -> None:
        env, data, revision = self.run.env, {}, 0
        members = self.run.target.current_members
        leader, *others = dict.fromkeys([*await find_leaders(env, members, 2), *members])
        if not others:
            return None
        prefix = next(iter(self.run.keys), "h:").rpartition(":")[0].encode()
        span = {"key": prefix + b":", "range_end": prefix + b";"}
        for node in (leader, *others):
            try:
                reply = await request(env, node, "kv/range", 20, **span, revision=revision)
            except EnvironmentFailed as e:
                return self.run.note(ReplicasCompared(error=str(e)))
            revision = revision or reply["header"]["revision"]  # leases still expire meanwhile
            data[node] = {_key_of(e): _describe(e) for e in reply.get("kvs", ())}
        keys = sorted(set().union(*data.values()))
        found = [
            Difference(key=key, primary=leader, node=node, at_primary=expected, at_node=actual)
            for node in others
            for key in keys
            if (expected := data[leader].get(key, "nil")) != (actual := data[node].get(key, "nil"))
        ]
        return self.run.note(
            ReplicasCompared(
                keys=len(keys),
                held=len(data[leader]),
                primary=leader,
                replicas=others,
                looks=1,
                differences=found[:5],
                count=len(found),
            )
        )
