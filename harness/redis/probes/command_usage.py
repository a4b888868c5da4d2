"""Finds the commands that the servers support but have not executed, from INFO commandstats."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from harness.errors import EnvironmentFailed
from harness.redis.command_table import command_entries
from harness.redis.info import command_calls, parse_info_fields

TIMEOUT_S: Final = 0.5  # a paused node must not delay the run
# A server that has executed this command can no longer report it.
_UNOBSERVABLE: Final = frozenset({"shutdown"})


class CommandUsage:
    """Accumulates the nodes' command statistics, which every restart resets.

    Args:
        ask: Sends a command to a node; see `TakesCommands.ask`.
    """

    def __init__(self, ask: Callable[..., Awaitable[Any]]) -> None:
        self._ask = ask
        self._supported: set[str] | None = None
        self._executed: set[str] = set()

    async def unused(self, nodes: Sequence[str]) -> list[str] | None:
        """Poll the nodes. Return the commands that no poll has seen executed; None if unknown."""
        replies = await asyncio.gather(*(self._query(n, "INFO", "commandstats") for n in nodes))
        for node, reply in zip(nodes, replies, strict=True):
            counted = command_calls(parse_info_fields(reply))
            executed = [each.name.lower() for each in counted if each.calls]
            self._executed.update(executed)
            if executed and self._supported is None:
                self._supported = await self._list_commands(node)
        if not self._supported:
            return None
        containers = {name.partition("|")[0] for name in self._supported if "|" in name}
        unused = self._supported - containers - self._executed - _UNOBSERVABLE
        return sorted(name.upper().replace("|", " ") for name in unused)

    async def _list_commands(self, node: str) -> set[str] | None:
        """Return the names of a node's commands, with subcommands as `config|get` since Redis 7."""
        reply = await self._query(node, "COMMAND")
        if not isinstance(reply, list):
            return None
        return {name.lower() for name, _ in command_entries(reply)}

    async def _query(self, node: str, *command: str) -> Any:
        with contextlib.suppress(EnvironmentFailed):
            return await self._ask(node, *command, timeout_s=TIMEOUT_S)
        return None
