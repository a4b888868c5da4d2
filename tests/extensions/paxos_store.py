"""A small replicated store that speaks JSON lines; `paxos.py` tests it.

Each key is a CASPaxos register (Rystsov, 2018). Any node accepts a request, reads the key from a
majority, applies the request, and writes the result to a majority. Acceptors log their state, so
it survives a kill, but they never call fsync.

    python paxos_store.py NODE QUORUM n1=HOST:PORT n2=HOST:PORT ...
"""

import asyncio
import contextlib
import json
import sys
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness.host import Host, RealHost

LOG = "acceptor.jsonl"
TIMEOUT_S = 0.5
NO_BALLOT = [0, ""]
Message = dict[str, Any]


def execute(request: Message, state: Any) -> tuple[Any, Message]:
    """Return the new state of a key, and the reply to the client."""
    match request:
        case {"f": "read", "value": None}:
            return state, {"value": state}
        case {"f": "write", "value": value}:
            return value, {"value": value}
        case {"f": "cas", "value": [expected, new]} if state == expected:
            return new, {"value": [expected, new]}
        case {"f": "txn" | "read", "value": [*steps]}:  # the key holds several lists
            group, done = dict(state or {}), []
            for f, name, value in steps:
                items = group.get(str(name), [])
                if f == "append":
                    group[str(name)] = [*items, value]
                done.append([f, name, items if f == "r" else value])
            return group, {"value": done}
    return state, {"error": "rejected"}


class Node:
    """A CASPaxos node, which is both a proposer and an acceptor.

    Args:
        quorum: The number of votes that a phase needs. Less than a majority breaks safety.
    """

    def __init__(self, host: Host, nodes: Sequence[str], quorum: int) -> None:
        self._host, self._nodes, self._quorum = host, nodes, quorum
        # By key: the promised ballot, the accepted ballot and the accepted state.
        self._keys: dict[str, Message] = {}
        self._locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._idle: dict[str, list[Any]] = defaultdict(list)  # unused connections, by peer
        self._calls: dict[asyncio.Task[None], None] = {}
        if LOG in host.disk.names():
            self._keys.update(map(json.loads, host.disk.read(LOG).splitlines()))

    async def run(self) -> None:
        await self._host.serve(
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._serve)
        )
        await asyncio.Event().wait()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            while True:
                request = json.loads(await reader.readuntil(b"\n"))
                reply = self._vote(request) if "ballot" in request else await self._propose(request)
                writer.write(json.dumps(reply).encode() + b"\n")

    def _key(self, key: str) -> Message:
        return self._keys.get(key, {"promised": NO_BALLOT, "accepted": NO_BALLOT, "state": None})

    def _vote(self, request: Message) -> Message:
        """Handle a Paxos prepare request, or an accept request if it includes a state."""
        key, ballot = request["key"], request["ballot"]
        if ballot < self._key(key)["promised"]:
            return {}
        self._keys[key] = self._key(key) | {"promised": ballot}
        if "state" in request:
            self._keys[key] |= {"accepted": ballot, "state": request["state"]}
        self._host.disk.append(LOG, json.dumps([key, self._keys[key]]).encode() + b"\n")
        return self._keys[key]

    async def _propose(self, request: Message) -> Message:
        """Run both Paxos phases for a client's request, and return the reply."""
        key = request["key"]
        async with self._locks[key]:
            # The node votes first, and logs its promise, so it never reuses a ballot.
            ballot = [self._key(key)["promised"][0] + 1, self._host.name]
            promises = await self._broadcast({"key": key, "ballot": ballot})
            if not promises:
                return {"error": "rejected"}
            newest = max(promises, key=lambda promise: promise["accepted"])
            state, reply = execute(request, newest["state"])
            accepted = await self._broadcast({"key": key, "ballot": ballot, "state": state})
            return reply if accepted else {"error": "outcome unknown"}

    async def _broadcast(self, request: Message) -> list[Message]:
        """Send a request to all nodes. Return a quorum of votes, or an empty list without a
        quorum."""
        replies: asyncio.Queue[Message] = asyncio.Queue()
        replies.put_nowait(self._vote(request))
        for peer in self._nodes:
            if peer != self._host.name:
                call = asyncio.create_task(self._call(peer, request, replies))
                self._calls[call] = None
                call.add_done_callback(self._calls.pop)
        votes: list[Message] = []
        for _ in self._nodes:
            votes += filter(None, [await replies.get()])
            if len(votes) == self._quorum:
                return votes
        return []

    async def _call(self, peer: str, request: Message, replies: asyncio.Queue[Message]) -> None:
        idle, writer = self._idle[peer], None
        try:
            async with asyncio.timeout(TIMEOUT_S):
                address = self._host.address(peer)
                reader, writer = idle.pop() if idle else await asyncio.open_connection(*address)
                writer.write(json.dumps(request).encode() + b"\n")
                replies.put_nowait(json.loads(await reader.readuntil(b"\n")))
            idle.append((reader, writer))
        except OSError, EOFError:
            replies.put_nowait({})
            if writer is not None:
                writer.close()


if __name__ == "__main__":
    name, quorum, *members = sys.argv[1:]
    peers = {}
    for member in members:
        node, _, address = member.partition("=")
        ip, _, port = address.rpartition(":")
        peers[node] = ip, int(port)
    asyncio.run(Node(RealHost(name, peers[name], peers, Path()), list(peers), int(quorum)).run())
