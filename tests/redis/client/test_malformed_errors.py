"""A malformed error reply fails only its own operation, and never crashes the harness."""

import asyncio
import random
from typing import Any

import pytest
import redis.exceptions as rx
from redis._parsers import _AsyncRESP2Parser

from harness.errors import Unreachable, UsageError
from harness.history import Op
from harness.history.files import LINE_BYTES_MAX, encode
from harness.host import Address
from harness.plugins.applications.proxy.redirections import AddressRewriter
from harness.redis import discovery as docker
from harness.redis.client import Credentials, RedisConnection, connection, parsers
from harness.redis.probes import cluster_topology
from harness.redis.resp import error_text
from harness.topology import SLOTS
from targets.replicated.client_discovery import ClusterDiscovery
from targets.replicated.discovery import make_query_function
from tests.support.redis_plugin.fake_connections import RouterDefaults
from tests.support.redis_plugin.fake_server import fake_server
from tests.support.workers import redis_worker

CODES = [b"MOVED", b"MOVED", b"ASK", b"ASK", b"REDIRECT", b"ERR", b"TRYAGAIN", b"", b"X" * 5000]
ARGUMENTS = [
    b"", b"0", b"16383", b"16384", b"-1", b"9" * 5000, b"1.5", b"1_0", "\u0661".encode(), b"n1:1",
    b"n1:1", b":1", b"n1:", b"n1:x", b"n1:-1", b"n1:65536", b"[::1]:1", b"n1", b"\xff\xfe", b"\0",
]  # fmt: skip


def error_replies(seed: int, count: int) -> list[bytes]:
    rng = random.Random(seed)
    fixed = [b"MOVED localhost:0", b"MOVED 16384 n1:1", b"MOVED -1 n1:1", b"ASK", b""]
    generated = [
        b" ".join([rng.choice(CODES), *rng.choices(ARGUMENTS, k=rng.choice((0, 1, 2, 2, 2, 3)))])
        for _ in range(count)
    ]
    return [b"-%s\r\n" % text for text in (*fixed, *generated)]


@pytest.mark.parametrize("with_hiredis", [True, False])
def test_other_replies_of_a_pipeline_are_unaffected(
    monkeypatch: pytest.MonkeyPatch, with_hiredis: bool
) -> None:
    if not with_hiredis:
        parser = parsers._tolerant_parser_class(_AsyncRESP2Parser, _AsyncRESP2Parser)
        monkeypatch.setattr(connection, "ASYNC_PARSER", parser)
    errors = error_replies(1, 500)

    def reply_to(command: list[bytes]) -> bytes:
        return (b"*1\r\n" if command[0] == b"EXEC" else b"") + errors[int(command[1])]

    async def main() -> None:
        async with fake_server(reply_to) as address:
            link = RedisConnection(address, Credentials(), 5.0)
            await link.open()
            for i in range(len(errors)):
                error, (nested,), echo = await link.calls(("GET", i), ("EXEC", i), ("ECHO", i))
                assert isinstance(error, rx.ResponseError)
                assert type(nested) is type(error)
                assert echo == str(i)
                if isinstance(error, rx.AskError):
                    assert 0 <= error.slot_id < SLOTS
                    assert 0 <= error.port <= 65535
            await link.close()

    asyncio.run(main())


class OneNodeCluster(RouterDefaults):
    def __init__(self, address: Address) -> None:
        self._address = address

    def open_to(self, node: str, host: str = "", *, readonly: bool = False) -> RedisConnection:
        return RedisConnection(self._address, Credentials(), 5.0)

    def topology(self) -> Any:
        raise AssertionError("topology discovery routes all operations")

    def guide(self, host: str) -> ClusterDiscovery:
        return ClusterDiscovery(["n1"], self.open_to, {"id": "n1"}, lambda address: "n1")


ALL_SLOTS = b"*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n+n1\r\n:1\r\n+id\r\n"


def test_a_cluster_client_completes_the_operation_and_continues() -> None:
    errors = error_replies(2, 60)

    def reply_to(command: list[bytes]) -> bytes:
        if command[0] == b"SET" and command[1] != b"good":
            return errors[int(command[1])]
        return ALL_SLOTS if command[0] == b"CLUSTER" else b"+OK\r\n"

    async def apply(link: RedisConnection, op: Op) -> Op:
        await link.call("SET", op.value)
        return op.completed("ok")

    async def main() -> None:
        async with fake_server(reply_to) as address:
            client = redis_worker(OneNodeCluster(address), apply, timeout_s=5.0)
            for i, error in enumerate(errors):
                done = await client.invoke(Op(0, 0, "invoke", 0, "write", i))
                redirects = error[1:-2].split(b" ")[0] in (b"MOVED", b"ASK", b"TRYAGAIN")
                assert done.type == ("fail" if redirects else "info"), error
                assert len(encode(done)) < LINE_BYTES_MAX
                assert (await client.invoke(Op(0, 0, "invoke", 0, "write", "good"))).type == "ok"
            await client.close()

    asyncio.run(main())


def test_the_route_probe_reports_a_malformed_redirection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_topology, "SLOT_AGREEMENT_TIMEOUT_S", -1)
    replies = {
        b"MYID": b"+id\r\n",
        b"SLOTS": ALL_SLOTS,
        b"ROLE": b"*1\r\n+master\r\n",
        b"READWRITE": b"+OK\r\n",
        b"k": b"-MOVED n1:1\r\n",
    }

    async def main() -> Any:
        async with fake_server(lambda command: replies.get(command[-1], b"-ERR\r\n")) as address:
            return await cluster_topology.check_reported_topology(
                ["n1"], ["k"], OneNodeCluster(address).open_to, lambda: 0
            )

    assert any("malformed redirection" in each for each in asyncio.run(main()).wrong)


def test_discovery_reports_the_error() -> None:
    errors = error_replies(3, 30)

    def query_with_each_error(address: Address) -> None:
        for i in range(len(errors)):
            with pytest.raises((UsageError, Unreachable)):
                make_query_function(address, Credentials())("ROLE", i)
            with (
                docker._create_client(address, Credentials()) as client,
                pytest.raises(docker._NO_REPLY_ERRORS),
            ):
                client.execute_command("ROLE", i)

    def reply_to(command: list[bytes]) -> bytes:
        # Other commands, such as CLIENT SETINFO, get the first error.
        return errors[int(command[1]) if command[0] == b"ROLE" else 0]

    async def main() -> None:
        async with fake_server(reply_to) as address:
            await asyncio.to_thread(query_with_each_error, address)

    asyncio.run(main())


def test_the_proxy_and_the_recorder_accept_any_error() -> None:
    rewriter = AddressRewriter()
    rewriter.add("n1", ["n1"], 1, ("public", 2))
    for error in error_replies(4, 500):
        assert rewriter.renamed("n1", error).startswith(error.split(b" ")[0])
        assert error_text(error) is not None
