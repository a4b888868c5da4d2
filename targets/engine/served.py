"""The commands of an engine that serves clients: those that the models know, and the others.

A model judges what a command does to keys. It knows neither functions nor the commands that show
how a value is kept, so these are in no table of `commands`.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import Any

from harness.redis.resp import Command, Double, Error, Formatted, number_text
from targets.engine.commands import commands_of
from targets.engine.datatypes import hyperloglog
from targets.engine.execution import Call, Commands, Run
from targets.engine.introspection.documentation import synopses
from targets.engine.lua import functions
from targets.engine.lua.eval_commands import NO_SCRIPT
from targets.engine.table import merged
from targets.engine.version import Version

_OF_VALKEY_8: Commands = Commands()


@_OF_VALKEY_8.command("SCRIPT|SHOW", 3, "noscript")
def _script_show(call: Call, cmd: Command) -> Any:
    return call.state.scripts.get(cmd[2].lower()) or Error(NO_SCRIPT)


@lru_cache
def served_by(version: Version) -> Commands:
    """Return the commands of a version."""
    table = merged([commands_of(version), functions.COMMANDS, hyperloglog.DEBUGGING])
    if version.since(valkey=(8, 0)):
        table.update(_OF_VALKEY_8)
    if version.since((7, 2), (7, 2)):
        for name, spec in table.items():
            if spec.nested or synopses().get(spec.name, ("", ""))[0] == "sorted-set":
                table[name] = replace(spec, run=_with_short_doubles(spec.run))
    return table


def _with_short_doubles(run: Run) -> Run:
    return lambda call, cmd: _shortened(run(call, cmd))


def _shortened(reply: Any) -> Any:
    """Return a reply whose doubles have as few digits as identify them."""
    if type(reply) is Double:
        return Formatted(number_text(reply, shortest=True))
    if isinstance(reply, list) or type(reply) is tuple:
        return type(reply)(map(_shortened, reply))
    return reply
