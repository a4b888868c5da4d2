"""Command tables: each command's name, arity, flags, key positions and implementation.

Each module that defines commands fills its own table. The module `commands` merges the engine's
tables, and a server merges its own. `R` is the type of the implementations. An engine's
implementation takes a call and a command; a server's takes the server, a session and a command.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from harness.redis.resp import Command, Error
from targets.engine.parsing import integer, quote_for_error

KeyPositions = tuple[int, int, int]
FindKeys = Callable[[Command], Sequence[bytes]]

NO_KEYS: Final[KeyPositions] = (0, 0, 0)
# the first argument is the only key
ONE: Final[KeyPositions] = (1, 1, 1)
# every argument is a key
ALL: Final[KeyPositions] = (1, -1, 1)
SCRIPTS: Final = ("EVAL", "EVALSHA", "EVAL_RO", "EVALSHA_RO")
FUNCTIONS: Final = ("FCALL", "FCALL_RO")
FORBIDDEN = "ERR This Redis command is not allowed from script"
UNKNOWN_IN_SCRIPT = Error("ERR Unknown Redis command called from script")
WRONG_NUMBER_IN_SCRIPT = Error("ERR Wrong number of args calling Redis command from script")


@dataclass(frozen=True, slots=True)
class CommandSpec[R: Callable[..., object]]:
    """The definition of a command.

    Attributes:
        arity, flags, keys: As in COMMAND INFO; `keys` is (first, last, step).
        movable: Finds the keys if they are not at fixed positions.
        write: Whether it may modify keys.
        noscript: Whether scripts are forbidden to call it.
        nested: Whether it runs other commands.
        container: Whether it has subcommands, each with its own spec, such as `OBJECT|ENCODING`.
    """

    name: str
    run: R
    arity: int
    flags: tuple[str, ...]
    keys: KeyPositions
    movable: FindKeys | None
    write: bool
    noscript: bool
    nested: bool
    container: bool

    @property
    def is_container_or_subcommand(self) -> bool:
        """Whether the command has subcommands, as OBJECT does, or is itself a subcommand."""
        return self.container or "|" in self.name

    def has_valid_arity(self, command: Command) -> bool:
        """Return whether the number of arguments matches the arity."""
        arity = self.arity
        return len(command) == arity or (arity < 0 and len(command) >= -arity)

    def keys_of(self, command: Command) -> Sequence[bytes]:
        """Return a command's keys. The arity must be valid.

        Raises `Error` if the arguments do not determine the keys.
        """
        if self.movable is not None:
            return self.movable(command)
        first, last, step = self.keys
        if first == 0:
            return ()
        if first == last:
            return (command[first],)
        return command[first : last + 1 if last >= 0 else len(command) + last + 1 : step]


class Table[R: Callable[..., object]](dict[bytes, CommandSpec[R]]):
    """Commands by upper-case name, and subcommands by `NAME|SUBCOMMAND`."""

    def command(
        self,
        name: str,
        arity: int,
        flags: str = "",
        keys: KeyPositions = NO_KEYS,
        movable: FindKeys | None = None,
    ) -> Callable[[R], R]:
        """Register the decorated function. `flags` are those of COMMAND INFO, space-separated."""

        def add(run: R) -> R:
            self._register(name, run, arity, flags, keys, movable)
            return run

        return add

    def container(self, name: str, run: R, help: R) -> None:
        """Register a command that has subcommands, such as OBJECT, and its HELP subcommand.

        Calling it without a subcommand is an arity error, unless `command` also registers the name.
        """
        self._register(name, run, -2, container=True)
        self._register(f"{name}|HELP", help, 2, "loading stale")

    def _register(
        self,
        name: str,
        run: R,
        arity: int,
        flags: str = "",
        keys: KeyPositions = NO_KEYS,
        movable: FindKeys | None = None,
        *,
        container: bool = False,
    ) -> None:
        flag_names = tuple(flags.split())
        if movable is not None:
            flag_names = (*flag_names, "movablekeys")
        before = self.get(name.encode())
        self[name.encode()] = CommandSpec(
            name,
            run,
            arity,
            flag_names,
            keys,
            movable,
            "write" in flag_names,
            "noscript" in flag_names,
            name in SCRIPTS + FUNCTIONS,
            container or (before is not None and before.container),
        )


def merged[R: Callable[..., object]](tables: Iterable[Mapping[bytes, CommandSpec[R]]]) -> Table[R]:
    """Merge tables. Raises ValueError if a command is defined twice."""
    combined: Table[R] = Table()
    for table in tables:
        duplicates = combined.keys() & table.keys()
        if duplicates:
            raise ValueError(f"{sorted(duplicates)[0].decode()} is defined twice")
        combined.update(table)
    return combined


def find[R: Callable[..., object]](
    table: Mapping[bytes, CommandSpec[R]], command: Command
) -> CommandSpec[R] | None:
    """Return the spec of a command or subcommand; None if it is not in the table."""
    name = command[0]
    # A client must not reach a subcommand by sending its table name, such as `OBJECT|FREQ`.
    found = None if b"|" in name else table.get(name) or table.get(name.upper())
    if found is not None and found.container and len(command) > 1:
        return table.get(b"%s|%s" % (found.name.encode(), command[1].upper()))
    return found


def unknown_command_error[R: Callable[..., object]](
    table: Mapping[bytes, CommandSpec[R]], command: Command
) -> Error:
    """Return the error for a command that is not in the table."""
    found = table.get(command[0].upper())
    if found is not None and found.container and len(command) > 1:
        return Error(
            f"ERR unknown subcommand '{quote_for_error(command[1])}'. "
            f"Try {found.name.upper()} HELP."
        )
    args = ""
    for arg in command[1:]:
        if len(args) >= 128:
            break
        args += f"'{quote_for_error(arg)[: 128 - len(args)]}' "
    return Error(
        f"ERR unknown command '{quote_for_error(command[0])}', with args beginning with: {args}"
    )


def arity_error(name: str) -> Error:
    """Return the error for a number of arguments that does not match the arity."""
    return Error(f"ERR wrong number of arguments for '{name.lower()}' command")


def wrong_subcommand_args(command: Command) -> Error:
    """Return the error for arguments that a subcommand does not take."""
    name, part = (quote_for_error(arg) for arg in command[:2])
    return Error(
        f"ERR unknown subcommand or wrong number of arguments for '{part}'. "
        f"Try {name.upper()} HELP."
    )


def numkeys_finder(index: int) -> FindKeys:
    """Return a key finder for commands with `numkeys` at `index`, followed by the keys."""

    def find_keys(command: Command) -> Sequence[bytes]:
        try:
            count = integer(command[index])
        except Error:
            count = 0
        if not 0 <= count <= len(command) - index - 1:
            count = 0
        return command[index + 1 : index + 1 + count]

    return find_keys
