"""The first release's base class for targets in which an operator promotes replicas.

Its replacement, `targets.replicated.operator.OperatorFailover`, supports several shards. Subclasses
of the old class assume a single primary: they read its name from `_announced`, query nodes with
`ask` and `role`, and return a dictionary from `describe`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from harness.history.record import TargetInfo
from targets.replicated.operator import OperatorFailover


class Operated(OperatorFailover):
    """The first release's base class for a primary with replicas."""

    def __init_subclass__(cls, **arguments: Any) -> None:
        super().__init_subclass__(**arguments)
        if "describe" in vars(cls):
            cls.describe = _typed(vars(cls)["describe"])  # type: ignore[method-assign,assignment]

    @property
    def _starts(self) -> bool:
        return self.starter is not None

    @property
    def _announced(self) -> str | None:
        return self.primary_of(self.env.nodes[0])

    async def primary(self) -> str | None:
        return self.topology().shards[0].primary

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        return await self.control.ask(node, *command, timeout_s=timeout_s)

    async def role(self, node: str, timeout_s: float = 1.0) -> Any:
        return await self.control.role(node, timeout_s=timeout_s)


def _typed(describe: Callable[[Any], Any]) -> Callable[[Any], TargetInfo]:
    """Wrap a `describe` method so that a dictionary that it returns becomes a `TargetInfo`."""

    def described(self: Any) -> TargetInfo:
        found = describe(self)
        return msgspec.convert(found, TargetInfo) if isinstance(found, Mapping) else found

    return described
