"""Chooses a command's options and repetitions, before any value is chosen.

Values come second because they may depend on later options, as in `ZRANGE key [a [c BYLEX`.
"""

import random
from collections.abc import Sequence
from typing import Final

from harness.plugins.fuzzers.generation.docs import Argument, CommandDoc
from harness.plugins.fuzzers.generation.values import pick

# literal tokens, counts such as `numkeys`, and the arguments that still need a value
Shape = list[bytes | int | Argument]

_COUNT_ARGUMENTS: Final = ("numkeys", "numfields", "numids", "num-vertices")
_OPTION_SHARES: Final = (0.0, 0.2, 0.5, 0.8)
_BLOCK_SHARES: Final = (0.0, 0.4, 0.8, 0.9)  # higher, because a block may contain further options
REPEATS: Final = (1, 1, 1, 2, 2, 3, 4)
_ATTEMPTS: Final = 4


class Shapes:
    """Generates shapes. Each option keeps one random probability, which may be zero.

    Args:
        repeats: The candidate numbers of repetitions of a variadic argument.
        disorder_share: The share of the shapes with shuffled and repeated options.
    """

    def __init__(
        self, rng: random.Random, repeats: Sequence[int] = REPEATS, disorder_share: float = 0.0
    ) -> None:
        self._rng = rng
        self._repeat_counts = repeats
        self._shares: dict[int, float] = {}
        self._disorder_share = disorder_share
        self._shape: Shape = []
        self._count_position: int | None = None
        self._key_count = 1
        self._is_disordered = False

    def generate(self, command: CommandDoc) -> Shape:
        """Return the shape of a command's arguments, usually without conflicting options."""
        self._is_disordered = self._rng.random() < self._disorder_share
        for _ in range(_ATTEMPTS):
            self._shape, self._count_position = [], None
            self._add_all(command.arguments)
            if not has_conflict(command.words[0], self._shape):
                break
        return self._shape

    def _share(self, argument: Argument) -> float:
        share = self._shares.get(id(argument))
        if share is None:
            is_compound = argument.type == "block" or "multiple" in argument.flags
            shares = _BLOCK_SHARES if is_compound else _OPTION_SHARES
            share = self._shares[id(argument)] = pick(self._rng, shares)
        return share

    def _add_all(self, arguments: Sequence[Argument]) -> None:
        for argument in self._disorder(arguments) if self._is_disordered else arguments:
            if "optional" not in argument.flags or self._rng.random() < self._share(argument):
                self._add(argument)

    def _disorder(self, arguments: Sequence[Argument]) -> list[Argument]:
        """Shuffle and repeat adjacent options: servers rewrite some commands by position."""
        result: list[Argument] = []
        first_option = 0
        for argument in arguments:
            if "optional" in argument.flags and (argument.token or argument.type == "oneof"):
                for _ in range(pick(self._rng, (1, 1, 2))):
                    result.insert(self._rng.randint(first_option, len(result)), argument)
            else:
                result.append(argument)
                first_option = len(result)
        return result

    def _add(self, argument: Argument) -> None:
        shape = self._shape
        for i in range(self._repeats(argument) if "multiple" in argument.flags else 1):
            if argument.token is not None and (i == 0 or "multiple_token" in argument.flags):
                shape.append(argument.token.encode())
            if argument.type == "oneof":
                weights = [self._share(each) + 0.001 for each in argument.arguments]
                self._add(self._rng.choices(argument.arguments, weights)[0])
            elif argument.type == "block":
                self._add_all(argument.arguments)
            elif argument.name in _COUNT_ARGUMENTS:
                self._count_position = len(shape)
                shape.append(1)
            elif argument.type != "pure-token":
                shape.append(argument)

    def _repeats(self, argument: Argument) -> int:
        """Choose the number of repetitions, and store it in the preceding count argument."""
        shape, name = self._shape, argument.name.lower()
        if name == "weight" or (name == "id" and b"STREAMS" in shape):
            return self._key_count
        count = 1 if b"NOT" in shape or b"INCR" in shape else pick(self._rng, self._repeat_counts)
        if b"BYPOLYGON" in shape:
            count += 2
        if argument.type == "key":
            self._key_count = count
        if self._count_position is not None:
            shape[self._count_position], self._count_position = count, None
        return count


def has_conflict(name: str, shape: Shape) -> bool:
    """Return whether options break one of the rules that COMMAND DOCS cannot express."""
    if name in ("XADD", "XTRIM"):
        is_idempotent = b"IDMP" in shape or b"IDMPAUTO" in shape
        return (b"LIMIT" in shape and b"~" not in shape) or (is_idempotent and b"*" not in shape)
    if name in ("ZRANGE", "ZRANGESTORE"):
        return b"LIMIT" in shape and b"BYSCORE" not in shape and b"BYLEX" not in shape
    if name.startswith("GEORADIUS") and (b"STORE" in shape or b"STOREDIST" in shape):
        return b"WITHCOORD" in shape or b"WITHDIST" in shape or b"WITHHASH" in shape
    if name.startswith("GEOSEARCH"):
        return (b"FROMMEMBER" in shape or b"FROMLONLAT" in shape) == (b"BYPOLYGON" in shape)
    if name == "RESTORE":
        return b"REPLACE" not in shape or (b"IDLETIME" in shape and b"FREQ" in shape)
    return name == "ZADD" and b"NX" in shape and (b"GT" in shape or b"LT" in shape)
