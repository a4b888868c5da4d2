"""Enumerates the options of a command and the values of its arguments.

The random generators define both. They run here with scripted choices instead of random choices,
so that the sweep needs no lists of its own.
"""

import random
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import combinations, islice
from typing import Final, NamedTuple

from harness.plugins.fuzzers.differential.generation.key_states import EXPIRY_MS, STREAM_IDS
from harness.plugins.fuzzers.differential.generation.old_payloads import RDB_TYPES, old_payload
from harness.plugins.fuzzers.differential.generation.scope import Command
from harness.plugins.fuzzers.generation.arguments import DESTINATIONS, LOWER_CASE_SHARES, Arguments
from harness.plugins.fuzzers.generation.docs import Argument, CommandDoc
from harness.plugins.fuzzers.generation.shapes import Shape, Shapes, has_conflict
from harness.plugins.fuzzers.generation.values import Part, StreamId, Values, pool

# The ids of an optional argument or an alternative, and of the arguments that contain it.
_Option = frozenset[int]
_BEGINS_AT_ZERO: Final = re.compile(r"(?i)start|min|index|offset|cursor|id|ttl|min-idle-time")
# The first values of these arguments would match nothing or change nothing.
_LATER_TYPICAL: Final = {"radius": 3, "width": 3, "height": 3, "score": 6, "vector": 12}
_MAX_VALUES: Final = 48  # of an argument; a vector has a thousand
_TEXTS: Final = (*pool("a b new 1 -0 abc"), b"", b"\0\r\n\xff", b"%d" % 2**63, b"x" * 65)


class Key(NamedTuple):
    """Stands for the key with a number in a call."""

    number: int
    is_destination: bool = False


Template = tuple[bytes | Key, ...]


class Form(NamedTuple):
    """A choice of options.

    Attributes:
        is_main: Whether the form is the shortest form of an option, or its shortest valid form.
        is_repeated: Whether its variadic arguments occur twice.
    """

    shape: Shape
    is_main: bool
    is_repeated: bool


def forms_of(command: CommandDoc) -> list[Form]:
    """Return a command without options, with each option, with each pair and with all options."""
    options = [_Option(), *_options(command.arguments, _Option())]
    pairs = [one | other for one, other in combinations(options[1:], 2)]
    shapes = {
        each: _ChosenShapes(each, 1).generate(command)
        for each in (*options, *pairs, _Option().union(*options))
    }
    valid = [each for each in shapes if not has_conflict(command.words[0], shapes[each])]
    main = [next((v for v in valid if each <= v), each) for each in options] + options
    forms = [Form(shapes[each], True, False) for each in main]
    forms += [Form(_ChosenShapes(each, 2).generate(command), True, True) for each in main]
    forms += [Form(shape, False, False) for shape in shapes.values()]
    distinct: dict[object, Form] = {}
    for form in forms:
        distinct.setdefault(tuple(form.shape), form)
    return list(distinct.values())


def _options(
    arguments: Sequence[Argument], parents: _Option, *, are_alternatives: bool = False
) -> Iterator[_Option]:
    for each in arguments:
        path, is_choice = parents | {id(each)}, each.type == "oneof"
        if not is_choice and (are_alternatives or "optional" in each.flags):
            yield path
        yield from _options(each.arguments, path, are_alternatives=is_choice)


class _Scripted(random.Random):
    """Returns the numbers of a function."""

    def __init__(self, next_number: Callable[[], float]) -> None:
        self._next_number = next_number

    def random(self) -> float:
        return self._next_number()


class _ChosenShapes(Shapes):
    """Generates the shape with some options, and otherwise with the first alternatives."""

    def __init__(self, chosen: _Option, repeats: int) -> None:
        super().__init__(_Scripted(lambda: 0.05), (repeats,))
        self._chosen = chosen

    def _share(self, argument: Argument) -> float:
        return id(argument) in self._chosen


class _AllValues(Values):
    """Takes every path through the choices of a generator. The first path gives a typical value."""

    def __init__(self, prefix: bytes) -> None:
        # The first number selects existing elements and whole ranges.
        self.rng = _Scripted(lambda: self.pick((0.35, 0.0, 0.99)))
        self.members, self.strings = list(_TEXTS), list(_TEXTS)
        self.prefix, self.databases, self.recent_ids = prefix, 2, (2, 0)
        self._path: list[int] = []  # for each choice, the number of candidates that remain
        self._depth = 0

    def results[T](self, generate: Callable[[], T]) -> Iterator[T]:
        self._path = path = list[int]()
        while True:
            self._depth = 0
            yield generate()
            while path and path[-1] == 1:
                path.pop()
            if not path:
                return
            path[-1] -= 1

    def pick[T](self, choices: Sequence[T]) -> T:
        if self._depth == len(self._path):
            self._path.append(len(choices))
        self._depth += 1
        return choices[-self._path[self._depth - 1]]

    def wants_boundary(self) -> bool:
        return self.pick((False, True))

    def key(self, name: str, kind: str, call: Sequence[object], *, is_destination: bool) -> bytes:
        return b""

    def existing(self, key: bytes, part: Part) -> Sequence[bytes]:
        return pool("3 4 -4 -5") if part == "ends" else ()

    def stream_ids(self, key: bytes) -> Sequence[StreamId]:
        return STREAM_IDS

    def usual_expiry(self, unit_ms: int, *, absolute: bool) -> bytes:
        """Choose a time before, after or at the expiry time of the keys, or in the past."""
        times_ms = EXPIRY_MS - 10**9, EXPIRY_MS + 10**9, EXPIRY_MS, 10**12
        return b"%d" % (self.pick(times_ms if absolute else (10**8,)) // unit_ms)


class Templates:
    """Fills the shapes of one command with values."""

    def __init__(self, command: CommandDoc, kind: str, prefix: bytes) -> None:
        self._command, self._kind, self._values = command, kind, _AllValues(prefix)
        kinds = RDB_TYPES if command.words[0].startswith("RESTORE") else ()
        self._dumps = [old_payload(random.Random(0), each, _TEXTS[:3]) for each in kinds]

    def candidates(self, shape: Shape, argument: Argument) -> list[Command]:
        """Return the values of an argument. A value may consist of several strings."""
        return list(islice(self._distinct(shape, argument), _MAX_VALUES))

    def _distinct(self, shape: Shape, argument: Argument) -> Iterator[Command]:
        arguments = Arguments(self._values, self._command, self._kind, shape, self._dumps)
        arguments.keys.append(b"")
        seen = set()
        for value in self._values.results(lambda: arguments.value_of(argument, timeout_ms=1)):
            if value not in seen:
                seen.add(value)
                yield value

    def typical(self, shape: Shape) -> list[Template]:
        """Return a value for each part of a shape, such that the call has an effect."""
        parts: list[Template] = []
        used: Counter[object] = Counter()
        for part in shape:
            if not isinstance(part, Argument):
                parts.append((b"%d" % part if isinstance(part, int) else _token(part),))
            elif part.type == "key":
                parts.append((Key(used[Key], part.name in DESTINATIONS),))
                used[Key] += 1
            else:
                parts.append(self._typical(shape, part, used[part.name]))
                used[part.name] += 1
        return parts

    def _typical(self, shape: Shape, argument: Argument, repetition: int) -> Command:
        if self._command.words == ("XGROUP", "CREATE") and argument.name.startswith("group"):
            return (b"new",)
        values, skipped = self._distinct(shape, argument), _LATER_TYPICAL.get(argument.name, 0)
        if not _BEGINS_AT_ZERO.fullmatch(argument.name):  # elsewhere, 0 tends to have no effect
            values = (each for each in values if each != (b"0",))
        return [(b"0",), *islice(values, skipped + repetition + 1)][-1]


def _token(token: bytes) -> bytes:
    return token.lower() if LOWER_CASE_SHARES.get(token, 0) > 0.5 else token
