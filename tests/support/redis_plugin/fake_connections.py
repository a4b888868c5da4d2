"""Fake connections with scripted replies."""

from typing import Any

from harness.redis.client import ConnectFailed
from harness.topology import Shard, Topology


def parse_error_reply(text: str) -> Exception:
    """Return the exception that redis-py raises for an error reply."""
    from redis._parsers.base import BaseParser

    return BaseParser.parse_error(text)


class FakeConnection:
    asking = False

    def __init__(self, router: FakeRouter, node: str) -> None:
        self.router, self.node, self.is_open = router, node, False

    async def open(self) -> None:
        self.router.log.append(f"open {self.node}")
        if self.node in self.router.down:
            raise ConnectFailed("refused")
        self.is_open = True

    async def close(self) -> None:
        self.router.log.append(f"close {self.node}")
        self.is_open = False


class RouterDefaults:
    """The members of `RedisDatabase` that a worker reads, for a server without any features."""

    missing_commands: frozenset[str] = frozenset()
    role_query = ()
    is_definite = None
    may_refuse_multi = False
    leaders_error = ""
    guide: Any = None


class FakeRouter(RouterDefaults):
    def __init__(self) -> None:
        self.log: list[str] = []
        self.down: set[str] = set()
        self.primary = "n1"
        self.rival: str | None = None

    def topology(self) -> Topology:
        return Topology((Shard(nodes=("n1", "n2"), primary=self.primary, rival=self.rival),))

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> Any:
        return FakeConnection(self, node)
