"""Tests the C++ fast path for client requests, with a stub server.

The test controls the server's clock and polling.
"""

import asyncio
import select
import socket
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from harness.redis.resp import Simple, pack
from targets.memorydb_py.thresholds import DEFAULTS
from targets.servers.fast_path import AVAILABLE, NativeFastPath
from targets.servers.session import Session, SessionScheduler
from targets.servers.statistics import Statistics
from tests.support.conditions import TIMEOUT_S

pytestmark = pytest.mark.skipif(not AVAILABLE, reason="the native fast path requires Linux")


class StubServer:
    """A server that replies to each command with the command's name.

    The command LOOK also marks each session as idle or busy, which decides whether the fast path
    may serve it. LOOK uses up the time allowed for one event loop iteration.
    """

    committed = parked = now_ns = 0

    def __init__(self):
        self.statistics, self.turns = Statistics(), SessionScheduler(lambda: self.now_ns)
        self.sessions = []
        self.begin, self.end = self.sessions.append, self.sessions.remove
        self.front = NativeFastPath({}, {}, {}, self, self.statistics)

    def handle(self, session, todo):
        name = todo.popleft()[0]
        if name == b"LOOK":
            self.now_ns += DEFAULTS.slice_ns
            for each in self.sessions:
                each.update_idle_state()
        session.reply(Simple(name))

    def may_answer(self):
        return True

    def handle_events(self, news, replies):
        for session, what in news:
            session.front.deliver_event(what)

    def poll(self):
        """Handle the input that has arrived, without returning to the event loop."""
        assert select.select([self.front.core], [], [], TIMEOUT_S)[0]
        self.handle_events(self.front.core.poll(self.may_answer), None)


BIG = pack([b"SET", b"a", b"v" * 20_000])
GET = pack([b"GET", b"a"])


@pytest.mark.parametrize(
    "pieces",
    [(BIG, GET), (pack([b"SET"]), GET), (b"*2\r\n$3\r\nSET\r\n$20\r\n", GET, b"\r\n" + GET)],
    ids=["big", "small", "its value looks like a request"],
)
def test_later_input_does_not_overtake_a_request_that_waits_for_a_time_slice(pieces):
    async def scenario(stack):
        server, loop = StubServer(), asyncio.get_running_loop()

        async def read_lines(client, count):
            data = b""
            while data.count(b"\n") < count:
                data += await loop.sock_recv(client, 100)
            return data.split()

        accepting = server.front.protocol_factory(lambda: Session(server, 1))
        async with await loop.create_server(accepting, "127.0.0.1") as listener:
            address = listener.sockets[0].getsockname()
            clients = [stack.enter_context(socket.create_connection(address)) for _ in range(2)]
            for each in clients:
                each.setblocking(False)
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                each.send(pack([b"PING"]))
                await read_lines(each, 1)
            other, client = clients
            # Clear epoll's list of ready connections, so that they are reported in the order of the
            # sends below.
            server.front.core.poll(server.may_answer)
            other.send(pack([b"LOOK"]))
            for data in pieces:
                client.send(data)
                server.poll()
            try:
                assert await asyncio.wait_for(read_lines(client, 2), TIMEOUT_S) == [
                    b"+SET",
                    b"+GET",
                ]
            finally:
                for session in list(server.sessions):
                    session.abort()

    with ExitStack() as stack:
        asyncio.run(scenario(stack))


@pytest.mark.parametrize(("writes", "is_delayed"), [(2, True), (50, False)])
def test_polls_are_delayed_only_while_each_finds_few_writes(writes, is_delayed):
    async def scenario():
        server = StubServer()
        server.handle_events = lambda news, replies: True
        asyncio.get_running_loop().remove_reader(server.front.core.fileno())
        server.front.core = SimpleNamespace(poll=lambda _: [None] * writes, counts=lambda: [0] * 5)
        assert [server.front._poll() for _ in range(20)][-10:] == [is_delayed] * 10

    asyncio.run(scenario())
