"""The model of a server without its known bugs, for comparing replies one command at a time."""

from collections.abc import Callable

from harness.redis.known_bugs import KNOWN_BUGS
from harness.redis.resp import NIL_ARRAY, Command, Tree, encode, parse_tree
from harness.redis.version import Version
from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.models.base import UNUSED_RNG
from targets.engine.protocol import Blocked, Context
from targets.engine.state import ImitatedBugs, State


class CorrectServer:
    """A standalone server with one database and one client, whose blocking commands time out.

    Attributes:
        bugs_met: The known bugs of the version that would have changed a result.
    """

    def __init__(self, version: Version, clock_ms: Callable[[], int]) -> None:
        self._state = State(version=version, bugs=ImitatedBugs(fixed=frozenset(KNOWN_BUGS)))
        self._commands, self._clock_ms = commands_of(version), clock_ms
        self._protocol = 2
        self.bugs_met = self._state.bugs.met

    async def calls(self, *commands: Command) -> list[Tree]:
        return [self._execute(command) for command in commands]

    def _execute(self, command: Command) -> Tree:
        if command[0] == b"HELLO":
            self._protocol = int(command[1])
        context = Context(self._clock_ms(), UNUSED_RNG, may_block=True)
        reply = Call(self._state, self._commands, context).run(command)
        if isinstance(reply, Blocked):
            reply = NIL_ARRAY
        if command[0] in (b"XCLAIM", b"XAUTOCLAIM") and isinstance(reply, list):
            # The engine claims as Redis 7.0 does, because its effects must be replicated.
            if self._state.version.number >= (7, 2):
                self._execute((b"XGROUP", b"CREATECONSUMER", *command[1:4]))
            elif self._state.version.number < (7, 0) and command[0] == b"XAUTOCLAIM":
                del reply[2:]
        return parse_tree(encode(reply, self._protocol), 0)[0]
