"""Clients that discover primaries by querying the servers, and follow redirections."""

from __future__ import annotations

import asyncio
from typing import Any

from harness.history import Op
from harness.redis.client import ConnectFailed, Credentials, RedisConnection
from tests.redis.client.test_clients import FakeRouter, response
from tests.support.workers import redis_worker


class FakeGuide:
    """Fake topology discovery that returns one primary and maps redirections to 6302 to n2."""

    def __init__(self, router: GuidedRouter) -> None:
        self.router = router

    async def primary_for(self, keys: Any) -> str:
        if self.router.silent:
            raise ConnectFailed("nobody names one")
        self.router.log.append(f"asked for {','.join(keys)}")
        return self.router.named

    def failed(self, node: str) -> None:
        self.router.log.append(f"{node} failed")

    def redirected(self, error: Any) -> str | None:
        return {6302: "n2"}.get(error.port)


class GuidedRouter(FakeRouter):
    named, silent = "n1", False

    def guide(self, client_host: str) -> FakeGuide:
        return FakeGuide(self)


def invoke(
    router: GuidedRouter, *errors: str | None, f: str = "write", form: Any = "command"
) -> Op:
    """Invoke a write whose attempts get these errors in turn. None means success."""
    left = list(errors)

    async def apply(connection: Any, op: Op) -> Op:
        router.log.append(f"sent to {connection.node}" + (" asking" if connection.asking else ""))
        error = left.pop(0)
        if error is not None:
            raise response(error)
        return op.completed("ok")

    client = redis_worker(router, apply)
    return asyncio.run(client.invoke(Op(0, 0, "invoke", 0, "write", [0, 1])))


def sent(router: GuidedRouter) -> list[str]:
    return [line for line in router.log if line.startswith("sent")]


def test_a_client_goes_where_its_guide_says_whatever_the_harness_knows() -> None:
    router = GuidedRouter()
    router.named = "n2"
    done = invoke(router, None)
    assert (done.type, done.node, done.redirected) == ("ok", "n2", None)
    assert router.primary == "n1"


def test_a_guide_that_finds_nobody_means_that_nothing_was_sent() -> None:
    router = GuidedRouter()
    router.silent = True
    done = invoke(router)
    assert (done.type, done.error) == ("fail", "connect: nobody names one")


def test_one_redirection_is_followed_and_recorded() -> None:
    router = GuidedRouter()
    done = invoke(router, "MOVED 1 127.0.0.1:6302", None)
    assert (done.type, done.node, done.redirected) == ("ok", "n2", "MOVED")
    assert sent(router) == ["sent to n1", "sent to n2"]


def test_a_second_redirection_is_a_failure() -> None:
    router = GuidedRouter()
    done = invoke(router, "MOVED 1 127.0.0.1:6302", "MOVED 1 127.0.0.1:6302")
    assert (done.type, done.node, done.redirected) == ("fail", "n2", "MOVED")
    assert done.error is not None
    assert done.error.startswith("MOVED")


def test_after_ask_the_client_sends_asking_and_forgets_it() -> None:
    router = GuidedRouter()
    done = invoke(router, "ASK 1 127.0.0.1:6302", None)
    assert (done.type, done.redirected) == ("ok", "ASK")
    assert sent(router) == ["sent to n1", "sent to n2 asking"]


def test_an_unknown_address_is_not_followed() -> None:
    router = GuidedRouter()
    assert invoke(router, "MOVED 1 10.0.0.1:6379").type == "fail"
    assert sent(router) == ["sent to n1"]


def test_the_guide_hears_of_every_failure() -> None:
    router = GuidedRouter()
    invoke(router, "READONLY You can't write against a read only replica.")
    assert "n1 failed" in router.log


def test_the_guide_hears_that_a_primary_refuses_connections() -> None:
    """Otherwise, clients would keep trying a killed primary long after a failover.

    When the old primary restarted, they would write to it and lose those writes.
    """
    router = GuidedRouter()
    router.down.add("n1")
    assert invoke(router).type == "fail"
    assert "n1 failed" in router.log


def test_asking_stands_before_each_command_but_not_inside_a_transaction() -> None:
    written: list[tuple[Any, ...]] = []

    class Wire(RedisConnection):
        async def calls(self, *commands: Any) -> list[Any]:
            if self.asking:
                return await super().calls(*commands)
            written.extend(commands)
            return [command[0] for command in commands]

    async def main() -> None:
        connection = Wire(("127.0.0.1", 1), Credentials(), 0.1)
        connection.asking = True
        replies = await connection.calls(("MULTI",), ("SET", "k", 1), ("EXEC",), ("ROLE",))
        assert replies == ["MULTI", "SET", "EXEC", "ROLE"]
        await connection.calls(("MULTI",), ("SET", "k", 1))
        await connection.calls(("EXEC",))

    asyncio.run(main())
    whole = ["ASKING", "MULTI", "SET", "EXEC"]
    assert [command[0] for command in written] == [*whole, "ASKING", "ROLE", *whole]
