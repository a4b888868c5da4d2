"""A target as the first release had it: one primary, and an operator who promotes replicas.

`targets.replicated.operator.OperatorFailover` knows several shards. A class that is made from this
one names the primary `_announced`, asks nodes by methods of its own, and describes itself by a
dictionary.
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
    """Return a method that makes a `TargetInfo` of what another one returns."""

    def described(self: Any) -> TargetInfo:
        found = describe(self)
        return msgspec.convert(found, TargetInfo) if isinstance(found, Mapping) else found

    return described
