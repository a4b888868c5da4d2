"""An engine with a custom command, and a MemoryDB target that uses it.

`python -m tests.extensions.own_command` runs one of the target's processes.
"""

from typing import Any

from harness.host import Host
from harness.redis.resp import Command
from targets.engine.execution import Call, Commands
from targets.engine.protocol import Engine
from targets.engine.python import PythonEngine
from targets.engine.table import ONE, merged
from targets.memorydb_py.__main__ import main
from targets.memorydb_py.processes import Parts
from targets.memorydb_py.target import MemoryDB

OWN: Commands = Commands()


@OWN.command("TRIPLE", 2, "write denyoom fast", ONE)
def _triple(call: Call, command: Command) -> Any:
    """Triple a key's number (1 if absent) modulo a million. The command is replicated unchanged."""
    number = 3 * int(call.lookup_typed(command[1], bytes) or 1) % 1_000_000
    call.put(command[1], b"%d" % number)
    return number


class WithTriple(Parts):
    def engine(self, host: Host) -> Engine:
        return PythonEngine(sharded=True, commands=merged([PythonEngine().commands, OWN]))


class TripleDB(MemoryDB):
    """The reference MemoryDB with the additional command TRIPLE."""

    parts = WithTriple()
    module = "tests.extensions.own_command"


if __name__ == "__main__":
    main(WithTriple())
