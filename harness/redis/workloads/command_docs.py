"""Random commands generated from a server's COMMAND DOCS and COMMAND INFO."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import msgspec

from harness.redis.workloads.command_arguments import ADDING, Arguments, Word, chance, pick

# Counts of what follows: of words, or of pairs of words for these commands.
COUNTS = ("numkeys", "numfields", "numids")
PAIRED = ("MSETEX", "HSETEX")
BLOCK_MS = "10"  # as long as the time-out of other commands that block
OPTIONAL_PERCENT = 30
MORE_PERCENT, MORE_OF_KEYS, MORE_OF_ADDED = 45, 80, 75
MORE_MAX = 5
KEYS_MAX = 3
SOURCES = ("key", "sourcekey")  # arguments of which a command may have several
ANY_KEYS = ("DEL", "UNLINK", "EXISTS", "TOUCH")


class Argument(msgspec.Struct, frozen=True):
    """An argument as COMMAND DOCS describes it."""

    name: str
    type: str
    token: str | None = None
    flags: frozenset[str] = frozenset()
    arguments: tuple[Argument, ...] = ()


class Documented(msgspec.Struct, frozen=True):
    """A command. `words`: its name and subcommand. `group`: its group in COMMAND DOCS."""

    words: tuple[str, ...]
    group: str
    writes: bool
    arguments: tuple[Argument, ...]


def read_docs(docs: Sequence[Any], info: Sequence[Any]) -> list[Documented]:
    """Return the commands that read or write keys, sorted by name.

    `docs`, `info`: the replies to COMMAND DOCS and COMMAND INFO in RESP2.
    """
    flags: dict[str, frozenset[str]] = {}
    for entry in info:
        _flags(entry, flags)
    found: list[Documented] = []
    for name, doc in _pairs(docs):
        _read(name, dict(_pairs(doc)), flags, found)
    return sorted(found, key=lambda each: each.words)


def _pairs(flat: Sequence[Any]) -> list[tuple[str, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def _flags(entry: Any, into: dict[str, frozenset[str]]) -> None:
    if entry:
        into[entry[0]] = frozenset(entry[2])
        for part in entry[9] if len(entry) > 9 else ():
            _flags(part, into)


def _read(
    name: str, doc: dict[str, Any], flags: dict[str, frozenset[str]], into: list[Documented]
) -> None:
    for part, of_part in _pairs(doc.get("subcommands", ())):
        _read(part, dict(_pairs(of_part)), flags, into)
    flagged = flags.get(name, frozenset())
    usable = flagged & {"readonly", "write"} and not flagged & {"admin", "pubsub"}
    usable = usable and ("noscript" not in flagged or "blocking" in flagged)
    arguments = tuple(_argument(dict(_pairs(each))) for each in doc.get("arguments", ()))
    if usable and any(_has_key(argument) for argument in arguments):
        words = tuple(name.upper().split("|"))
        into.append(Documented(words, doc.get("group", ""), "write" in flagged, arguments))


def _argument(doc: dict[str, Any]) -> Argument:
    return Argument(
        name=doc["name"],
        type=doc["type"],
        token=doc.get("token"),
        flags=frozenset(doc.get("flags", ())),
        arguments=tuple(_argument(dict(_pairs(each))) for each in doc.get("arguments", ())),
    )


def _has_key(argument: Argument) -> bool:
    return argument.type == "key" or any(map(_has_key, argument.arguments))


def has_several_keys(command: Documented) -> bool:
    """Return whether a command may name more than one key."""
    keyed = [argument for argument in command.arguments if _has_key(argument)]
    return len(keyed) > 1 or any("multiple" in argument.flags for argument in keyed)


def with_own_subcommands(info: Sequence[Any], own: Sequence[Any]) -> list[Any]:
    """Return the reply to COMMAND of a server that lists no subcommands, with those of another
    one."""
    parts = {entry[0]: entry[9] for entry in own if len(entry) > 9}
    return [
        [*entry, *[[]] * (9 - len(entry)), parts.get(entry[0], [])] if len(entry) < 10 else entry
        for entry in info
    ]


def draw(command: Documented, arguments: Arguments) -> list[Word]:
    """Return the words of a command with random arguments."""
    drawing = _Drawing(arguments, list(command.words))
    for argument in command.arguments:
        drawing.add(argument)
    words = drawing.words
    for position in drawing.counts:
        count = _counted(words, position + 1, drawing.keys, drawing.ends.get(position))
        words[position] = str(count // 2 if command.words[0] in PAIRED else count)
    return words


def _counted(words: Sequence[Word], first: int, keys: Sequence[int], end: int | None) -> int:
    """Return how many words a count is of: those up to `end`, or the keys that follow it. `keys`:
    their positions."""
    if end is not None:
        return end - first
    count = 0
    while first + count in keys:
        count += 1
    return count


class _Drawing:
    """Draws the words of one command. `keys`: the positions of keys; `counts`: those of counts;
    `ends`: by position, where what is counted ends, if it is not keys alone."""

    def __init__(self, arguments: Arguments, words: list[Word]) -> None:
        self.words = words
        self.keys: list[int] = []
        self.counts: list[int] = []
        self.ends: dict[int, int] = {}
        self._arguments = arguments
        self._open: int | None = None  # a count whose words have not been drawn yet

    def add(self, argument: Argument) -> None:
        """Add the words of an argument, if it is not left out."""
        rng = self._arguments.rng
        if "optional" in argument.flags and not chance(rng, OPTIONAL_PERCENT):
            return
        counting, self._open = self._open, None
        for i in range(self._times(argument)):
            if argument.token is not None and (i == 0 or "multiple_token" in argument.flags):
                self.words.append(argument.token)
            if argument.type == "oneof":
                self.add(_needed(pick(rng, argument.arguments)))
            elif argument.type == "block":
                for part in argument.arguments:
                    self.add(part)
            elif argument.type != "pure-token":
                self._add_word(argument)
        if counting is not None and argument.type != "key":
            self.ends[counting] = len(self.words)

    def _times(self, argument: Argument) -> int:
        """Return how often an argument occurs."""
        if "multiple" not in argument.flags:
            return 1
        if argument.name == "weight" or (argument.name == "id" and "STREAMS" in self.words):
            first = self.counts[-1] if self.counts else 0
            return sum(key > first for key in self.keys)  # one for each key
        rng, command = self._arguments.rng, str(self.words[0])
        if argument.name not in SOURCES:
            more = MORE_OF_ADDED if command in ADDING else MORE_PERCENT
            return _times(rng, MORE_MAX, more)
        if "NOT" in self.words:
            return 1
        # Several keys show more than one does, where they are not treated one by one.
        alone = command.startswith("X") or command in ANY_KEYS
        most = 2 if alone or "DIFF" in command or "ZINTER" in command else KEYS_MAX
        return _times(rng, most, 20) if alone else min(1 + _times(rng, most, MORE_OF_KEYS), most)

    def _add_word(self, argument: Argument) -> None:
        if argument.type == "key":
            self.keys.append(len(self.words))
            self.words.append(self._arguments.draw_key(argument.name, self.words))
            return
        if argument.name in COUNTS:
            self._open = len(self.words)
            self.counts.append(self._open)
        if argument.token == "BLOCK":
            self.words.append(BLOCK_MS)
            return
        self.words.append(self._arguments.draw(argument.name, argument.type, self.words))


def _times(rng: random.Random, most: int, percent: int) -> int:
    """Return a number from 1 on; after each there is another one with this chance."""
    times = 1
    while times < most and chance(rng, percent):
        times += 1
    return times


def _needed(argument: Argument) -> Argument:
    return msgspec.structs.replace(argument, flags=argument.flags - {"optional"})
