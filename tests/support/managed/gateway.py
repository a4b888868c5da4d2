"""The endpoints of an imitated service: TLS, expiring tokens and restricted commands.

A port stands for a DNS name. When an endpoint moves, new connections reach the new server, and
established connections stay with the old server.
"""

import asyncio
import contextlib
import itertools
import re
import ssl
import threading
from collections import deque
from collections.abc import Collection, Coroutine, Iterator, Sequence
from functools import partial
from pathlib import Path

from harness.environments.ports import LOOPBACK
from harness.redis.resp import Command, RequestParser, encode_tree, pack, parse_tree
from tests.support.external_servers import certificate
from tests.support.managed.engines import PASSWORD, Node

# The commands that either service restricts, and the private commands of the reference.
RESTRICTED = (
    "ACL|DELUSER", "ACL|LOAD", "ACL|SAVE", "ACL|SETUSER", "BGREWRITEAOF", "BGSAVE",
    "CLUSTER|ADDSLOTS", "CLUSTER|ADDSLOTSRANGE", "CLUSTER|BUMPEPOCH", "CLUSTER|DELSLOTS",
    "CLUSTER|DELSLOTSRANGE", "CLUSTER|FAILOVER", "CLUSTER|FLUSHSLOTS", "CLUSTER|FORGET",
    "CLUSTER|LINKS", "CLUSTER|MEET", "CLUSTER|REPLICATE", "CLUSTER|SETSLOT", "CONFIG", "DEBUG",
    "MIGRATE", "MODULE", "PSYNC", "REPLICAOF", "SAVE", "SHUTDOWN", "SLAVEOF", "SYNC",
    "FAILOVER", "DATASET-DIGEST", "CLUSTER|MIGRATESLOTS", "CLUSTER|CANCELSLOTMIGRATIONS",
    "CLUSTER|GETSLOTMIGRATIONS",
)  # fmt: skip
PRIVATE_FIELDS = (
    "log_",
    "memorydb_py_",
    "engine_version",
    "native_front",
    "parked_replies",
    "client_positions",
    "# Positions",
)
# The server itself rejects a command with this prefix, so that a transaction aborts as it should.
UNKNOWN = b"restricted-"
PORT = re.compile(rb"((?:127\.0\.0\.1|port)(?:[:=]|\r\n:|\r\n\$5\r\n))(\d{5})\b")


class Gateway:
    """Relays client connections to the nodes, in its own thread.

    Args:
        without: Further commands to reject (upper case), and prefixes of INFO fields to omit.

    Attributes:
        token: The only password that is accepted.
        writes: The number of elements that the servers have added to sets and lists.
    """

    def __init__(self, folder: Path, nodes: Sequence[Node], without: Collection[str]) -> None:
        self.token = ""
        self.writes = 0
        self.certificate, key = certificate(folder)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(self.certificate, key)
        self._tls.num_tickets = 0  # no client resumes a session, and tickets cost CPU time
        self._restricted = {name.encode() for name in (*RESTRICTED, *without)}
        self._omitted = tuple(name.encode() for name in (*PRIVATE_FIELDS, *without))
        self._public = {node.port: node.public_port for node in nodes}
        self._unreachable = {node.port: node.unreachable_port for node in nodes}
        self._routes: dict[int, Iterator[Node]] = {}
        self._listeners: dict[int, asyncio.Server] = {}
        self._relays: dict[asyncio.Task, Node] = {}
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def route(self, port: int, *nodes: Node) -> None:
        """Send an endpoint's new connections to these nodes in turn. Without nodes, refuse them."""
        self._call(self._route(port, nodes))

    def disconnect(self, node: Node) -> None:
        """Close the established connections to a node."""
        self._call(self._cancel(node))

    def close(self) -> None:
        for port in list(self._listeners):
            self.route(port)
        self._call(self._cancel(None))
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, coroutine: Coroutine) -> None:
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _route(self, port: int, nodes: Sequence[Node]) -> None:
        self._routes[port] = itertools.cycle(nodes)
        if nodes and port not in self._listeners:
            self._listeners[port] = await asyncio.start_server(
                partial(self._relay, port), LOOPBACK, port, ssl=self._tls
            )
        elif not nodes and port in self._listeners:
            listener = self._listeners.pop(port)
            # asyncio leaks a socket that it accepted just before the listener was closed.
            self._loop.remove_reader(listener.sockets[0].fileno())
            await asyncio.sleep(0.001)
            listener.close()

    async def _cancel(self, node: Node | None) -> None:
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        tasks = {task for task in tasks if node is None or self._relays.get(task) is node}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _relay(
        self, port: int, requests: asyncio.StreamReader, client: asyncio.StreamWriter
    ) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.ExitStack() as stack:
            stack.callback(client.transport.abort)
            if (node := next(self._routes[port], None)) is None:
                return
            self._relays[asyncio.current_task()] = node
            stack.callback(self._relays.pop, asyncio.current_task())
            replies, server = await asyncio.open_connection(LOOPBACK, node.port)
            stack.callback(server.transport.abort)
            pending: deque[bytes] = deque()
            stack.callback(asyncio.create_task(self._reply(replies, client, pending)).cancel)
            parser = RequestParser()
            while data := await requests.read(65536):
                commands = [self._edit_request(each) for each in parser.feed(data)]
                pending.extend(command[0].upper() for command in commands)
                server.write(b"".join(map(pack, commands)))

    async def _reply(
        self, replies: asyncio.StreamReader, client: asyncio.StreamWriter, pending: deque[bytes]
    ) -> None:
        buffer = b""
        with contextlib.suppress(OSError):
            while data := await replies.read(65536):
                buffer += data
                edited = []
                while size := _reply_size(buffer):
                    name = pending.popleft() if pending and buffer[:1] != b">" else b""
                    edited.append(self._edit_reply(name, buffer[:size]))
                    buffer = buffer[size:]
                client.write(b"".join(edited))
        client.transport.abort()

    def _edit_request(self, command: Command) -> Command:
        name, full_name = command[0].upper(), b"|".join(command[:2]).upper()
        if name in (b"AUTH", b"HELLO"):
            return [PASSWORD.encode() if each == self.token.encode() else each for each in command]
        if name == b"COMMAND" or full_name == b"ACL|DRYRUN":
            return [UNKNOWN * (each.upper() in self._restricted) + each for each in command]
        if name in self._restricted:
            return [UNKNOWN + command[0], *command[1:]]
        if full_name in self._restricted:
            return [command[0], UNKNOWN + command[1], *command[2:]]
        return command

    def _edit_reply(self, name: bytes, reply: bytes) -> bytes:
        if reply[:1] == b"-":
            return _replace_ports(reply.replace(UNKNOWN, b""), self._public)
        self.writes += name in (b"SADD", b"RPUSH")
        if name == b"CLUSTER":
            return _replace_ports(reply, self._public)
        if name == b"INFO":
            (kind, text), _ = parse_tree(reply, 0)
            lines = [line for line in text.split(b"\r\n") if not line.startswith(self._omitted)]
            reply = encode_tree((kind, b"\r\n".join(lines)))
        return _replace_ports(reply, self._unreachable) if name in (b"INFO", b"ROLE") else reply


def _reply_size(buffer: bytes) -> int:
    """Return the length of the first reply, or 0 if that reply is incomplete."""
    try:
        _, size = parse_tree(buffer, 0)
    except ValueError:
        return 0
    return size if size <= len(buffer) else 0


def _replace_ports(reply: bytes, ports: dict[int, int]) -> bytes:
    """Replace the servers' own ports. All ports have five digits, so lengths stay correct."""
    return PORT.sub(lambda found: b"%s%d" % (found[1], ports.get(n := int(found[2]), n)), reply)
