"""The history format of Redis commands and their replies.

The value of an operation is [key group, [arguments, reply, request time, reply time]].
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.history.columns import freeze
from harness.history.operations import Op, Pair

# Text, [text] with one character per byte, or a list that the recorder has added, as in an EXEC.
type Argument = str | Sequence["Argument"]
type Arguments = Sequence[Argument]
type Reply = str | int | Sequence["Reply"] | None
# The name of a group of keys that were used together; [database, name] outside database 0.
type KeyGroup = str | Sequence[int | str]


class RecordedCommand(NamedTuple):
    """A command or transaction with its reply.

    Attributes:
        args: The command's name and arguments. A WATCH has ["WATCH", number, key, …], and a
            transaction has ["EXEC", numbers of its WATCHes, commands].
        reply: The reply. An `other` operation has the keys that it may have changed instead.
        called_ms: The Unix time of the request; 0 if the history has no times.
        returned_ms: The Unix time of the reply; None without a reply.
    """

    args: Arguments
    reply: Reply
    called_ms: int = 0
    returned_ms: int | None = None

    @property
    def name(self) -> str:
        """The command's name, in the case in which it was recorded."""
        return str(self.args[0])

    @property
    def times(self) -> tuple[int, int | None]:
        return self.called_ms, self.returned_ms

    @property
    def ended_ms(self) -> int:
        """The time of the reply, or of the request if there is no reply."""
        return self.returned_ms or self.called_ms

    @property
    def commands(self) -> Sequence[Arguments]:
        return commands_in(self.args)

    @property
    def watches(self) -> Sequence[str]:
        """The numbers of the WATCHes on which a transaction depends."""
        return [*map(str, self.args[1])]

    @property
    def watch_number(self) -> str:
        """The number by which a transaction refers to this WATCH."""
        return str(self.args[1])

    @property
    def changed_keys(self) -> Arguments:
        """The keys that an `other` operation may have changed."""
        return self.reply if isinstance(self.reply, tuple | list) else ()

    @property
    def results(self) -> Sequence[tuple[Arguments, Reply]]:
        """Each command with its reply; empty for an aborted or unanswered transaction."""
        if self.name != "EXEC":
            return [(self.args, self.reply)]
        replies = self.reply if isinstance(self.reply, tuple | list) else ()
        return [*zip(self.commands, replies, strict=False)]


def commands_in(args: Sequence[Any]) -> Sequence[Sequence[Any]]:
    """Return the commands of an operation: those of a transaction, or else its single command."""
    return args[2] if args[0] == "EXEC" else (args,)


def frozen_command(
    args: Any, reply: Any, called_ms: int, returned_ms: int | None
) -> RecordedCommand:
    """Return a hashable command, as models require, from decoded JSON."""
    return RecordedCommand._make((freeze(args), freeze(reply), called_ms, returned_ms))


def command_of(op: Op | Pair) -> RecordedCommand:
    return RecordedCommand(*op.value[1])


def group_of(op: Op | Pair) -> KeyGroup:
    group: KeyGroup = op.value[0]
    return group


def database_of(op: Op | Pair) -> str:
    group = group_of(op)
    return str(group[0]) if type(group) in (list, tuple) else "0"
