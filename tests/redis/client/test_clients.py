"""The Redis client: how errors map to `fail` or `info`, and how operations are routed."""

import asyncio
from typing import Any

import pytest
import redis.exceptions as rx

from harness.history import Op
from harness.redis.client import (
    RedisConnection,
    error_code,
    outcome_of,
)
from harness.redis.client.worker import RedisWorker
from harness.topology import Shard, Topology
from tests.support.redis_plugin.fake_connections import (
    FakeConnection,
    FakeRouter,
    parse_error_reply,
)
from tests.support.workers import redis_worker

DEFINITE_ERRORS = [
    "MOVED 1 127.0.0.1:1", "ASK 1 127.0.0.1:1", "CLUSTERDOWN down",
    "READONLY You can't write against a read only replica.", "LOADING Redis is loading",
    "MASTERDOWN Link with MASTER is down", "NOREPLICAS Not enough good replicas to write.",
    "CROSSSLOT Keys don't hash", "TRYAGAIN Multiple keys", "OOM command not allowed",
    "MISCONF Redis is configured", "NOSCRIPT No matching script.", "NOAUTH Log in first.",
    "NOPERM no permissions", "BUSY Redis is busy", "WRONGTYPE Operation against a key",
    "ERR wrong number of arguments for 'set' command",
]  # fmt: skip


@pytest.mark.parametrize("text", DEFINITE_ERRORS)
def test_a_definite_error_of_a_command_means_it_did_not_happen(text: str) -> None:
    type, label = outcome_of(parse_error_reply(text), read=False)
    assert type == "fail"
    assert not label.startswith("unclassified")


@pytest.mark.parametrize("text", DEFINITE_ERRORS)
def test_an_error_of_a_script_may_come_after_a_write(text: str) -> None:
    """In a script, only errors that depend on the data or the ACL user can follow a write.

    Redis checks its own state, such as memory and role, before a script's first write.
    """
    expected = "info" if text.startswith(("NOPERM", "WRONGTYPE", "ERR")) else "fail"
    assert outcome_of(parse_error_reply(text), read=False, form="plain-script")[0] == expected


@pytest.mark.parametrize("text", DEFINITE_ERRORS)
def test_an_arbitrary_script_may_return_most_errors_after_a_write(text: str) -> None:
    before_execution = ("NOSCRIPT", "BUSY", "MOVED", "ASK", "CLUSTERDOWN", "CROSSSLOT", "TRYAGAIN")
    expected = "fail" if text.startswith(before_execution) else "info"
    assert outcome_of(parse_error_reply(text), read=False, form="script")[0] == expected


@pytest.mark.parametrize("text", ["MOVED 1 a:1", "ASK 1 a:1", "EXECABORT Transaction discarded"])
def test_a_refused_transaction_is_fail(text: str) -> None:
    assert outcome_of(parse_error_reply(text), read=False, form="exec")[0] == "fail"


@pytest.mark.parametrize("text", ["OOM no", "READONLY no", "ERR odd"])
def test_other_errors_of_exec_are_indeterminate(text: str) -> None:
    assert outcome_of(parse_error_reply(text), read=False, form="exec")[0] == "info"


@pytest.mark.parametrize(
    "error",
    [
        TimeoutError(),
        rx.TimeoutError("x"),
        rx.ConnectionError("closed"),
        ConnectionResetError(),
        EOFError(),
        parse_error_reply("ERR something new"),
        ValueError("odd"),
    ],
)
def test_other_errors_are_info_for_writes_and_fail_for_reads(error: Exception) -> None:
    assert outcome_of(error, read=False)[0] == "info"
    assert outcome_of(error, read=True)[0] == "fail"


def test_errors_outside_the_table_are_marked_unclassified() -> None:
    assert outcome_of(parse_error_reply("ERR new"), read=False)[1].startswith("unclassified")
    assert outcome_of(ValueError("x"), read=False)[1].startswith("unclassified")
    assert outcome_of(TimeoutError(), read=False)[1] == "timeout"


def test_error_codes_that_redis_py_strips_are_recovered() -> None:
    assert error_code(parse_error_reply("READONLY You can't write")) == "READONLY"
    assert error_code(parse_error_reply("LOADING Redis is loading")) == "LOADING"
    assert error_code(rx.ConnectionError("closed")) is None


def make_client(router: FakeRouter, apply, **options) -> RedisWorker:
    return redis_worker(router, apply, keys_of=lambda op: [f"k{op.value[0]}"], **options)


def invoke(c: RedisWorker, f: str = "write", node: str | None = None) -> Op:
    return asyncio.run(c.invoke(Op(0, 0, "invoke", 0, f, [0, 1], node=node)))


async def accept(connection, op: Op) -> Op:
    return op.completed("ok")


def test_a_failure_to_connect_is_fail_even_for_writes() -> None:
    router = FakeRouter()
    router.down.add("n1")
    done = invoke(make_client(router, accept))
    assert (done.type, done.error) == ("fail", "connect: refused")


def test_a_completion_records_the_node_that_replied() -> None:
    assert invoke(make_client(FakeRouter(), accept)).node == "n1"
    assert invoke(make_client(FakeRouter(), accept), "read", "n3").node == "n3"


def test_clients_follow_the_primary_and_disconnect_from_the_old_one() -> None:
    router = FakeRouter()
    c = make_client(router, accept)
    invoke(c)
    router.primary = "n2"
    assert invoke(c).node == "n2"
    assert router.log == ["open n1", "close n1", "open n2"]


def test_a_sticky_client_stays_with_a_primary_until_it_fails() -> None:
    async def apply(connection, op: Op) -> Op:
        if connection.node in refusing:
            raise parse_error_reply("MOVED 1 n2:6379")
        return op.completed("ok")

    router, refusing = FakeRouter(), set()
    c = make_client(router, apply, sticky=True)
    invoke(c)
    router.primary = "n2"
    assert invoke(c).node == "n1"
    refusing.add("n1")
    assert invoke(c).type == "fail"
    assert invoke(c).node == "n2"


def test_a_sticky_client_stays_with_the_old_slot_owner_until_it_is_redirected() -> None:
    async def apply(connection, op: Op) -> Op:
        if connection.node == "n1" and refuses:
            raise parse_error_reply("MOVED 1 n2:6379")
        return op.completed("ok")

    def owned_by(first: str) -> Topology:
        every, none = [(0, 16383)], list[tuple[int, int]]()
        slots = {"s1": every if first == "s1" else none, "s2": none if first == "s1" else every}
        nodes = {"s1": "n1", "s2": "n2"}
        return Topology(
            tuple(Shard(name=s, nodes=[nodes[s]], primary=nodes[s], slots=slots[s]) for s in nodes)
        )

    router, refuses = FakeRouter(), False
    router.topology = lambda: owned_by("s1")
    stays, follows = make_client(router, apply, sticky=True), make_client(router, apply)
    assert [invoke(c).node for c in (stays, follows)] == ["n1", "n1"]
    router.topology = lambda: owned_by("s2")
    assert [invoke(c).node for c in (stays, follows)] == ["n1", "n2"]
    refuses = True
    assert [invoke(stays).type for _ in range(2)] == ["fail", "ok"]


def test_a_sticky_client_reads_from_a_second_node_that_claims_to_be_the_primary() -> None:
    router = FakeRouter()
    router.rival = "n2"
    c = make_client(router, accept, sticky=True)
    assert [invoke(c, f).node for f in ("read", "write", "read")] == ["n2", "n1", "n2"]
    assert invoke(make_client(router, accept), "read").node == "n1"


def test_a_timeout_closes_the_connection_without_a_retry() -> None:
    router, sent = FakeRouter(), []

    async def hang(connection, op: Op) -> Op:
        sent.append(op)
        await asyncio.sleep(5)
        return op

    done = invoke(make_client(router, hang, timeout_s=0.05))
    assert (done.type, done.error, len(sent)) == ("info", "timeout", 1)
    assert router.log == ["open n1", "close n1"]


def test_an_error_reply_keeps_the_connection() -> None:
    async def refuse(connection, op: Op) -> Op:
        raise parse_error_reply("OOM command not allowed")

    router = FakeRouter()
    c = make_client(router, refuse)
    assert [invoke(c).type, invoke(c).type] == ["fail", "fail"]
    assert router.log == ["open n1"]


def test_the_client_reconnects_after_clusterdown() -> None:
    """The server may have closed the connection, which would make the next write `info`."""

    async def refuse(connection, op: Op) -> Op:
        raise parse_error_reply("CLUSTERDOWN The cluster is down")

    router = FakeRouter()
    c = make_client(router, refuse)
    assert [invoke(c).type, invoke(c).type] == ["fail", "fail"]
    assert router.log == ["open n1", "close n1", "open n1", "close n1"]


def test_a_reply_too_long_for_a_line_is_not_recorded_as_success() -> None:
    async def long(connection, op: Op) -> Op:
        return op.completed("ok", value=[0, list(range(5000))])

    assert invoke(make_client(FakeRouter(), long), "read").type == "fail"
    assert invoke(make_client(FakeRouter(), long), "append").type == "info"


def test_a_closed_connection_is_never_reopened_by_an_invocation() -> None:
    async def main() -> None:
        connection = RedisConnection(("127.0.0.1", 1), client_credentials(), 0.1)
        with pytest.raises(rx.ConnectionError, match="connection is closed"):
            await connection.call("PING")

    asyncio.run(main())


def client_credentials():
    from harness.redis.client import Credentials

    return Credentials()


def test_a_wait_that_fails_after_the_set_is_unknown() -> None:
    from harness.redis.workloads.wait import Wait
    from harness.workloads.base import WorkloadOptions

    class WaitRefusingConnection(FakeConnection):
        async def call(self, *command: Any) -> Any:
            return "OK"

        async def calls(self, *commands: Any) -> Any:
            return [parse_error_reply("NOPERM this user has no permissions") for _ in commands]

    workload = Wait(WorkloadOptions(nodes=("n1",), concurrency=2))
    op = Op(0, 0, "invoke", 0, "write", [0, 1])
    done = asyncio.run(workload.apply(WaitRefusingConnection(FakeRouter(), "n1"), op))  # type: ignore[arg-type]
    assert done.type == "info"
