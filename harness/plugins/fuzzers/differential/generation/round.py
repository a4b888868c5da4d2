"""One round of swarm testing: a random subset of commands, options and values, on a few keys.

With all commands enabled, some commands keep undoing the state that other commands need. A small
subset repeats its commands often enough to reach rare states.
"""

import random
import re
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from harness.plugins.fuzzers.differential.generation.calls import (
    BLOCKING_PREFIXES,
    Calls,
    may_block,
)
from harness.plugins.fuzzers.differential.generation.grammar import ALLOW_LIST, DATA_GROUPS, Grammar
from harness.plugins.fuzzers.differential.generation.scope import Command, Exclusions, Scope, Step
from harness.plugins.fuzzers.differential.generation.seed_data import seed_commands
from harness.plugins.fuzzers.differential.generation.settings import choose_settings
from harness.plugins.fuzzers.differential.generation.values import RoundValues
from harness.plugins.fuzzers.generation import scripts
from harness.plugins.fuzzers.generation.docs import Argument, CommandDoc
from harness.plugins.fuzzers.generation.values import kinds_for, pick

# Kinds of data with more commands and more state get more rounds. The default weight is 2.
_KIND_WEIGHTS: Final = {"stream": 7, "sorted-set": 5, "set": 4, "hash": 4, "list": 4, "string": 3}
# For each group of commands that suits any data: the share of the rounds that use the group, and
# its weight in those rounds. The commands of the round's data types have a weight of 100 together.
_GROUP_MIX: Final = {
    "generic": (0.7, 30.0),
    "databases": (1.0, 8.0),
    "flushes": (0.15, 1.5),
    "persistence": (0.1, 1.0),
    "keyspace": (0.25, 6.0),
    "scripts": (0.1, 4.0),
    "functions": (0.2, 12.0),
}
# Some rounds only remove seed data, because any addition hides a wrongly emptied key or node.
_REMOVAL: Final = re.compile(r"DEL|REM|TRIM|POP")
_WRITE_WEIGHT: Final = 3  # relative to a read
# Reads whose replies depend on the data alone: not on time, chance, encodings or hash order.
_DETERMINISTIC_READS: Final = frozenset(
    {"GET", "MGET", "STRLEN", "GETRANGE", "GETBIT", "BITCOUNT", "BITPOS", "BITFIELD_RO", "EXISTS",
     "TYPE", "LLEN", "LRANGE", "LINDEX", "LPOS", "HGET", "HMGET", "HLEN", "HEXISTS", "HSTRLEN",
     "SCARD", "SISMEMBER", "SMISMEMBER", "SINTERCARD", "ZCARD", "ZCOUNT", "ZLEXCOUNT",
     "ZRANGEBYLEX", "ZINTERCARD", "XLEN", "XRANGE", "XREVRANGE"}
)  # fmt: skip
_BLOCKED_CLIENT_TIMEOUT_MS: Final = 200
_MAX_DUMPS, _MAX_DUMP_BYTES = 8, 20_000
_ATTEMPTS: Final = 20
_MAX_MISSES: Final = 3  # then a key is presumably absent or of another type
_STREAM_ID: Final = re.compile(rb"(\d+)-(\d+)")


class SignalCase(NamedTuple):
    """A write, and the command of a client that blocks before it; `blocked` may be empty."""

    setup: Step
    blocked: Command
    write: Step


class Round:
    """Generates the commands of one round, for one connection that starts in database 0.

    The commands depend only on the arguments and on the observed replies. `now_ms` is always the
    server's Unix time.

    Attributes:
        keys: Every key that the round can write, in any database.
        settings: The configuration to apply to all nodes before the round.
        protocol: The RESP version that the connection should use.
        database: The connection's database after the steps generated so far.
    """

    def __init__(
        self, grammar: Grammar, rng: random.Random, scope: Scope, kinds: Sequence[str] = ()
    ) -> None:
        self._rng = rng
        self._scope = scope
        self._dumps = grammar.dumps
        self._names = {name.partition(" ")[0].encode() for name in grammar.names}
        foreign = ["COPY DB"] if not scope.owned else []
        self._excluded = Exclusions((*scope.excluded, *grammar.missing, *foreign))
        commands = grammar.keyed + grammar.privileged if scope.owned else grammar.keyed
        self._values = values = RoundValues(rng, scope, kinds or _choose_kinds(rng, commands))
        self._calls = Calls(values, grammar.dumps)
        self._kind_of = {key: kind for kind, keys in values.keys.items() for key in keys}
        self.keys = tuple(self._kind_of)
        self.settings = choose_settings(rng) if scope.owned else {}
        self.protocol = rng.choice((2, 2, 3))
        self.database = 0
        self._misses = dict.fromkeys(self.keys, 0)  # consecutive replies that are errors or empty
        self._typed = [each for each in commands if {*values.kinds} & {*kinds_for(each)}]
        self._untyped_writes = [
            each
            for each in commands
            if each.group in ("databases", "flushes") or (each.group == "generic" and each.writes)
        ]
        self._commands: list[CommandDoc] = []
        self._cumulative_weights: list[float] = []
        removals = [each for each in self._typed if _REMOVAL.search(each.words[0])]
        self._enable(removals if removals and rng.random() < 0.15 else self._typed, 100)
        for group, (share, weight) in _GROUP_MIX.items():
            if rng.random() < share and (group != "databases" or values.databases > 1):
                self._enable([each for each in commands if each.group == group], weight)
        enabled = {each.words[0] for each in self._commands}
        self._uses_functions = "FUNCTION" in enabled
        self._uses_dumps = not enabled.isdisjoint(("RESTORE", "RESTORE-ASKING"))
        self._step_weights: dict[Callable[[], Step], float] = {
            self._single: 100,
            self._refill: rng.choice((1, 3, 8)),
            self._on_absent_key: rng.choice((0, 0, 3, 20)),
            self._extract_keys: rng.choice((0, 0, 3)) * scope.owned,
            self._transaction: rng.choice((0, 0, 3, 15)),
            self._script: 10 if self._uses_functions else rng.choice((0, 0, 3, 15)),
            self._select: 3 if values.databases > 1 else 0,
            self._expire_lazily: rng.choice((0, 2) if values.short_ttls else (0, 0)),
            self._dump: 3 if self._uses_dumps or self._uses_functions else 0,
        }
        self._ttl_share = rng.choice((0.0, 0.3, 0.9))

    def _enable(self, commands: Sequence[CommandDoc], total_weight: float) -> None:
        """Enable a random subset of `commands`. A command's weight grows with its options."""
        share = self._rng.choice((0.2, 0.4, 0.7, 1.0))
        count = min(len(commands), max(2, round(share * len(commands))))
        chosen = self._rng.sample(commands, count)
        write_weight = 1 if self._scope.dense else _WRITE_WEIGHT
        weights = [
            (write_weight if each.writes else 1) * (4 + _count_options(each.arguments))
            for each in chosen
        ]
        scale, cumulative = total_weight / max(1, sum(weights)), self._cumulative_weights
        self._commands += chosen
        for weight in weights:
            cumulative.append((cumulative[-1] if cumulative else 0) + weight * scale)

    def setup(self, now_ms: int) -> list[Step]:
        """Return the steps that fill most of the round's keys."""
        self._values.now_ms = now_ms
        commands: list[Command] = []
        for key in self.keys:
            if self._rng.random() < 0.85:
                commands += self._seed(key)
                if self._uses_dumps:
                    commands.append((b"DUMP", key))
        if self._uses_functions:
            for name in scripts.LIBRARIES[:2]:
                code = scripts.library_code(self._rng, name)
                commands += (b"FUNCTION", b"LOAD", b"REPLACE", code), (b"FUNCTION", b"DUMP")
        return [(command,) for command in commands if self._allows(command)]

    def steps(self, count: int, now_ms: int) -> list[Step]:
        """Return `count` random steps, or fewer if the scope excludes nearly all of them."""
        self._values.now_ms = now_ms
        builders, weights = list(self._step_weights), list(self._step_weights.values())
        exhausted = [key for key, misses in self._misses.items() if misses >= _MAX_MISSES]
        steps = [step for key in exhausted if (step := self._reseed(key))][: count // 2]
        for _ in range(_ATTEMPTS):
            for build in self._rng.choices(builders, weights, k=count - len(steps)):
                if (step := build()) and all(map(self._allows, step)):
                    steps.append(step)
            if len(steps) == count:
                break
        return steps

    def signal_cases(self, now_ms: int) -> list[SignalCase]:
        """Call every write that suits the first kind of data, more often if it has options."""
        rng, values = self._rng, self._values
        values.now_ms, values.databases = now_ms, min(2, self._scope.databases)
        values.sizes, self._ttl_share = values.sizes[:5], 0.5
        typed = [each for each in self._typed if each.writes and values.kinds[0] in kinds_for(each)]
        typed = [each for each in typed for _ in range(5 + _count_options(each.arguments))]
        # The other writes come last, because they destroy the state that the typed writes build.
        commands = rng.sample(typed, len(typed)) + self._untyped_writes * 2
        seeds = [SignalCase((), (), tuple(step)) for key in self.keys if (step := self._seed(key))]
        cases = (self._signal_case(each, now_ms) for each in commands)
        return seeds + [each for each in cases if each is not None]

    def _signal_case(self, command: CommandDoc, now_ms: int) -> SignalCase | None:
        # The round's own `Calls` omits some options altogether, but these cases must try them all.
        rng, call = self._rng, Calls(self._values, self._dumps).generate(command)
        if b"BLOCK" in call or not self._allows(call):
            return None
        keys = [each for each in call if each in self._kind_of] or [pick(rng, self.keys)]
        is_awaited = not may_block(call) and rng.random() < 0.2
        blocked = (self.blocked(now_ms) if is_awaited else None) or ()
        awaited = [each for each in blocked if each in self._kind_of]
        if awaited:
            renamed = {pick(rng, keys): awaited[0]}
            call, keys = tuple(renamed.get(a, a) for a in call), [renamed.get(k, k) for k in keys]
        setup: list[Command] = [(b"SELECT", b"0")]
        for key in keys:
            # New data can outdate an argument of the call, such as a stream id.
            if may_block(call) or rng.random() < (0.4 if command in self._typed else 0.8):
                setup += self._seed(key)
            elif rng.random() < (0.5 if self._scope.dense else 0.15):
                setup.append((b"DEL", key))
        for key in awaited:
            if b"GROUP" in blocked:
                setup += (b"DEL", key), *self._seed(key), (b"XGROUP", b"SETID", key, b"g", b"$")
            else:
                setup.append((b"DEL", key))
        write = [call]
        if not may_block(call) and rng.random() < 0.15:
            write = [(b"EVAL", scripts.SCRIPTS[0], *scripts.script_arguments(write, self.keys))]
        if (command.group == "databases" or b"DB" in call) and rng.random() < 0.5:
            write[:0] = (b"SELECT", b"%d" % (self._values.databases - 1)), *self._seed(keys[0])
        if awaited and rng.random() < 0.4:  # replacing a value takes another path than creating it
            write.insert(0, (b"SET", awaited[0], b"0"))
        if not all(map(self._allows, write)):
            write = [call]
        return SignalCase(tuple(filter(self._allows, setup)), blocked, tuple(write))

    def reads(self, count: int, now_ms: int) -> list[Command]:
        """Return up to `count` reads to which nodes with equal data must reply equally."""
        self._values.now_ms = now_ms
        reads = [each for each in self._typed if each.words[0] in _DETERMINISTIC_READS]
        calls = [self._calls.generate(pick(self._rng, reads)) for _ in range(count) if reads]
        return list(filter(self._allows, calls))

    def blocked(self, now_ms: int) -> Command | None:
        """Return a blocking command for another connection, which later steps may wake up."""
        self._values.now_ms = now_ms
        prefixes = (*BLOCKING_PREFIXES, b"XREAD")
        commands = [each for each in self._typed if each.words[0].encode().startswith(prefixes)]
        for _ in range(_ATTEMPTS if commands else 0):
            call = self._calls.generate(pick(self._rng, commands), _BLOCKED_CLIENT_TIMEOUT_MS)
            if may_block(call) and self._allows(call):
                return call
        return None

    def observe(self, command: Command, reply: Any) -> None:
        """Learn payloads, stream ids and exhausted keys from a command's undecoded reply."""
        if len(command) < 2 or reply == b"QUEUED":
            return
        if (key := command[1]) in self._misses:
            is_miss = not reply or isinstance(reply, Exception)
            self._misses[key] = self._misses[key] + 1 if is_miss else 0
        if not isinstance(reply, bytes):
            return
        if command[0] == b"XADD" and (match := _STREAM_ID.fullmatch(reply)):
            self._values.add_stream_id(key, (int(match[1]), int(match[2])))
        elif b"DUMP" in command[:2] and len(reply) <= _MAX_DUMP_BYTES:
            dumps = self._dumps.setdefault(self._kind_of.get(key, "functions"), [])
            dumps.append(reply)
            del dumps[:-_MAX_DUMPS]

    def _allows(self, command: Command) -> bool:
        return command[0] in self._names and not self._excluded.has(command)

    def _random_calls(self, count: int) -> list[Command]:
        if not self._commands:
            return []
        commands = self._rng.choices(self._commands, cum_weights=self._cumulative_weights, k=count)
        return [self._calls.generate(command) for command in commands]

    def _seed(self, key: bytes) -> list[Command]:
        kind, size = self._kind_of[key], pick(self._rng, self._values.sizes)
        commands = seed_commands(self._values, kind, key, size)
        if not commands:  # one of a module's writes presumably creates its data type
            writes = [each for each in self._typed if each.group == kind and each.writes]
            commands = [self._calls.generate(each) for each in writes * min(size, 3)]
        if self._rng.random() < self._ttl_share:
            commands.append((b"EXPIRE", key, b"100000"))
        if kind == "hash" and self._rng.random() < self._ttl_share:
            fields = self._values.members[:2]
            commands.append((b"HEXPIRE", key, b"100000", b"FIELDS", b"2", *fields))
        return list(filter(self._allows, commands))

    def _reseed(self, key: bytes) -> Step:
        """Refill a key, in half of the cases from scratch."""
        self._misses[key] = 0
        deletes = self._rng.random() < 0.5 and self._allows((b"DEL",))
        return *([(b"DEL", key)] if deletes else []), *self._seed(key)

    def _body(self) -> list[Command]:
        """Return the commands of a transaction or script. They end in the current database."""
        body = self._random_calls(pick(self._rng, (1, 1, 2, 3, 5)))
        if self._values.databases > 1 and self._rng.random() < 0.3:
            other = self._rng.randrange(self._values.databases)
            body.insert(self._rng.randint(0, len(body)), (b"SELECT", b"%d" % other))
            body.append((b"SELECT", b"%d" % self.database))
        return list(filter(self._allows, body))

    # --- the kinds of steps

    def _single(self) -> Step:
        """Return one command. A blocking command gets data or a transaction, to prevent a stall."""
        calls = self._random_calls(1)
        if not calls or not may_block(call := calls[0]):
            return tuple(calls)
        key = next(each for each in call if each in self._kind_of)
        if call[0] == b"XREAD" or call[0] == b"XREADGROUP" or self._rng.random() < 0.3:
            return (b"MULTI",), call, (b"EXEC",)
        return *seed_commands(self._values, self._kind_of[key], key, 1), call

    def _on_absent_key(self) -> Step:
        """Delete one of a command's keys first: creating a key takes another code path."""
        step = self._single()
        keys = [each for command in step for each in command if each in self._kind_of]
        return ((b"DEL", pick(self._rng, keys)), *step) if keys else step

    def _extract_keys(self) -> Step:
        """Run the second parser of a command, which serves cluster routing and ACLs."""
        subcommand = pick(self._rng, (b"GETKEYS", b"GETKEYSANDFLAGS"))
        return tuple((b"COMMAND", subcommand, *call) for call in self._random_calls(1))

    def _refill(self) -> Step:
        return self._reseed(pick(self._rng, self.keys))

    def _transaction(self) -> Step:
        rng, body = self._rng, self._body()
        before: list[Command] = []
        if rng.random() < 0.25:
            expires = self._values.short_ttls and rng.random() < 0.1
            before += self._expire_lazily() if expires else self._single()
            watch = (b"WATCH", pick(rng, self.keys), pick(rng, self.keys))
            # WATCH must not land in the transaction around a blocking command.
            before.insert(0 if (b"MULTI",) in before else rng.randint(0, len(before)), watch)
            if rng.random() < 0.1:
                before.append((b"UNWATCH",))
        if self._step_weights[self._script] and rng.random() < 0.2:
            body += self._script()
        return *before, (b"MULTI",), *body, (b"DISCARD" if rng.random() < 0.05 else b"EXEC",)

    def _script(self) -> Step:
        rng = self._rng
        arguments = scripts.script_arguments(self._body(), self.keys)
        suffix = b"_RO" if rng.random() < 0.1 else b""
        if self._uses_functions and rng.random() < 0.7:
            function = pick(rng, scripts.LIBRARIES[:2]) + pick(rng, (suffix.lower(), b""))
            return ((b"FCALL" + suffix, function, *arguments),)
        script = pick(rng, scripts.INVALID_SCRIPTS if rng.random() < 0.02 else scripts.SCRIPTS)
        if rng.random() < 0.7:
            return ((b"EVAL" + suffix, script, *arguments),)
        load = [(b"SCRIPT", b"LOAD", script)] if self._scope.owned and rng.random() < 0.8 else []
        return *load, (b"EVALSHA" + suffix, scripts.sha_of(script), *arguments)

    def _select(self) -> Step:
        if self._allows((b"SELECT",)):
            self.database = pick(self._rng, (0, 0, *range(self._values.databases)))
        return ((b"SELECT", b"%d" % self.database),)

    def _expire_lazily(self) -> Step:
        """Let keys or fields expire while the server is busy, so that the next steps find them."""
        commands: list[Command] = []
        for key in self._rng.sample(self.keys, (len(self.keys) + 1) // 2):
            fields = [pick(self._rng, self._values.members) for _ in range(2)]
            command: Command = (b"HPEXPIRE", key, b"1", b"FIELDS", b"2", *fields)
            if self._kind_of[key] != "hash" or not self._allows(command) or fields[0] == fields[1]:
                command = (b"PEXPIRE", key, b"1")
            commands.append(command)
        return *commands, (b"EVAL", scripts.DELAY_SCRIPT, b"1", self.keys[0])

    def _dump(self) -> Step:
        if self._uses_dumps:
            return ((b"DUMP", pick(self._rng, self.keys)),)
        return ((b"FUNCTION", b"DUMP"),)


def kinds_of(commands: Sequence[CommandDoc]) -> list[str]:
    """Return the kinds of data that commands operate on."""
    groups = {each.group for each in commands} - (ALLOW_LIST.keys() - DATA_GROUPS) - {"generic"}
    return sorted(groups | {"number"})


def _choose_kinds(rng: random.Random, commands: Sequence[CommandDoc]) -> list[str]:
    kinds = kinds_of(commands)
    weights = [_KIND_WEIGHTS.get(kind, 2) for kind in kinds]
    return sorted(set(rng.choices(kinds, weights, k=rng.choice((1, 1, 1, 2, 2, 3, 4)))))


def _count_options(arguments: Sequence[Argument]) -> int:
    return sum(("optional" in each.flags) + _count_options(each.arguments) for each in arguments)
