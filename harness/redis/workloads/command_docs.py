"""Random commands generated from a server's COMMAND DOCS and COMMAND INFO."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import msgspec

from harness.redis.command_table import command_entries
from harness.redis.workloads.command_arguments import (
    ADDING_COMMANDS,
    ArgumentGenerator,
    Word,
    chance,
    pick,
)

# Arguments that give the number of arguments that follow. In PAIR_COUNT_COMMANDS they give the
# number of pairs.
COUNT_ARGUMENTS = ("numkeys", "numfields", "numids")
PAIR_COUNT_COMMANDS = ("MSETEX", "HSETEX")
BLOCK_MS = "10"  # equals the timeout of the other blocking commands
# the chance that an optional argument is included
OPTIONAL_PERCENT = 30
# The chance of one more repetition: by default, for source keys, and in commands that add data.
REPEAT_PERCENT, REPEAT_KEY_PERCENT, REPEAT_ADDED_PERCENT = 45, 80, 75
MAX_REPEATS = 5
MAX_KEYS = 3
SOURCE_KEY_ARGUMENTS = ("key", "sourcekey")  # key arguments that may be repeated
PER_KEY_COMMANDS = ("DEL", "UNLINK", "EXISTS", "TOUCH")


class Argument(msgspec.Struct, frozen=True):
    """An argument as COMMAND DOCS describes it."""

    name: str
    type: str
    token: str | None = None
    flags: frozenset[str] = frozenset()
    arguments: tuple[Argument, ...] = ()


class CommandDoc(msgspec.Struct, frozen=True):
    """A command as COMMAND DOCS describes it.

    Attributes:
        words: The name of the command, and its subcommand if any.
        group: The command's group, such as `string` or `hash`.
    """

    words: tuple[str, ...]
    group: str
    writes: bool
    arguments: tuple[Argument, ...]


def read_docs(docs: Sequence[Any], info: Sequence[Any]) -> list[CommandDoc]:
    """Return the commands that read or write keys, sorted by name.

    Args:
        docs: The reply to COMMAND DOCS, in RESP2.
        info: The reply to COMMAND INFO, in RESP2.
    """
    flags = {name: frozenset(entry[2]) for name, entry in command_entries(info)}
    found: list[CommandDoc] = []
    for name, doc in _field_value_pairs(docs):
        _parse_command_doc(name, dict(_field_value_pairs(doc)), flags, found)
    return sorted(found, key=lambda each: each.words)


def _field_value_pairs(flat: Sequence[Any]) -> list[tuple[str, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def _parse_command_doc(
    name: str, doc: dict[str, Any], flags: dict[str, frozenset[str]], into: list[CommandDoc]
) -> None:
    """Append a command and its subcommands to `into`, if they read or write keys."""
    for subcommand, subcommand_doc in _field_value_pairs(doc.get("subcommands", ())):
        _parse_command_doc(subcommand, dict(_field_value_pairs(subcommand_doc)), flags, into)
    command_flags = flags.get(name.upper(), frozenset())
    usable = command_flags & {"readonly", "write"} and not command_flags & {"admin", "pubsub"}
    usable = usable and ("noscript" not in command_flags or "blocking" in command_flags)
    arguments = tuple(
        _parse_argument(dict(_field_value_pairs(each))) for each in doc.get("arguments", ())
    )
    if usable and any(_has_key(argument) for argument in arguments):
        words = tuple(name.upper().split("|"))
        into.append(CommandDoc(words, doc.get("group", ""), "write" in command_flags, arguments))


def _parse_argument(doc: dict[str, Any]) -> Argument:
    return Argument(
        name=doc["name"],
        type=doc["type"],
        token=doc.get("token"),
        flags=frozenset(doc.get("flags", ())),
        arguments=tuple(
            _parse_argument(dict(_field_value_pairs(each))) for each in doc.get("arguments", ())
        ),
    )


def _has_key(argument: Argument) -> bool:
    return argument.type == "key" or any(map(_has_key, argument.arguments))


def has_several_keys(command: CommandDoc) -> bool:
    """Return whether a command may name more than one key."""
    keyed = [argument for argument in command.arguments if _has_key(argument)]
    return len(keyed) > 1 or any("multiple" in argument.flags for argument in keyed)


def fill_in_subcommands(info: Sequence[Any], fallback: Sequence[Any]) -> list[Any]:
    """Add the subcommands from the COMMAND reply `fallback` to entries that list no subcommands."""
    parts = {entry[0]: entry[9] for entry in fallback if len(entry) > 9}
    return [
        [*entry, *[[]] * (9 - len(entry)), parts.get(entry[0], [])] if len(entry) < 10 else entry
        for entry in info
    ]


def generate_command(command: CommandDoc, arguments: ArgumentGenerator) -> list[Word]:
    """Return a command with random arguments."""
    builder = _CommandBuilder(arguments, list(command.words))
    for argument in command.arguments:
        builder.add(argument)
    argv = builder.argv
    for position in builder.counts:
        count = _count_value(argv, position + 1, builder.keys, builder.ends.get(position))
        argv[position] = str(count // 2 if command.words[0] in PAIR_COUNT_COMMANDS else count)
    return argv


def _count_value(argv: Sequence[Word], first: int, keys: Sequence[int], end: int | None) -> int:
    """Return the value of a count argument such as `numkeys`.

    Args:
        first: The position of the first counted argument.
        keys: The positions of the keys.
        end: The position after the counted arguments, or None to count the consecutive keys.
    """
    if end is not None:
        return end - first
    count = 0
    while first + count in keys:
        count += 1
    return count


class _CommandBuilder:
    """Builds the arguments of one command.

    Attributes:
        argv: The command so far.
        keys: The positions of the keys.
        counts: The positions of the count arguments, which are filled in last.
        ends: For each count of something other than keys, the position where the counted arguments
            end.
    """

    def __init__(self, arguments: ArgumentGenerator, argv: list[Word]) -> None:
        self.argv = argv
        self.keys: list[int] = []
        self.counts: list[int] = []
        self.ends: dict[int, int] = {}
        self._arguments = arguments
        # The position of an argument such as `numfields`, if the items that it counts come next.
        self._pending_count_position: int | None = None

    def add(self, argument: Argument) -> None:
        """Append an argument, or randomly omit it if it is optional."""
        rng = self._arguments.rng
        if "optional" in argument.flags and not chance(rng, OPTIONAL_PERCENT):
            return
        counting, self._pending_count_position = self._pending_count_position, None
        for i in range(self._choose_repeat_count(argument)):
            if argument.token is not None and (i == 0 or "multiple_token" in argument.flags):
                self.argv.append(argument.token)
            if argument.type == "oneof":
                self.add(_as_required(pick(rng, argument.arguments)))
            elif argument.type == "block":
                for part in argument.arguments:
                    self.add(part)
            elif argument.type != "pure-token":
                self._add_value(argument)
        if counting is not None and argument.type != "key":
            self.ends[counting] = len(self.argv)

    def _choose_repeat_count(self, argument: Argument) -> int:
        """Choose how many times an argument is repeated."""
        if "multiple" not in argument.flags:
            return 1
        if argument.name == "weight" or (argument.name == "id" and "STREAMS" in self.argv):
            first = self.counts[-1] if self.counts else 0
            return sum(key > first for key in self.keys)  # one weight or stream id for each key
        rng, command = self._arguments.rng, str(self.argv[0])
        if argument.name not in SOURCE_KEY_ARGUMENTS:
            percent = REPEAT_ADDED_PERCENT if command in ADDING_COMMANDS else REPEAT_PERCENT
            return _geometric_count(rng, MAX_REPEATS, percent)
        if "NOT" in self.argv:
            return 1
        # Prefer several keys for commands that combine them, as opposed to handling each
        # separately.
        is_per_key = command.startswith("X") or command in PER_KEY_COMMANDS
        limit = 2 if is_per_key or "DIFF" in command or "ZINTER" in command else MAX_KEYS
        return (
            _geometric_count(rng, limit, 20)
            if is_per_key
            else min(1 + _geometric_count(rng, limit, REPEAT_KEY_PERCENT), limit)
        )

    def _add_value(self, argument: Argument) -> None:
        if argument.type == "key":
            self.keys.append(len(self.argv))
            self.argv.append(self._arguments.choose_key(argument.name, self.argv))
            return
        if argument.name in COUNT_ARGUMENTS:
            self._pending_count_position = len(self.argv)
            self.counts.append(self._pending_count_position)
        if argument.token == "BLOCK":
            self.argv.append(BLOCK_MS)
            return
        self.argv.append(self._arguments.draw(argument.name, argument.type, self.argv))


def _geometric_count(rng: random.Random, limit: int, percent: int) -> int:
    """Return a count from 1 to `limit`; each further increase has a chance of `percent`."""
    times = 1
    while times < limit and chance(rng, percent):
        times += 1
    return times


def _as_required(argument: Argument) -> Argument:
    return msgspec.structs.replace(argument, flags=argument.flags - {"optional"})
