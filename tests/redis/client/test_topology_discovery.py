"""Clients that discover primaries by querying the servers, and follow redirections."""

import asyncio
from typing import Any

from harness.history import Op
from harness.redis.client import ConnectFailed, Credentials, RedisConnection
from tests.support.redis_plugin.fake_connections import FakeRouter, parse_error_reply
from tests.support.workers import redis_worker


class FakeDiscovery:
    """Fake topology discovery that names one primary, and resolves port 6302 to node n2."""

    def __init__(self, router: DiscoveringRouter) -> None:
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


class DiscoveringRouter(FakeRouter):
    named, silent = "n1", False

    def guide(self, client_host: str) -> FakeDiscovery:
        return FakeDiscovery(self)


def invoke(
    router: DiscoveringRouter, *errors: str | None, f: str = "write", form: Any = "command"
) -> Op:
    """Invoke a write whose attempts get these errors in turn. None means success."""
    remaining = list(errors)

    async def apply(connection: Any, op: Op) -> Op:
        router.log.append(f"sent to {connection.node}" + (" asking" if connection.asking else ""))
        error = remaining.pop(0)
        if error is not None:
            raise parse_error_reply(error)
        return op.completed("ok")

    client = redis_worker(router, apply)
    return asyncio.run(client.invoke(Op(0, 0, "invoke", 0, "write", [0, 1])))


def sent_log_lines(router: DiscoveringRouter) -> list[str]:
    return [line for line in router.log if line.startswith("sent")]


def test_a_client_uses_the_discovered_primary_instead_of_the_harness_topology() -> None:
    router = DiscoveringRouter()
    router.named = "n2"
    done = invoke(router, None)
    assert (done.type, done.node, done.redirected) == ("ok", "n2", None)
    assert router.primary == "n1"


def test_an_operation_fails_if_discovery_finds_no_primary() -> None:
    router = DiscoveringRouter()
    router.silent = True
    done = invoke(router)
    assert (done.type, done.error) == ("fail", "connect: nobody names one")


def test_one_redirection_is_followed_and_recorded() -> None:
    router = DiscoveringRouter()
    done = invoke(router, "MOVED 1 127.0.0.1:6302", None)
    assert (done.type, done.node, done.redirected) == ("ok", "n2", "MOVED")
    assert sent_log_lines(router) == ["sent to n1", "sent to n2"]


def test_a_second_redirection_is_a_failure() -> None:
    router = DiscoveringRouter()
    done = invoke(router, "MOVED 1 127.0.0.1:6302", "MOVED 1 127.0.0.1:6302")
    assert (done.type, done.node, done.redirected) == ("fail", "n2", "MOVED")
    assert done.error is not None
    assert done.error.startswith("MOVED")


def test_the_client_sends_asking_after_an_ask_redirection() -> None:
    router = DiscoveringRouter()
    done = invoke(router, "ASK 1 127.0.0.1:6302", None)
    assert (done.type, done.redirected) == ("ok", "ASK")
    assert sent_log_lines(router) == ["sent to n1", "sent to n2 asking"]


def test_an_unknown_address_is_not_followed() -> None:
    router = DiscoveringRouter()
    assert invoke(router, "MOVED 1 10.0.0.1:6379").type == "fail"
    assert sent_log_lines(router) == ["sent to n1"]


def test_discovery_is_notified_of_an_error_reply() -> None:
    router = DiscoveringRouter()
    invoke(router, "READONLY You can't write against a read only replica.")
    assert "n1 failed" in router.log


def test_discovery_is_notified_when_a_primary_refuses_connections() -> None:
    """Otherwise, clients would keep trying a killed primary long after a failover.

    When the old primary restarted, they would write to it and lose those writes.
    """
    router = DiscoveringRouter()
    router.down.add("n1")
    assert invoke(router).type == "fail"
    assert "n1 failed" in router.log


def test_asking_precedes_each_command_except_inside_a_transaction() -> None:
    written: list[tuple[Any, ...]] = []

    class RecordingConnection(RedisConnection):
        async def calls(self, *commands: Any) -> list[Any]:
            if self.asking:
                return await super().calls(*commands)
            written.extend(commands)
            return [command[0] for command in commands]

    async def main() -> None:
        connection = RecordingConnection(("127.0.0.1", 1), Credentials(), 0.1)
        connection.asking = True
        replies = await connection.calls(("MULTI",), ("SET", "k", 1), ("EXEC",), ("ROLE",))
        assert replies == ["MULTI", "SET", "EXEC", "ROLE"]
        await connection.calls(("MULTI",), ("SET", "k", 1))
        await connection.calls(("EXEC",))

    asyncio.run(main())
    transaction = ["ASKING", "MULTI", "SET", "EXEC"]
    assert [command[0] for command in written] == [*transaction, "ASKING", "ROLE", *transaction]
