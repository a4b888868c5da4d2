"""The commands that are checked in an application's recorded traffic, and their rules.

The table has the engine's commands and a few that only the model of recorded traffic supports.
Other workloads and the reference MemoryDB use `commands_of`, and so never generate or execute the
additional commands.
"""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final

from harness.plugins.applications.models import arrays, vectors
from harness.plugins.applications.models.expiry import EXPIRY_RULES
from harness.plugins.applications.models.nondeterminism import CHOICE_RULES
from harness.plugins.applications.models.option_rules import OPTION_RULES
from harness.plugins.applications.models.streams import STREAM_RULES
from harness.redis.resp import BadSyntax, Command
from harness.redis.version import Version
from targets.engine.commands import commands_of
from targets.engine.execution import Call, Commands
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.table import ONE, merged

# Single-key commands that the engine cannot execute: (name, arity, flags, first Redis version).
# Such a read is accepted unchecked and changes nothing. Each such write has an entry in
# COMMAND_RULES.
_UNIMPLEMENTED_COMMANDS: Final = (
    *((name, -2, "readonly", (8, 0)) for name in ("VDIM", "VINFO", "VLINKS", "VRANDMEMBER")),
    ("VSIM", -4, "readonly", (8, 0)),
    *((name, -2, "readonly", (8, 8)) for name in ("ARGREP", "ARINFO", "ARLASTITEMS", "AROP")),
    ("DIGEST", 2, "readonly", (8, 4)),
    ("XCFGSET", -2, "write", (8, 6)),
    ("XIDMPRECORD", 5, "write", (8, 6)),
)


def _reject_unimplemented(call: Call, cmd: Command) -> Any:
    raise BadSyntax


@lru_cache
def modelled_commands(version: Version) -> Commands:
    """Return the commands that the model knows of a server version."""
    declared: Commands = Commands()
    for name, arity, flags, since in _UNIMPLEMENTED_COMMANDS:
        if version.since(since):
            declared.command(name, arity, flags, ONE)(_reject_unimplemented)
    # `ScriptedKeyspace` executes MOVE.
    declared.command("MOVE", 3, "write", ONE)(_reject_unimplemented)
    types = ((vectors.COMMANDS, (8, 0)), (arrays.COMMANDS, (8, 8)))
    return merged([commands_of(version), declared, *(c for c, v in types if version.since(v))])


COMMAND_RULES: Final[Mapping[str, Callable[[Keyspace, SentCommand], bool]]] = {
    **CHOICE_RULES,
    **OPTION_RULES,
    **EXPIRY_RULES,
    **STREAM_RULES,
    **vectors.VECTOR_RULES,
}
