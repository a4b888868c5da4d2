"""Random commands that mostly have an effect, wrong calls among them, and reads that look at what a
command has left behind."""

from __future__ import annotations

import math
import random
from collections.abc import Hashable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from harness.history.columns import freeze
from harness.redis.workloads.command_arguments import (
    ADDING,
    CONSUMERS,
    HOMES,
    NUMERIC,
    SORTED,
    Arguments,
    Contents,
    Keys,
    Word,
    chance,
    pick,
)
from harness.redis.workloads.command_docs import Documented, draw
from harness.registry import load

CANDIDATES: Final = 4  # of which the command is taken that had the fewest effects
# Ways in which a call is wrong, and tries at each.
OTHER_TYPE, ABSENT, TOO_FEW, TOO_MANY, NONSENSE = WAYS = (
    "a key of another type", "an absent key", "too few words", "a word too many", "nonsense",
)  # fmt: skip
SPOILS: Final = 4
A_KEY: Final = "a key"
TRIES: Final = 8  # at commands of one name, until one has an effect
ADDING_PERCENT: Final = 30  # of the writes
FILLING_PERCENT: Final = 80  # of the writes for which nothing is there: one that adds it instead
WRONG_PERCENT: Final = 10  # of the commands
LOOKS_PERCENT: Final = 25  # of the writes are followed by a look at their key; wrong calls always
# So are those whose replies tell nothing of where they put what.
LOOKED_AT: Final = frozenset({"LINSERT", "LREM", "LSET", "LTRIM", "SETRANGE", "ZADD", "GEOADD"})
# Of commands on strings, those that make sense for numbers, too; APPEND would make them long.
OF_ANY_STRING: Final = frozenset(
    {"GET", "SET", "MGET", "MSET", "MSETNX", "GETSET", "GETDEL", "GETEX", "SETEX", "PSETEX",
     "SETNX", "STRLEN"}
)  # fmt: skip
# In place of an argument of a wrong call.
JUNK: Final = ("x", "", "-1", "1.5", "99999999999999999999", "inf")
# Of commands that add to numbers, it may also be one after which nothing can be added.
HIGHEST: Final = "9223372036854775807"
# Times to live, and those of keys that may expire soon.
Times = Mapping[str, Sequence[str]]
LONG_TIMES: Final[Times] = {
    "seconds": ("1000", "100000", "100000", "-1"), "milliseconds": ("1000000", "100000000", "-1"),
}  # fmt: skip
SOON: Final[Times] = {
    "seconds": ("1", "2", "1000", "-1"), "milliseconds": ("50", "200", "600", "1000000", "-1"),
}  # fmt: skip
# The command that reads all of a value, by type.
WHOLE: Final[Mapping[str, Sequence[str]]] = {
    "string": ("GET",), "list": ("LRANGE", "0", "-1"), "hash": ("HGETALL",), "set": ("SMEMBERS",),
    "sorted-set": ("ZRANGE", "0", "-1", "WITHSCORES"), "stream": ("XRANGE", "-", "+"),
    "hyperloglog": ("GET",),
}  # fmt: skip


CHANGE: Final[Mapping[str, Sequence[str]]] = {
    "string": ("SETRANGE", "0", "7"), "list": ("RPUSH", "w"), "hash": ("HSET", "a", "7"),
    "set": ("SADD", "w"), "sorted-set": ("ZINCRBY", "1", "a"), "hyperloglog": ("PFADD", "w"),
    "stream": ("XTRIM", "MAXLEN", "3"),
}  # fmt: skip


# Commands whose effects are for the server to choose, or are not the same on all of them.
CHOOSING: Final = ("X", "PF", "SPOP")


# How often each command had an effect, by its name, and how often it gave an error, by
# `Drawer.outcome`.
Counts = Mapping[str, int]
ACCEPTED: Final = "accepted"  # the outcome of a wrong call that is no error
NO_COUNTS: Final[Counts] = {}


class Drawn(NamedTuple):
    """`look`: the key at which the client is to look afterwards."""

    words: list[Word]
    look: str | None


class Situation(NamedTuple):
    """What a client knows when it draws. `known`: the state of its keys, as far as the answers tell
    it. `times`: those to live, by the names of arguments. `counts`: of what has happened before."""

    known: Any
    keys: Keys
    time_ms: int
    times: Times
    counts: Counts


class Found(NamedTuple):
    """The words of a command. `kind`: of the keys that it uses; `effect`: whether it has one."""

    words: list[Word]
    kind: str
    effect: bool


class Drawer:
    """Draws commands that a model follows. `commands`: those of the server."""

    def __init__(
        self, model: Any, commands: Sequence[Documented], *, of_fields: bool = False
    ) -> None:
        """`of_fields`: the fields of hashes may expire soon, too."""
        self._model = model
        self._of_fields = of_fields
        commands = [each for each in commands if model.follows(each.words)]
        self._commands = {
            writes: [c for c in commands if c.writes is writes] for writes in (False, True)
        }
        by_name = {name_of(c): c for c in commands}
        self._adding = [by_name[name] for name in ADDING if name in by_name] or commands

    def draw(
        self, rng: random.Random, known: Any, names: Sequence[str], *,
        reads: bool, time_ms: int, times: Times, counts: Counts = NO_COUNTS,
    ) -> Drawn:  # fmt: skip
        """Return a command on these keys. For the arguments see `Situation`."""
        keys = Keys(names, lambda name: self._model.contents(known, name, time_ms))
        there = Situation(known, keys, time_ms, times, counts)
        wrong, looks = chance(rng, WRONG_PERCENT), chance(rng, LOOKS_PERCENT)
        some = [pick(rng, self._commands[not reads]) for _ in range(CANDIDATES)]
        command = some[0] if wrong else min(some, key=lambda c: counts.get(name_of(c), 0))
        if not reads and chance(rng, ADDING_PERCENT):
            command = pick(rng, self._adding)
        found = self._effective(command, rng, there)
        if found and not (found.effect or reads or wrong) and chance(rng, FILLING_PERCENT):
            command = pick(
                rng, [c for c in self._adding if found.kind in kinds_for(c)] or [command]
            )
            found = self._effective(command, rng, there, found.kind)
        if found is None or not (found.effect or self._understands(found.words, names)):
            return Drawn(["GET", names[0]] if reads else ["SET", names[0], "1"], None)
        words = found.words
        looks = wrong or command.words[0] in LOOKED_AT or (looks and not reads)
        named = self._model.keys_of(words) if looks else ()
        if wrong:
            words = self._wrong(words, len(command.words), rng, there)
            named = self._model.keys_of(words) or named  # it may be refused before it names any
        return Drawn(words, named[0] if named else None)

    def _understands(self, words: Sequence[Word], names: Sequence[str]) -> bool:
        """Return whether the model does. It tries many values, but which keys are named is all the
        same."""
        shape = freeze([A_KEY if word in names else word for word in words])
        return _is_understood(self._model.version, shape)

    def _effective(
        self, command: Documented, rng: random.Random, there: Situation, kind: str | None = None
    ) -> Found | None:
        """Return the command with arguments with which it has an effect, if some are found soon;
        None if the model never follows it. `kind`: of the keys to use, if not any that suit it."""
        spare = None
        if command.group == "hash" and not self._of_fields:
            there = there._replace(times=LONG_TIMES)
        for _ in range(TRIES):
            used = kind or pick(rng, kinds_for(command))
            words = draw(
                command, Arguments(command.words[0], there.keys, rng, used, times=there.times)
            )
            if self._model.may_follow(words, there.keys.names):
                if self._model.tried(there.known, words, there.time_ms).effect:
                    return Found(words, used, effect=True)
                spare = spare or Found(words, used, effect=False)
        return spare

    def _wrong(
        self, words: list[Word], first: int, rng: random.Random, there: Situation
    ) -> list[Word]:
        """Return the wrong call whose outcome was the rarest so far, of one of each way. `first`:
        the first argument."""
        start, rarest, found = int(rng.random() * len(WAYS)), (math.inf, False), words
        for way in WAYS[start:] + WAYS[:start]:
            call = self._spoilt(words, first, way, rng, there.keys)
            if call is not None:
                outcome = self.outcome(there.known, call, there.time_ms)
                rarity = there.counts.get(outcome, 0), outcome.endswith(ACCEPTED)
                if rarity == (0, False):
                    return call
                if rarity < rarest:
                    rarest, found = rarity, call
        return found

    def outcome(self, known: Any, words: Sequence[Word], time_ms: int) -> str:
        """Return the name under which the outcome of a wrong call is counted."""
        error = self._model.tried(known, words, time_ms).error
        return f"{self._model.name_of(words)}: {error or ACCEPTED}"

    def _spoilt(
        self, words: list[Word], first: int, way: str, rng: random.Random, keys: Keys
    ) -> list[Word] | None:
        """Return a call that is wrong in a way, None if the model does not follow any."""
        for _ in range(SPOILS):
            spoilt, share = list(words), rng.random()
            at = first + int(share * (len(words) - first))
            if way in (OTHER_TYPE, ABSENT):
                places = [i for i, word in enumerate(words) if i >= first and word in keys.names]
                if places:
                    place = places[int(share * len(places))]
                    others = keys.absent() if way == ABSENT else keys.unlike(words[place])
                    spoilt[place] = pick(rng, others or keys.names)
            elif way == TOO_FEW:
                del spoilt[at:]
            elif way == TOO_MANY:
                spoilt.append("x")
            elif at < len(words) and words[at] not in keys.names:
                junk = (*JUNK, HIGHEST) if "INCR" in words[0] or "DECR" in words[0] else JUNK
                spoilt[at] = pick(rng, JUNK[:3] if "BLOCK" in words or words[0][0] == "B" else junk)
            if spoilt != words and self._model.may_follow(spoilt, keys.names):
                return spoilt
        return None

    def look(self, known: Any, key: str, time_ms: int) -> list[Word]:
        """Return the command that reads all of a key."""
        held: Contents | None = self._model.contents(known, key, time_ms)
        if held is None:
            return ["TYPE", key]
        name, *more = WHOLE[held.kind]
        return [name, key, *more]

    def views(self, known: Any, key: str, time_ms: int) -> list[list[Word]]:
        """Return the commands that show all of a key: what it holds, its time to live, and what
        consumers have not acknowledged."""
        held: Contents | None = self._model.contents(known, key, time_ms)
        if held is None:
            return [["TYPE", key]]
        pending = [
            ["XREADGROUP", "GROUP", group.name, consumer, "STREAMS", key, "0"]
            for group in held.groups if group.pending for consumer in CONSUMERS
        ]  # fmt: skip
        return [self.look(known, key, time_ms), ["PTTL", key], *pending]

    def write(
        self, rng: random.Random, known: Any, names: Sequence[str], time_ms: int
    ) -> list[Word] | None:
        """Return a command that changes something, if one is found soon, without a choice of the
        server."""
        keys = Keys(names, lambda name: self._model.contents(known, name, time_ms))
        there = Situation(known, keys, time_ms, LONG_TIMES, NO_COUNTS)
        command = pick(
            rng, [c for c in self._commands[True] if not c.words[0].startswith(CHOOSING)]
        )
        found = self._effective(command, rng, there)
        return found.words if found is not None and found.effect else None

    def change(self, known: Any, key: str, time_ms: int) -> list[Word]:
        """Return a command that changes a key without changing its type."""
        held: Contents | None = self._model.contents(known, key, time_ms)
        name, *more = CHANGE["string" if held is None else held.kind]
        return [name, key, *more]


@lru_cache(20_000)  # over all runs of a hunt
def _is_understood(version: Hashable, words: Sequence[Word]) -> bool:
    return bool(load("harness.models", "redis")(version).understands(words, (A_KEY,)))


def name_of(command: Documented) -> str:
    return " ".join(command.words)


def kinds_for(command: Documented) -> Sequence[str]:
    """Return the kinds of keys that a command can use."""
    name, group = command.words[0], command.group
    if group == "string":
        if name in NUMERIC:
            return ("number",)
        if name == "LCS":
            return ("text",)
        return ("text", "payload", "number") if name in OF_ANY_STRING else ("text", "payload")
    if name.startswith("SORT"):
        return SORTED
    return (group,) if group in HOMES else tuple(HOMES)
