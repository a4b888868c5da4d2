"""A database and a client for a store that does not speak Redis' protocol."""

import asyncio
import json
import sys

import paxos_store

import harness


class PaxosClient(harness.Client):
    """Sends each operation as one line of JSON."""

    writer: asyncio.StreamWriter | None = None

    async def open(self) -> None:
        self.reader, self.writer = await asyncio.open_connection(*self.address)

    async def invoke(self, op: harness.Op) -> harness.Op:
        key, value = op.value
        request = {"f": op.f, "key": f"{self.options.prefix}{key}", "value": value}
        self.writer.write(json.dumps(request).encode() + b"\n")
        reply = json.loads(await self.reader.readuntil(b"\n"))
        if "error" in reply:
            outcome = "fail" if reply["error"] == "rejected" else "info"
            return op.completed(outcome, error=reply["error"])
        return op.completed("ok", value=[key, reply["value"]])

    async def close(self) -> None:
        if self.writer is not None:
            self.writer.close()


class Paxos(harness.Database):
    """A leaderless store. `--option quorum=1` breaks it."""

    name, version = "paxos", "1.0"
    clients = {"register": PaxosClient, "list-append": PaxosClient}
    features = harness.Features(alarms=["Traceback (most recent call last)"])

    def process(self, node: str) -> harness.ProcessSpec:
        nodes = self.env.nodes
        quorum = int(self.options.options.get("quorum", len(nodes) // 2 + 1))
        argv = [sys.executable, paxos_store.__file__, node, str(quorum)]
        for peer in nodes:
            # A node listens on its control address, and faults affect the links to its peers.
            own = self.env.control_address(node)
            host, port = own if peer == node else self.env.address(peer, seen_from=node)
            argv.append(f"{peer}={host}:{port}")

        async def main(host) -> None:  # runs instead of argv with --env simulated
            await paxos_store.Node(host, nodes, quorum).run()

        return harness.ProcessSpec(name=node, node=node, argv=argv, main=main)
