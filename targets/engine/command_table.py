"""The full command table of an engine that serves clients.

It extends `commands`, the table that the checkers' models use, with Redis functions and with the
commands that expose internal representations. The models check only what commands do to keys.
"""

from dataclasses import replace
from functools import lru_cache
from typing import Any

from harness.redis.resp import Command, Double, Error, Formatted, number_text
from harness.redis.version import Version
from targets.engine.commands import commands_of
from targets.engine.datatypes import hyperloglog
from targets.engine.execution import Call, Commands, Run
from targets.engine.introspection.documentation import synopses
from targets.engine.lua import functions
from targets.engine.lua.eval_commands import NO_SCRIPT
from targets.engine.table import merged

_VALKEY_8_COMMANDS: Commands = Commands()


@_VALKEY_8_COMMANDS.command("SCRIPT|SHOW", 3, "noscript")
def _script_show(call: Call, cmd: Command) -> Any:
    return call.state.scripts.get(cmd[2].lower()) or Error(NO_SCRIPT)


@lru_cache
def server_command_table(version: Version) -> Commands:
    """Return the commands that a server of this version offers to clients."""
    table = merged([commands_of(version), functions.COMMANDS, hyperloglog.DEBUG_COMMANDS])
    if version.since(valkey=(8, 0)):
        table.update(_VALKEY_8_COMMANDS)
    # Since 7.2, servers print the shortest text that parses back to a score, not 17 digits.
    if version.since((7, 2), (7, 2)):
        for name, spec in table.items():
            if spec.nested or synopses().get(spec.name, ("", ""))[0] == "sorted-set":
                table[name] = replace(spec, run=_with_shortest_doubles(spec.run))
    return table


def _with_shortest_doubles(run: Run) -> Run:
    return lambda call, cmd: _reformat_doubles(run(call, cmd))


def _reformat_doubles(reply: Any) -> Any:
    """Reformat the doubles in a reply with the shortest round-trip representation."""
    if type(reply) is Double:
        return Formatted(number_text(reply, shortest=True))
    if isinstance(reply, list) or type(reply) is tuple:
        return type(reply)(map(_reformat_doubles, reply))
    return reply
