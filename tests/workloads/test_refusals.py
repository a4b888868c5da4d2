"""Tests multi-command operations in which a correct server refuses some of the commands."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest
import redis.exceptions as rx

from harness.history.operations import Op
from harness.inputs.credentials import Credentials
from harness.redis.bindings.bank import NUMBER_FIELD, RedisBank
from harness.redis.bindings.queue import RedisQueue
from harness.redis.bindings.register import RedisRegister
from harness.redis.bindings.transaction_commands import WATCH_HOLD_S, send_watched
from harness.redis.bindings.write_variants import BEFORE_NO_OP, EXEC, FAILING_SCRIPT
from harness.redis.client import RedisConnection, outcome_of
from harness.redis.workloads.pubsub import MessagesOfChannels
from harness.redis.workloads.stream import Stream
from harness.redis.workloads.ttl import Ttl
from harness.redis.workloads.wait import Wait
from harness.workloads.base import WorkloadOptions

OPTIONS = WorkloadOptions(nodes=("n1", "n2"), concurrency=2, owned=True)
REFUSED = rx.NoPermissionError("this user has no permissions")


class ScriptedConnection(RedisConnection):
    """A connection with a scripted reply for each command name; other commands get OK."""

    def __init__(self, **replies: Any) -> None:
        super().__init__(("nowhere.invalid", 1), Credentials(), 1.0)
        self._replies = {"ROLE": ["master", 0, []], **replies}
        self.sent: list[str] = []
        self.closed = False

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        if self.asking:
            return await super().calls(*commands)
        self.sent += [command[0] for command in commands]
        found = [self._replies.get(command[0], "OK") for command in commands]
        for reply in found:
            if isinstance(reply, rx.BusyLoadingError):
                raise reply
        return found

    async def close(self) -> None:
        self.closed = True


def apply_operation(
    workload: Any, connection: ScriptedConnection, f: str, value: Any, how: str | None
) -> Op:
    return asyncio.run(workload.apply(connection, Op(0, 0, "invoke", 0, f, value, how=how)))


@pytest.mark.parametrize(
    ("how", "replies"),
    [
        (EXEC, {"MULTI": REFUSED, "EXEC": rx.ExecAbortError("Transaction discarded")}),
        (FAILING_SCRIPT, {"EVAL": REFUSED}),
        (BEFORE_NO_OP, {"DEL": rx.BusyLoadingError("Redis is loading")}),
    ],
)
def test_a_write_may_have_happened_before_an_error(how: str, replies: dict[str, Any]) -> None:
    with pytest.raises(rx.RedisError) as raised:
        apply_operation(Wait(OPTIONS), ScriptedConnection(**replies), "write", [0, 1], how)
    assert outcome_of(raised.value, read=False, form=Wait.forms.get(how, "command"))[0] == "info"


@pytest.mark.parametrize(("number", "refused"), [(2, "SET"), (3, "DISCARD")])
def test_connection_that_may_still_be_in_watch_or_multi_is_closed(
    number: int, refused: str
) -> None:
    connection = ScriptedConnection(**{refused: REFUSED})
    with pytest.raises(rx.NoPermissionError):
        apply_operation(
            MessagesOfChannels(OPTIONS), connection, "publish-in-vain", [0, number], "PUBLISH"
        )
    assert connection.closed


@pytest.mark.parametrize("error", [REFUSED, rx.MovedError("1 a:1")])
@pytest.mark.parametrize(
    ("workload", "f", "value"),
    [
        (RedisRegister, "cas-watch", [1, 2]),
        (RedisBank, "transfer", {"from": 0, "to": 1, "amount": 1, NUMBER_FIELD: 1}),
    ],
)
def test_a_failed_read_leaves_no_key_watched(workload, f, value, error) -> None:
    connection = ScriptedConnection(GET=error, MGET=error)
    with pytest.raises(type(error)):
        apply_operation(workload(OPTIONS), connection, f, [0, value], None)
    assert (connection.sent[0], connection.closed) == ("WATCH", True)


def test_partly_executed_push_is_not_retried_after_a_redirect() -> None:
    connection = ScriptedConnection(RPUSH=1, RENAMENX=rx.MovedError("1 a:1"))
    with pytest.raises(rx.TryAgainError):
        apply_operation(RedisQueue(OPTIONS), connection, "push", [0, 0], "RENAMENX")


@pytest.mark.parametrize("how", WATCH_HOLD_S)
@pytest.mark.parametrize(
    ("error", "written", "expected"),
    [
        (rx.AskError, "a", rx.AskError),
        (rx.AskError, "b", rx.TryAgainError),
        (rx.MovedError, "b", rx.MovedError),
    ],
)
def test_ask_for_a_watched_key_redirects_no_other_key(how, error, written, expected) -> None:
    connection = ScriptedConnection(WATCH=error("1 a:1"))
    with pytest.raises(rx.RedisError) as raised:
        asyncio.run(send_watched(connection, [("GET", "a")], [("SET", written, 1)], how))
    assert type(raised.value) is expected


def test_redirected_client_sends_asking_again_after_discard() -> None:
    connection = ScriptedConnection()
    connection.asking = True
    asyncio.run(connection.calls(("MULTI",), ("DISCARD",), ("GET", "k")))
    assert connection.sent == ["ASKING", "MULTI", "DISCARD", "ASKING", "GET"]


def test_nil_script_reply_from_a_replica_is_not_attributed_to_the_primary() -> None:
    connection = ScriptedConnection(EVAL=None, ROLE=["slave", "a", 1, "connected", 0])
    assert apply_operation(Ttl(OPTIONS), connection, "touch", [0, None], "APPEND").role == "replica"


@pytest.mark.parametrize(
    ("f", "value"), [("ack", 7), ("claim", [7, "c2", None]), ("look", [7, None, None])]
)
def test_operation_on_a_stream_entry_from_another_run_fails_without_a_request(
    f: str, value: Any
) -> None:
    connection = ScriptedConnection()
    assert apply_operation(Stream(OPTIONS), connection, f, [0, value], None).type == "fail"
    assert not connection.sent
