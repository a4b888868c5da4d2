"""The commands that workloads, faults and probes need, and how a workload does without some.

A list of commands is written as one string, such as `MULTI EXEC CLIENT|LIST`.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Final

import msgspec

from harness.generators import Context, Generator, Step
from harness.history.operations import Op
from harness.workloads.base import Workload

TRANSACTION: Final = "MULTI EXEC"
WATCHING: Final = f"WATCH UNWATCH {TRANSACTION}"
COMPARISON: Final = "ROLE TYPE TIME"
REPLYING_ROLE: Final = "the role of the replying node"  # an entry of `TargetInfo.missing`
FAULT_COMMANDS: Final[Mapping[str, str]] = {
    "server-failover": "INFO ROLE",
    "client-pause": "CLIENT|PAUSE CLIENT|UNPAUSE PUBLISH",
    "debug-sleep": "DEBUG|SLEEP",
    "shutdown": "SHUTDOWN",
    "config-set": "CONFIG|GET CONFIG|SET",
    "rewrite": "BGREWRITEAOF INFO CONFIG|SET",
    "resync": "DEBUG|CHANGE-REPL-ID CLIENT|KILL INFO CONFIG|SET",
}


def names_in(commands: str) -> list[str]:
    """Return the names of some commands, without their subcommands."""
    return [each.partition("|")[0] for each in commands.split()]


def missing_among(commands: str, missing: Collection[str]) -> list[str]:
    """Return the entries of `missing` that rule out one of the commands."""
    forms = [*names_in(commands), *(each.replace("|", " ") for each in commands.split())]
    return [name for name in dict.fromkeys(forms) if name in missing]


class UsesCommands(Workload):
    """A workload that declares its Redis commands, and so can run on a server that lacks some.

    Attributes:
        required_commands: The commands without which the workload is refused.
        optional_commands: The other commands, by the behaviour that is not checked without them.
        commands_by_kind: The optional commands that a kind of operation (`Op.f`) or a variant
            (`Op.how`) sends. Without them, `substitute` replaces the operation.
    """

    required_commands = ""
    optional_commands: Mapping[str, str] = {}
    commands_by_kind: Mapping[str, str] = {}

    def other_commands(self) -> str:
        """Return further commands to probe, whose absence leaves only themselves unchecked."""
        return ""

    def has(self, commands: str) -> bool:
        """Return whether all of these commands may be sent."""
        missing = self.options.target.missing
        return not missing or not missing_among(commands, missing)

    def can_send(self, kind: str | None) -> bool:
        """Return whether the server has the commands for a kind or a variant of operation."""
        return self.has(self.commands_by_kind.get(kind or "", ""))

    def unmet_requirements(self) -> list[str]:
        """Return the missing commands because of which the workload cannot run."""
        return missing_among(self.required_commands, self.options.target.missing)

    def substitute(self, op: Op) -> Op:
        """Return an invocation, or a similar one if it needs a missing command."""
        return op if self.can_send(op.how) else msgspec.structs.replace(op, how=None)

    def supported(self, generator: Generator) -> Generator:
        """Return a generator whose operations need no missing command."""
        return (
            _Substituted(generator, self.substitute) if self.options.target.missing else generator
        )


class _Substituted(msgspec.Struct, frozen=True):
    inner: Generator
    substitute: Callable[[Op], Op]

    def next(self, ctx: Context, /) -> Step:
        step = self.inner.next(ctx)
        if step is None:
            return None
        op, inner = step
        return self.substitute(op) if isinstance(op, Op) else op, _Substituted(
            inner, self.substitute
        )

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return _Substituted(self.inner.update(ctx, op), self.substitute)
