"""Selects random calls with a model: most have an effect, and some are extreme or invalid."""

import math
import random
import sys
from collections.abc import Hashable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.history.columns import freeze
from harness.plugins.fuzzers.commands.values import (
    ADDING_COMMANDS,
    KEYS_PER_KIND,
    Contents,
    KeyPool,
    ModelValues,
    TtlChoices,
    Word,
    to_word,
)
from harness.plugins.fuzzers.generation.arguments import Arguments
from harness.plugins.fuzzers.generation.docs import CommandDoc
from harness.plugins.fuzzers.generation.shapes import REPEATS, Shapes
from harness.plugins.fuzzers.generation.values import (
    CONSUMERS,
    STRING_KINDS,
    chance,
    kinds_for,
    pick,
)
from harness.redis.command_table import WHOLE_KEY_READS
from harness.redis.known_bugs import KnownBug
from harness.registry import load

# Of this many randomly sampled commands, the generator uses the one that has least often changed or
# returned data so far.
CANDIDATE_COMMANDS: Final = 6
# The ways to make a valid call invalid.
OTHER_TYPE, ABSENT_KEY, TOO_FEW_ARGUMENTS, TOO_MANY_ARGUMENTS, INVALID_VALUE = INVALID_KINDS = (
    "a key of another type",
    "an absent key",
    "too few words",
    "a word too many",
    "nonsense",
)
# How often to try one way of making a call invalid before giving up on that way.
CORRUPTION_ATTEMPTS: Final = 4
KEY_PLACEHOLDER: Final = "a key"
# How many random argument lists to try until the command changes or returns data.
EFFECT_ATTEMPTS: Final = 10
ADDING_PERCENT: Final = 25  # share of the writes that are chosen from the commands that add data
# Share of the writes that would change nothing which are replaced by a command that adds data.
REPLACE_INEFFECTIVE_PERCENT: Final = 80
# Share of the commands that get boundary values, and the probability of each such value in them.
BOUNDARY_PERCENT, BOUNDARY_SHARE = 20, 0.5
# Sets need several members and keys in order to overlap. A read of several streams usually fails,
# because one of them lacks the consumer group.
REPEATS_BY_GROUP: Final = {
    "set": (1, 2, 2, *[3] * 9),
    "sorted-set": (1, 2, 2, 3, 3, 5),
    "stream": (1, 1, 1, 2),
}
TIMEOUT_MS: Final = 10  # of blocking commands
INVALID_PERCENT: Final = 10  # share of all commands that are made invalid
# Share of the writes whose key is read next. After an invalid call, it is always read.
READ_BACK_PERCENT: Final = 25
# Writes whose key is always read next, because their replies do not show what they stored, or
# where.
ALWAYS_READ_BACK: Final = frozenset(
    {"LINSERT", "LREM", "LSET", "LTRIM", "SETRANGE", "ZADD", "GEOADD"}
)
# String commands that also suit numbers. APPEND is excluded, because it would make them too long.
ANY_STRING_COMMANDS: Final = frozenset(
    {
        "GET",
        "SET",
        "MGET",
        "MSET",
        "MSETNX",
        "GETSET",
        "GETDEL",
        "GETEX",
        "SETEX",
        "PSETEX",
        "SETNX",
        "STRLEN",
    }
)
# Replacements for an argument of an invalid call.
INVALID_ARGUMENTS: Final = ("x", "", "-1", "1.5", "99999999999999999999", "inf")
# With SHORT_TTLS, keys may expire during the run.
LONG_TTLS: Final[TtlChoices] = {
    "seconds": ("1000", "100000", "100000", "-1"),
    "milliseconds": ("1000000", "100000000", "-1"),
}
SHORT_TTLS: Final[TtlChoices] = {
    "seconds": ("1", "2", "1000", "-1"),
    "milliseconds": ("50", "200", "600", "1000000", "-1"),
}
# The command that reads a whole value, by the group in COMMAND DOCS.
READ_COMMANDS: Final[Mapping[str, Sequence[str]]] = {
    **WHOLE_KEY_READS,
    "sorted-set": WHOLE_KEY_READS["zset"],
    "hyperloglog": WHOLE_KEY_READS["string"],
}


# A command that modifies a value without changing its type, by type.
CHANGE_COMMANDS: Final[Mapping[str, Sequence[str]]] = {
    "string": ("SETRANGE", "0", "7"),
    "list": ("RPUSH", "w"),
    "hash": ("HSET", "a", "7"),
    "set": ("SADD", "w"),
    "sorted-set": ("ZINCRBY", "1", "a"),
    "hyperloglog": ("PFADD", "w"),
    "stream": ("XTRIM", "MAXLEN", "3"),
}


# The stages that fill an ordered collection, remove single elements, and then remove ranges across
# the gaps. Each stage has its commands, and the lengths of the collections to which they apply.
DRAINING_STAGES: Final = (
    (("RPUSH", "ZADD", "XADD"), range(4)),
    (("LREM", "ZREM", "XDEL"), range(3, sys.maxsize)),
    (("LTRIM", "ZREMRANGEBYSCORE", "XTRIM"), range(1, sys.maxsize)),
)
# For a command that needs a rare state, the commands that create this state, from last to first.
PREREQUISITES: Final = dict.fromkeys(
    ("XACK", "XGROUP DELCONSUMER"), ("XREADGROUP", "XGROUP CREATE", "XADD")
)
# Commands whose effects the server chooses, or that differ between servers.
NONDETERMINISTIC_PREFIXES: Final = ("X", "PF", "SPOP")


# How often each outcome occurred. The key is the name of a command that had an effect, or the
# result of `CommandGenerator.outcome` for an error.
OutcomeCounts = Mapping[str, int]
ACCEPTED: Final = "accepted"  # the outcome of an invalid call that returns no error
NO_COUNTS: Final[OutcomeCounts] = {}


class GeneratedCommand(NamedTuple):
    """A command, and the key to read back after it, if any."""

    words: list[Word]
    read_back: str | None


class GenerationContext(NamedTuple):
    """The information that a client has when it generates a command.

    Attributes:
        known: The model's state of the keys, as inferred from replies.
        times: The candidate TTLs, by argument name.
        counts: How often each outcome has occurred. Rare outcomes are preferred.
    """

    known: Any
    keys: KeyPool
    time_ms: int
    times: TtlChoices
    counts: OutcomeCounts


class CandidateCall(NamedTuple):
    """A command, its kind of keys (such as `list`), and whether it would change or return data."""

    words: list[Word]
    kind: str
    effect: bool


class CommandGenerator:
    """Generates random calls of the commands that the server has and the model supports."""

    def __init__(
        self,
        model: Any,
        commands: Sequence[CommandDoc],
        *,
        of_fields: bool = False,
        boundaries: bool = False,
        avoided: Sequence[KnownBug] = (),
    ) -> None:
        """Create a generator for `commands`.

        Args:
            of_fields: Whether hash fields may get short TTLs too.
            boundaries: Whether some calls get boundary values, even if they then have no effect.
            avoided: The bugs whose triggers are not generated, besides those of the model.
        """
        self._model = model
        self._expire_fields = of_fields
        self._boundaries = boundaries
        self._avoided = avoided
        # The prerequisites create pending entries, which only a read without NOACK does.
        self._prerequisites = {} if self._avoids(("XREADGROUP", "GROUP")) else PREREQUISITES
        commands = [
            c for c in commands if model.supports_name(c.words) and not self._avoids(c.words)
        ]
        self._commands = {
            writes: [c for c in commands if c.writes is writes] for writes in (False, True)
        }
        by_name = {name_of(c): c for c in commands}
        self._adding = [by_name[name] for name in ADDING_COMMANDS if name in by_name] or commands
        self._by_name = by_name

    def generate(
        self,
        rng: random.Random,
        known: Any,
        names: Sequence[str],
        *,
        reads: bool,
        time_ms: int,
        times: TtlChoices,
        counts: OutcomeCounts = NO_COUNTS,
    ) -> GeneratedCommand:
        """Generate a read or a write on the keys `names`.

        The arguments `known`, `times` and `counts` are described in `GenerationContext`.
        """
        keys = KeyPool(names, lambda name: self._model.contents(known, name, time_ms))
        context = GenerationContext(known, keys, time_ms, times, counts)
        is_invalid, reads_back = chance(rng, INVALID_PERCENT), chance(rng, READ_BACK_PERCENT)
        if not self._commands[not reads]:  # the server has no such command in this group
            return GeneratedCommand(["TYPE", names[0]], None)
        sample = [pick(rng, self._commands[not reads]) for _ in range(CANDIDATE_COMMANDS)]
        command = sample[0] if is_invalid else min(sample, key=lambda c: counts.get(name_of(c), 0))
        if not reads and chance(rng, ADDING_PERCENT):
            command = pick(rng, self._adding)
        elif self._boundaries and not is_invalid and chance(rng, BOUNDARY_PERCENT):
            for args, _ in self._calls(command, rng, context, boundary_share=BOUNDARY_SHARE):
                if self._is_understood(args, context):
                    return GeneratedCommand(args, None if reads else self._model.keys_of(args)[0])
        candidate = self._find_effective_call(command, rng, context)
        for prerequisite in map(self._by_name.get, self._prerequisites.get(name_of(command), ())):
            if prerequisite and candidate and not (candidate.effect or is_invalid):
                command = _without_options(prerequisite)  # NOACK or MAXLEN would undo the state
                candidate = self._find_effective_call(command, rng, context)
        # A write usually has no effect because its keys are empty, so add data of that kind.
        if (
            candidate
            and not (candidate.effect or reads or is_invalid)
            and chance(rng, REPLACE_INEFFECTIVE_PERCENT)
        ):
            command = pick(
                rng, [c for c in self._adding if candidate.kind in key_kinds_for(c)] or [command]
            )
            candidate = self._find_effective_call(command, rng, context, candidate.kind)
        if candidate is None or not (
            candidate.effect or self._model_supports(candidate.words, names)
        ):
            return GeneratedCommand(["GET", names[0]] if reads else ["SET", names[0], "1"], None)
        args = candidate.words
        reads_back = (
            is_invalid or command.words[0] in ALWAYS_READ_BACK or (reads_back and not reads)
        )
        named_keys = self._model.keys_of(args) if reads_back else ()
        if is_invalid:
            args = self._invalid_call(args, len(command.words), rng, context)
            named_keys = self._model.keys_of(args) or named_keys  # an invalid call may name no key
        return GeneratedCommand(args, named_keys[0] if named_keys else None)

    def _avoids(self, args: Sequence[Word]) -> bool:
        return any(
            bug.is_triggered_by(tuple(str(each).upper() for each in args))
            for bug in self._avoided
            if args[0] in bug.commands
        )

    def _may_send(self, args: Sequence[Word], names: Sequence[str]) -> bool:
        return self._model.may_support(args, names) and not self._avoids(args)

    def _is_understood(self, args: Sequence[Word], context: GenerationContext) -> bool:
        """Return whether the model knows all options of a call, which an effect proves cheaply."""
        has_effect: bool = self._model.dry_run(context.known, args, context.time_ms).effect
        return has_effect or self._model_supports(args, context.keys.names)

    def _model_supports(self, args: Sequence[Word], names: Sequence[str]) -> bool:
        """Return whether the model supports a command.

        The test is expensive and does not depend on the key names, so it is cached without them.
        """
        shape = freeze([KEY_PLACEHOLDER if arg in names else arg for arg in args])
        return _is_supported_by_model(self._model.version, shape)

    def _find_effective_call(
        self,
        command: CommandDoc,
        rng: random.Random,
        context: GenerationContext,
        kind: str | None = None,
    ) -> CandidateCall | None:
        """Search for arguments with which a command has an effect.

        Falls back to an ineffective call, or returns None if the model supports none of the
        attempts.

        Args:
            kind: The kind of keys to use; by default, any kind that suits the command.
        """
        fallback = None
        for args, key_kind in self._calls(command, rng, context, kind):
            if self._model.dry_run(context.known, args, context.time_ms).effect and (
                # Only the deletion of a consumer with pending entries shows in a reply.
                "DELCONSUMER" not in args or self._model.expected_reply(context.known, args, ())
            ):
                return CandidateCall(args, key_kind, effect=True)
            is_empty = not any(map(context.keys.contents_of, context.keys.of(key_kind)))
            if fallback and is_empty and fallback.kind == key_kind:
                break  # other arguments will hardly help without data
            fallback = fallback or CandidateCall(args, key_kind, effect=False)
        return fallback

    def _calls(
        self,
        command: CommandDoc,
        rng: random.Random,
        context: GenerationContext,
        kind: str | None = None,
        boundary_share: float = 0.0,
    ) -> Iterator[tuple[list[Word], str]]:
        """Yield a few calls that the model may support, each with its kind of keys.

        With a `boundary_share`, each call has at least one boundary value.
        """
        times = LONG_TTLS if command.group == "hash" and not self._expire_fields else context.times
        values = ModelValues(rng, self._model, context.keys, times)
        kinds, repeats = key_kinds_for(command), REPEATS_BY_GROUP.get(command.group, REPEATS)
        tried: list[list[bytes]] = []
        for _ in range(EFFECT_ATTEMPTS):
            values.boundary_share, values.boundary_count = boundary_share, 0
            key_kind, shape = kind or pick(rng, kinds), Shapes(rng, repeats).generate(command)
            call = Arguments(values, command, key_kind, shape).generate(TIMEOUT_MS)
            tried.append(call)
            if tried.count(call) > 2:
                return  # the command has few different calls
            if tried.count(call) == 1 and (values.boundary_count or not boundary_share):
                args = list(map(to_word, call))
                if self._may_send(args, context.keys.names):
                    yield args, key_kind

    def _invalid_call(
        self, args: list[Word], first: int, rng: random.Random, context: GenerationContext
    ) -> list[Word]:
        """Try each kind of invalid call, and return the call whose outcome is the rarest so far.

        `first` is the index of the first argument after the command name.
        """
        start, rarest, rarest_call = int(rng.random() * len(INVALID_KINDS)), (math.inf, False), args
        for invalid_kind in INVALID_KINDS[start:] + INVALID_KINDS[:start]:
            call = self._corrupt_call(args, first, invalid_kind, rng, context.keys)
            if call is not None:
                outcome = self.outcome(context.known, call, context.time_ms)
                rarity = context.counts.get(outcome, 0), outcome.endswith(ACCEPTED)
                if rarity == (0, False):
                    return call
                if rarity < rarest:
                    rarest, rarest_call = rarity, call
        return rarest_call

    def outcome(self, known: Any, args: Sequence[Word], time_ms: int) -> str:
        """Return a label for counting an invalid call: its command and its predicted error."""
        error = self._model.dry_run(known, args, time_ms).error
        return f"{self._model.name_of(args)}: {error or ACCEPTED}"

    def _corrupt_call(
        self, args: list[Word], first: int, invalid_kind: str, rng: random.Random, keys: KeyPool
    ) -> list[Word] | None:
        """Make a call invalid in the given way. Return None if the model supports no such call."""
        for _ in range(CORRUPTION_ATTEMPTS):
            corrupted, share = list(args), rng.random()
            at = first + int(share * (len(args) - first))
            if invalid_kind in (OTHER_TYPE, ABSENT_KEY):
                positions = [i for i, arg in enumerate(args) if i >= first and arg in keys.names]
                if positions:
                    position = positions[int(share * len(positions))]
                    others = (
                        keys.absent_keys()
                        if invalid_kind == ABSENT_KEY
                        else keys.keys_of_other_type(args[position])
                    )
                    corrupted[position] = pick(rng, others or keys.names)
            elif invalid_kind == TOO_FEW_ARGUMENTS:
                del corrupted[at:]
            elif invalid_kind == TOO_MANY_ARGUMENTS:
                corrupted.append("x")
            elif at < len(args) and args[at] not in keys.names:
                # Blocking commands get no huge numbers, which as a timeout would block the client.
                may_block = "BLOCK" in args or args[0][0] == "B"
                corrupted[at] = pick(rng, INVALID_ARGUMENTS[:3] if may_block else INVALID_ARGUMENTS)
            if corrupted != args and self._may_send(corrupted, keys.names):
                return corrupted
        return None

    def read_back(self, known: Any, key: str, time_ms: int) -> list[Word]:
        """Return the command that reads a key's whole value."""
        contents: Contents | None = self._model.contents(known, key, time_ms)
        if contents is None:
            return ["TYPE", key]
        name, *extra_args = READ_COMMANDS[contents.kind]
        return [name, key, *extra_args]

    def full_state_reads(self, known: Any, key: str, time_ms: int) -> list[list[Word]]:
        """Return the commands that show a key's full state: value, TTL and pending entries."""
        contents: Contents | None = self._model.contents(known, key, time_ms)
        if contents is None:
            return [["TYPE", key]]
        pending = [
            ["XREADGROUP", "GROUP", group.name, consumer.decode(), "STREAMS", key, "0"]
            for group in contents.groups
            if group.pending
            for consumer in dict.fromkeys(CONSUMERS)
        ]
        reads = [self.read_back(known, key, time_ms), ["PTTL", key], *pending]
        return [args for args in reads if not self._avoids(args)]

    def effective_write(
        self, rng: random.Random, known: Any, names: Sequence[str], time_ms: int
    ) -> list[Word] | None:
        """Return a deterministic write that has an effect, or None if none is found quickly."""
        keys = KeyPool(names, lambda name: self._model.contents(known, name, time_ms))
        context = GenerationContext(known, keys, time_ms, LONG_TTLS, NO_COUNTS)
        command = pick(
            rng,
            [
                c
                for c in self._commands[True]
                if not c.words[0].startswith(NONDETERMINISTIC_PREFIXES)
            ],
        )
        found = self._find_effective_call(command, rng, context)
        return found.words if found is not None and found.effect else None

    def draining_write(
        self, rng: random.Random, known: Any, names: Sequence[str], time_ms: int, stage: int
    ) -> list[Word] | None:
        """Return a write for one of the `DRAINING_STAGES`, or None if no key needs a write."""
        keys = KeyPool(names, lambda name: self._model.contents(known, name, time_ms))
        command_names, lengths = DRAINING_STAGES[stage]
        candidates = []
        for command in filter(None, map(self._by_name.get, command_names)):
            key = keys.of(command.group)[0]
            if (contents.length if (contents := keys.contents_of(key)) else 0) in lengths:
                candidates.append((command, key))
        if not candidates:
            return None
        command, key = pick(rng, candidates)
        only_key = KeyPool([key] * len(names), keys.contents_of)
        context = GenerationContext(known, only_key, time_ms, LONG_TTLS, NO_COUNTS)
        found = self._find_effective_call(command, rng, context)
        return found.words if found is not None and found.effect else None

    def modifying_command(self, known: Any, key: str, time_ms: int) -> list[Word]:
        """Return a command that changes a key without changing its type."""
        contents: Contents | None = self._model.contents(known, key, time_ms)
        name, *extra_args = CHANGE_COMMANDS["string" if contents is None else contents.kind]
        return [name, key, *extra_args]


@lru_cache(20_000)  # The cache is shared by all runs of a fuzzing campaign.
def _is_supported_by_model(version: Hashable, args: Sequence[Word]) -> bool:
    return bool(load("harness.models", "redis")(version).can_check(args, (KEY_PLACEHOLDER,)))


def _without_options(command: CommandDoc) -> CommandDoc:
    required = (each for each in command.arguments if "optional" not in each.flags)
    return replace(command, arguments=tuple(required))


def name_of(command: CommandDoc) -> str:
    return " ".join(command.words)


def key_kinds_for(command: CommandDoc) -> Sequence[str]:
    """Return the kinds of data, such as `number` or `list`, whose keys a command can use."""
    name, kinds = command.words[0], kinds_for(command)
    if name == "SETRANGE":  # LCS takes quadratic time, so the keys of the kind `string` stay short
        return ("bitmap", "payload")
    if kinds == STRING_KINDS:
        return ("string", "payload", *(["number"] if name in ANY_STRING_COMMANDS else []))
    return kinds if kinds[0] in KEYS_PER_KIND else tuple(KEYS_PER_KIND)
