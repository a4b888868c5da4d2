"""The replayable steps of a round, and their notation for redis-cli."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Literal

import msgspec

from harness.plugins.fuzzers.differential.generation import inner_commands
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command

Where = Literal["primary", "replica", "blocked", "read", "quiet", "restart", "local", "copy"]
# An integer this close to the time of its generation is taken for an absolute expiry time.
NEAR_MS: Final = 300_000
# The commands that arrange a test and write no data.
CONTROL: Final = frozenset(
    {b"MULTI", b"EXEC", b"DISCARD", b"SELECT", b"CONFIG", b"DEBUG", b"HELLO", b"CLIENT"}
)
_PLAIN: Final = re.compile(rb"[^\x00-\x20\x7f-\xff\"'\\]+")
_ESCAPED: Final = re.compile(rb'[^\x20-\x7e]|["\\]')
_ESCAPES: Final = {b'"': b'\\"', b"\\": b"\\\\", b"\n": b"\\n"}
_HEADINGS: Final = {
    "primary": "# on the primary:",
    "replica": "# on the replica:",
    "blocked": "# on another connection to the primary, without waiting for the reply:",
    "read": "# on the primary and on the replica:",
    "copy": "# run the script with and without this part, which must have no effect:",
    "quiet": "# wait for the replica, and unblock any blocked client",
    "restart": "# SAVE on the replica, and restart it with --replicaof",
    "local": "# on the replica, with replica-read-only no: SET a new key with PX 1, and wait 3 s",
}


class Action(msgspec.Struct, frozen=True, gc=False):
    """Commands that the shrinker retains or removes together, such as a transaction.

    Attributes:
        where: `blocked` is another connection to the primary. A `read` goes to both servers at the
            next quiet point. `quiet` has no commands, and marks the end of a batch. A `restart`
            of the replica and a `local` write to the replica have none either. A `copy` replaces
            values with copies of themselves; see `continuation`.
        time_ms: The Unix time at which the commands were generated; 0 if they contain no time.
    """

    commands: tuple[Command, ...]
    where: Where = "primary"
    time_ms: int = 0


QUIET: Final = Action((), "quiet")
RESTART: Final = Action((), "restart")
LOCAL_WRITE: Final = Action((), "local")


def action(*lines: str, where: Where = "primary") -> Action:
    """Return an action of commands whose arguments contain no spaces."""
    return Action(tuple(tuple(line.encode().split()) for line in lines), where)


def commands_of(actions: Iterable[Action]) -> list[Command]:
    """Return all commands, with generated scripts replaced by the commands that they call."""
    return [inner for each in actions for c in each.commands for inner in inner_commands(c)]


def name_of(command: Command) -> str:
    """Return the name of a command, with its subcommand."""
    return COMMANDS.name_of(command).replace("|", " ")


def last_write(actions: Sequence[Action]) -> Command | None:
    """Return the command that a shrunk sequence is named after.

    A blocked command or a compared read takes precedence, because it is executed last.
    """
    for where in ("read", "blocked", "primary"):
        commands = commands_of(each for each in actions if each.where == where)
        if writes := [each for each in commands if each[0] not in CONTROL]:
            return writes[-1]
    return None


def moved_to(original: Action, time_ms: int) -> Action:
    """Return an action as if it had been generated at another time, so that its TTLs repeat."""

    def moved(argument: bytes) -> bytes:
        if len(argument) in (10, 13) and argument.isdigit():
            unit = 1000 if len(argument) == 10 else 1
            if abs(int(argument) * unit - original.time_ms) < NEAR_MS:
                return b"%d" % (int(argument) + time_ms // unit - original.time_ms // unit)
        return argument

    commands = tuple(tuple(map(moved, command)) for command in original.commands)
    return Action(commands, original.where, time_ms)


def quoted(argument: bytes) -> str:
    """Return an argument as redis-cli and the inline protocol read it."""
    if _PLAIN.fullmatch(argument):
        return argument.decode()
    text = _ESCAPED.sub(lambda m: _ESCAPES.get(m[0]) or b"\\x%02x" % m[0][0], argument)
    return f'"{text.decode()}"'


def script_of(actions: Iterable[Action]) -> Iterator[str]:
    """Yield lines for redis-cli. Comments name the connection unless it is the primary's."""
    where = "primary"
    for each in actions:
        if not each.commands:
            yield _HEADINGS[each.where]
            continue
        if each.where != where or where == "blocked":
            where = each.where
            yield _HEADINGS[where]
        if moved_to(each, 0).commands != each.commands:
            yield f"# sent at Unix time {each.time_ms} ms; adjust the absolute time:"
        for command in each.commands:
            yield " ".join(map(quoted, command))
