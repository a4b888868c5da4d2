"""Runs one node. Clients and peers send lines of JSON to the same port.

python -S -m store.server CLASS NAME HOST:PORT FOLDER NAME,RAFT_ADDRESS,FORWARDING_ADDRESS …
"""

import asyncio
import contextlib
import json
import sys

from . import faulty_nodes
from .node import TICK_S

CONNECT_TIMEOUT_S = 2
MAX_LINE_BYTES = 2**26  # a message can hold the whole log


def write(writer, message):
    if not writer.is_closing():
        writer.write(json.dumps(message).encode() + b"\n")


class Link:
    """A one-way connection to a peer. Messages are dropped while the peer is unreachable."""

    def __init__(self, address):
        self._writer = None
        self._task = asyncio.create_task(self._stay_connected(*address.rsplit(":", 1)))

    def send(self, message):
        if self._writer is not None:
            write(self._writer, message)

    async def _stay_connected(self, host, port):
        while True:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    reader, self._writer = await asyncio.open_connection(host, int(port))
                with contextlib.closing(self._writer):
                    await reader.read()
            await asyncio.sleep(TICK_S)


async def main(class_name, name, listen, folder, *members):
    # With two links to each peer, a faulty description can route just one around the fault proxy.
    raft, forwarding = {}, {}
    for peer, raft_address, forwarding_address in (each.split(",") for each in members):
        raft[peer], forwarding[peer] = Link(raft_address), Link(forwarding_address)

    def send(peer, message):
        (forwarding if message[0] == "forward" else raft)[peer].send(message)

    node = getattr(faulty_nodes, class_name)(name, list(raft), folder, send)

    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while (line := await reader.readline()).endswith(b"\n"):
                message = json.loads(line)
                if isinstance(message, list):
                    node.receive(*message)
                elif message["f"] == "role":
                    write(writer, {"type": "ok", "value": node.role()})
                else:
                    node.request(message, lambda reply: write(writer, reply))

    async with await asyncio.start_server(serve, *listen.rsplit(":", 1), limit=MAX_LINE_BYTES):
        while True:
            await asyncio.sleep(TICK_S)
            node.tick()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
