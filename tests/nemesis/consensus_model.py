"""An idealized consensus group for the simulator, which records any misuse by the harness.

The nodes share one copy of the data, and serve it while they receive heartbeats from a majority.
"""

import asyncio
import contextlib
import itertools
import random
from collections.abc import Callable, Sequence
from typing import Any, ClassVar

import harness
from harness.errors import EnvironmentFailed
from harness.host import Host

HEARTBEAT_S, SILENCE_NS = 0.1, 300_000_000


class GroupClient(harness.Client):
    async def open(self) -> None:
        self.reader, self.writer = await asyncio.open_connection(*self.address)

    async def invoke(self, op: harness.Op) -> harness.Op:
        self.writer.write(b"client\n")
        await self.reader.readexactly(1)
        group, node, (key, value) = Group.latest, self.options.node, op.value
        if not group.has_quorum(node):
            if op.f == "read" and "stale" in self.options.options:
                return op.completed("ok", value=[key, None])
            return op.completed("fail", error="no quorum")
        if op.f == "read":
            return op.completed("ok", value=[key, group.data.get(key)])
        if op.f == "cas" and group.data.get(key) != value[0]:
            return op.completed("fail", error="mismatch")
        group.data[key] = value[1] if op.f == "cas" else value
        return op.completed("ok")

    async def close(self) -> None:
        self.writer.close()


class Group(harness.Database):
    """Options: `stale` serves reads without a quorum, `flaky=SEED` loses requests and replies of
    membership changes, `silent=add|remove` never confirms that change, `fixed` refuses changes,
    `keeps-leader` refuses to remove the leader, `queues` commits an isolated leader's removal of n3
    once that leader has a quorum again.

    Attributes:
        ids: The committed configuration: the member ID of each node.
        misuse: The actions of the harness that would break a real consensus protocol.
    """

    latest: ClassVar[Group]
    name = "group"
    clients = {"register": GroupClient}
    features = harness.Features(consistency="linearizable", any_node=True)

    def __init__(self, env: Any, options: harness.TargetOptions) -> None:
        super().__init__(env, options)
        Group.latest = self
        self._numbers = itertools.count()
        self.ids = {node: next(self._numbers) for node in env.nodes}
        self.data: dict[int, int] = {}
        self.misuse: list[str] = []
        self.requested: list[tuple[str, str]] = []
        self._on_disk: dict[str, int] = {}
        self._heard: dict[tuple[str, str], int] = {}
        self._rng = random.Random(options.options.get("flaky", ""))
        env.wipe = self._wipe

    async def _wipe(self, node: str) -> None:
        if node in self.ids or await self.env.state(node) != "dead":
            self.misuse.append(f"{node} was erased as a member, or while it ran")
        self._on_disk.pop(node, None)

    def process(self, node: str) -> harness.ProcessSpec:
        if node not in self.ids or self._on_disk.setdefault(node, self.ids[node]) != self.ids[node]:
            self.misuse.append(f"{node} was started with the data of a removed member")

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError):
                async for line in reader:
                    self._heard[node, line.decode().strip()] = self.env.now()
                    writer.write(b"+")

        async def beat(host: Host, peer: str) -> None:
            while node in self.ids:  # a removed member exits
                with contextlib.suppress(OSError, EOFError):
                    async with asyncio.timeout(HEARTBEAT_S):
                        reader, writer = await asyncio.open_connection(*host.address(peer))
                    with contextlib.closing(writer):
                        while node in self.ids:
                            writer.write(f"{node}\n".encode())
                            async with asyncio.timeout(HEARTBEAT_S):
                                await reader.readexactly(1)
                            await asyncio.sleep(HEARTBEAT_S)
                await asyncio.sleep(HEARTBEAT_S)

        async def main(host: Host) -> None:
            await host.serve(lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), serve))
            await asyncio.gather(*(beat(host, peer) for peer in self.env.nodes if peer != node))

        return harness.ProcessSpec(name=node, node=node, main=main)

    def has_quorum(self, node: str) -> bool:
        since = self.env.now() - SILENCE_NS
        peers = sum(self._heard.get((node, peer), since) > since for peer in self.ids)
        return node in self.ids and 2 * (peers + 1) > len(self.ids)

    async def ready(self, node: str) -> bool:
        return self.has_quorum(node)

    async def leaders(self) -> Sequence[str]:
        return list(filter(self.has_quorum, self.ids))[:1]

    def why_unsupported(self, operations: type) -> str | None:
        return "the members are fixed" if "fixed" in self.options.options else None

    async def _commit(self, kind: str, change: Callable[[], object]) -> None:
        options = self.options.options
        lost = self._rng.choice(("", "request", "reply")) if "flaky" in options else ""
        if not await self.leaders() or lost == "request":
            raise EnvironmentFailed("no leader")
        change()
        if lost or options.get("silent") == kind:
            raise RuntimeError("the reply was lost")

    async def remove_member(self, node: str) -> None:
        if "keeps-leader" in self.options.options and node in await self.leaders():
            raise EnvironmentFailed("cannot remove the leader")
        await self._commit("remove", lambda: self.ids.pop(node, None))

    async def removal_request(self, node: str, via: str) -> Any:
        async def commit_later() -> None:
            await asyncio.sleep(1)
            while not self.has_quorum(via):
                await asyncio.sleep(0.01)
            del self.ids[node]

        async def request() -> None:
            self.requested.append((node, via))
            if "queues" in self.options.options and node == "n3":
                self._queued = asyncio.create_task(commit_later())
            await asyncio.Event().wait()

        return request if node in self.ids else None

    async def add_member(self, node: str) -> None:
        await self._commit("add", lambda: self.ids.setdefault(node, next(self._numbers)))
        await self.restart(node)
        if "flaky" in self.options.options and self._rng.random() < 0.3:
            await self.env.kill(node)  # as if it had failed to join
