"""The ways to send a call: directly, in a transaction or in a script, and in a connection's modes.

The modes are fixed, because Redis 6.2 has no COMMAND DOCS, and each mode needs a way to end it.
"""

from collections.abc import Container, Sequence
from typing import Final, Literal, NamedTuple, get_args

from harness.plugins.fuzzers.differential.generation.scope import Command, Step
from harness.plugins.fuzzers.generation.scripts import PCALL, PCALL_WITH_NUMBERS, script_arguments
from harness.redis.command_table import COMMANDS

Wrapper = Literal["direct", "transaction", "script"]
TRACKING, REPLY_OFF = (b"CLIENT", b"TRACKING", b"ON"), (b"CLIENT", b"REPLY", b"OFF")
NO_TOUCH: Final = b"CLIENT", b"NO-TOUCH", b"ON"
UNDO: Final[dict[Command, Command]] = {
    TRACKING: (b"CLIENT", b"TRACKING", b"OFF"),
    REPLY_OFF: (b"CLIENT", b"REPLY", b"ON"),
    NO_TOUCH: (b"CLIENT", b"NO-TOUCH", b"OFF"),
}
# BCAST is omitted, because the position of its pushes depends on how the server reads a pipeline.
_MODES: Final[Sequence[Step]] = (
    (),
    (TRACKING,),
    ((*TRACKING, b"NOLOOP"),),
    ((*TRACKING, b"OPTIN"), (b"CLIENT", b"CACHING", b"YES")),
    ((*TRACKING, b"OPTOUT"), (b"CLIENT", b"CACHING", b"NO")),
    (TRACKING, REPLY_OFF),
    (NO_TOUCH,),
)


class Context(NamedTuple):
    """What encloses a call, and the commands that set the mode of its connection."""

    wrapper: Wrapper
    mode: Step
    script: bytes = PCALL

    def around(self, call: Command, keys: Sequence[bytes]) -> list[Step]:
        """Return the steps that send a call. `keys` are the keys of its case."""
        before: list[Command] = [(b"HELLO", b"3"), *self.mode] if self.mode else []
        if self.mode and NO_TOUCH not in self.mode and COMMANDS.find(call).may_write:
            before.append((b"EXISTS", *keys))  # makes the server track the keys
        if self.wrapper == "script":
            call = b"EVAL", self.script, *script_arguments([call], keys)
        last = ((b"MULTI",), call, (b"EXEC",)) if self.wrapper == "transaction" else (call,)
        return [*((each,) for each in before), last]


def contexts(unsupported: Container[Command]) -> list[Context]:
    """Return all contexts, except those that need an unsupported key of `UNDO`."""
    modes = [mode for mode in _MODES if not any(each[:3] in unsupported for each in mode)]
    in_modes = [Context(wrapper, mode) for mode in modes for wrapper in get_args(Wrapper)]
    return [*in_modes, Context("script", (), PCALL_WITH_NUMBERS)]
