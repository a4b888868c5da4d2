"""Send random commands generated from COMMAND DOCS, and check the replies against a model. The
model follows the server's version.

AWS tests MemoryDB like this ("Amazon MemoryDB: A Fast and Durable Memory-First Cloud Database",
SIGMOD 2024, section 7): commands from the engine's specification with biased arguments, on few
keys of one slot, and every reply checked for linearizability.
"""

import random
from collections.abc import Mapping, Sequence
from functools import lru_cache, partial
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.generators import (
    AnyOf,
    Context,
    Generator,
    Nothing,
    On,
    Once,
    Step,
    invocation,
    phases,
)
from harness.history.columns import freeze
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import key_of, payload_of
from harness.plugins.fuzzers.commands.checker import (
    SILENT_COMMAND,
    LinearizableCommands,
    UnexplainedReplies,
    count_command_effects,
    error_in,
    generated_command_of,
)
from harness.plugins.fuzzers.commands.generator import (
    DRAINING_STAGES,
    LONG_TTLS,
    NO_COUNTS,
    SHORT_TTLS,
    CommandGenerator,
    OutcomeCounts,
)
from harness.plugins.fuzzers.commands.values import KEYS_PER_KIND
from harness.plugins.fuzzers.commands.watch import (
    NOT_EXECUTED_CODES,
    expiry_wait_s,
    generate_watched,
    send_watched,
)
from harness.plugins.fuzzers.generation.values import STRING_KINDS, chance, pick
from harness.plugins.fuzzers.known_triggers import avoidable_divergences
from harness.plugins.fuzzers.server_info import (
    expected_commands,
    has_aof_preamble,
    loop_ms,
    model_of,
    query_server,
    to_model_reply,
)
from harness.redis.bindings import log_claims
from harness.redis.client import (
    Form,
    RedisConnection,
    WrongReply,
    error_code,
    with_roles,
)
from harness.redis.client.support import is_declared_definite, is_missing
from harness.redis.command_table import blocking_wait_s, changed_data
from harness.redis.known_bugs import KnownBug
from harness.redis.requirements import WATCHING, UsesCommands
from harness.workloads.base import WorkloadOptions, retry_until_ok
from harness.workloads.keyed import KeyedWorkload

WORKERS_PER_GROUP = 4
OPERATIONS_PER_GROUP = 400
# The number of operations on a key group whose hash fields have short TTLs.
OPERATIONS_PER_FIELD_TTL_GROUP = 100
# A group ends with the `DRAINING_STAGES`. Elsewhere, additions soon erase the states that several
# removals in a row produce. At the end, these states remain for replication and restarts.
OPERATIONS_PER_STAGE = 14
KEYS_PER_GROUP = sum(KEYS_PER_KIND.values())
# The number of string keys, which come first in each group of keys.
STRING_KEYS = sum(KEYS_PER_KIND[kind] for kind in STRING_KINDS)
READS_PERCENT = 40
SHORT_TTL_GROUP_PERIOD = 2  # one in this many key groups has short TTLs on its keys
# One in this many key groups has short TTLs on hash fields, if the server supports them.
FIELD_TTL_GROUP_PERIOD = 4
# One in this many key groups spans several slots, unless the server is a cluster.
MULTI_SLOT_GROUP_PERIOD = 3
# Commands that carry an expiry time to another key, which the model does not support with short
# TTLs.
TTL_COPYING_COMMANDS = frozenset(
    {"COPY", "RENAME", "RENAMENX", "SORT", "GEORADIUS", "GEORADIUSBYMEMBER"}
)
# PFCOUNT caches its result in the key, so it counts as a write.
CACHING_COMMAND = "PFCOUNT"
SCRIPTS_PERCENT = 3
WATCHED_PERCENT = 3
# After a failover, the share of operations that read the keys again to detect lost data.
STATE_READS_PERCENT = 60
IN_FLIGHT_PERCENT = 70  # chance of reading a key with a write in flight, if there is one
FINAL_GROUPS = 4  # At the end of a run, this many of the newest groups of keys are read in full.
# Each script reads the undeclared key ARGV[1]. COPY_SCRIPT also copies its value to KEYS[1].
NO_STRING_REPLY = "nothing"
COPY_SCRIPT = (
    "local v = redis.pcall('GET', ARGV[1]) if type(v) == 'string' then "
    f"redis.call('SET', KEYS[1], v) return v end return '{NO_STRING_REPLY}'"
)
SCRIPTS = (
    "local v = redis.pcall('GET', ARGV[1]) "
    f"return type(v) == 'string' and v or '{NO_STRING_REPLY}'",
    COPY_SCRIPT,
    "return redis.call('EXISTS', KEYS[1], ARGV[1])",
)


class RandomCommands(msgspec.Struct, frozen=True):
    """Generates random commands on one group of keys at a time: `group`, `group` + `stride`, ...

    Each operation consumes exactly one random number, which seeds all its choices.

    Attributes:
        left: The number of operations that remain for this group.
        known: The model's state of the group's keys, as inferred from replies.
        looks: By worker, the index of the key to read back next. None while that read is in flight,
            so that a failed read-back does not trigger another.
        counts: How often each outcome has occurred, in all groups. Rare outcomes are preferred.
        node: The node that replied last.
        views: After a failover, the remaining commands that re-read the state of all keys.
        under_way: By worker, the keys of its write in flight. Other workers prefer to read these
            keys, because no read may expose a write before it is durable.
    """

    workload: CommandsWorkload
    group: int
    stride: int
    left: int
    known: Any
    looks: Mapping[int, int | None] = {}
    counts: OutcomeCounts = NO_COUNTS
    node: str | None = None
    views: tuple[Sequence[Any], ...] = ()
    under_way: Mapping[int, Sequence[int]] = {}

    def next(self, ctx: Context, /) -> Step:
        key_to_read = self.looks.get(ctx.worker)
        if self.left <= 0 and key_to_read is None:
            return self._for_group(self.group + self.stride).next(ctx)
        rng = random.Random(ctx.rng.getrandbits(64))
        if self.views and key_to_read is None and chance(rng, STATE_READS_PERCENT):
            at = int(rng.random() * len(self.views))
            remaining = self.views[:at] + self.views[at + 1 :]
            op = self.workload.state_read_invocation(ctx, self.group, self.views[at])
            return op, replace(self, left=self.left - 1, views=remaining)
        written = [key for keys in self.under_way.values() for key in keys]
        if written and key_to_read is None and chance(rng, IN_FLIGHT_PERCENT):
            key_to_read = pick(rng, written)
        f, args, read_back = self.workload.generate_operation(
            rng, self.group, self.known, key_to_read, self.counts, left=self.left
        )
        read_backs = {w: k for w, k in self.looks.items() if w != ctx.worker}
        if read_back is not None or key_to_read is not None:
            read_backs[ctx.worker] = read_back
        op = invocation(ctx, f, [self.group, self.workload.invocation_value(self.group, f, args)])
        writes_in_flight = self.under_way
        if f == "write":
            writes_in_flight = {
                **writes_in_flight,
                ctx.worker: self.workload.key_indices_in(self.group, args),
            }
        return op, replace(self, left=self.left - 1, looks=read_backs, under_way=writes_in_flight)

    def _for_group(self, group: int) -> RandomCommands:
        left, known = self.workload.operations_per_group(group), self.workload.initial_state
        return replace(self, group=group, left=left, known=known, looks={}, views=(), under_way={})

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type != "invoke" and ctx.worker in self.under_way:
            others = {w: keys for w, keys in self.under_way.items() if w != ctx.worker}
            return replace(self, under_way=others).update(ctx, op)
        if op.type != "ok" or op.f not in OPERATION_KINDS or key_of(op) != self.group:
            return self
        state = self.workload.state_after(self.known, op)
        outcome, key_to_read = self.workload.outcome_of(op, self.known, state)
        read_backs, counts = self.looks, self.counts
        if outcome is not None:
            counts = {**counts, outcome: counts.get(outcome, 0) + 1}
        if key_to_read is not None and ctx.worker not in read_backs:
            read_backs = {**read_backs, ctx.worker: key_to_read}
        views = self.views
        # A reply from another node suggests a failover, which may have lost data.
        if op.node != self.node and self.node is not None and not views:
            views = tuple(self.workload.full_state_reads(self.group, state))
        return replace(
            self, known=state, looks=read_backs, counts=counts, node=op.node, views=views
        )


class SingleStateRead(msgspec.Struct, frozen=True):
    """Generates one of the commands that read the full state of a group's keys."""

    workload: CommandsWorkload
    group: int
    words: Sequence[Any]

    def next(self, ctx: Context, /) -> Step:
        return self.workload.state_read_invocation(ctx, self.group, self.words), Nothing()

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


OPERATION_KINDS = ("read", "write", "script", "watched")


class CommandsWorkload(KeyedWorkload, UsesCommands):
    """Checks that all replies are linearizable with respect to one server of the same version."""

    name = "commands"
    history_features = frozenset({"consumer-groups"})
    principal: Mapping[str, str] = {"linearizable": "Commands", "availability": "Availability"}
    reads = frozenset({"read"})
    blind = frozenset(OPERATION_KINDS)
    forms: Mapping[str, Form] = {"script": "plain-script", "watched": "exec"}
    minimum: Mapping[str, int] = {"read": 20, "write": 20}
    required_commands = "GET SET TYPE TIME"
    optional_commands = {"scripts": "EVAL EXISTS", "transactions with WATCH": f"{WATCHING} PTTL"}
    commands_by_kind = {"script": "EVAL EXISTS", "watched": f"{WATCHING} PTTL"}

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._group_states: dict[int, Any] = {}  # The model's latest state of each group of keys.
        self._model = model_of(options.target.answers_as or options.server)
        self._clock_offset_ms = 0.0  # the server's clock minus the event loop's
        self._scripts_percent = SCRIPTS_PERCENT
        self._allows_multi_slot_groups = False
        self._has_aof_preamble = True

    async def prepare(self, connection: RedisConnection) -> None:
        """Read the server's version, its clock and the documentation of its commands."""
        self._model, commands, clustered, self._clock_offset_ms = await query_server(
            connection, self.name, self.options.target.answers_as
        )
        # During slot migration, a script on a cluster may not find keys that it does not declare.
        if clustered and "fenced" not in self.options.promises:
            self._scripts_percent = 0
        self._allows_multi_slot_groups = not clustered
        is_original = not (self._model.is_engine or self.options.target.answers_as)
        if self.options.owned and is_original:  # only then are files reloaded
            self._has_aof_preamble = await has_aof_preamble(connection)
        create = partial(CommandGenerator, self._model, boundaries=True, avoided=self._divergences)
        self._generator = create(commands)
        self._expiring_generator = create(
            [c for c in commands if c.words[0] not in TTL_COPYING_COMMANDS]
        )
        self._field_generator = create([c for c in commands if c.group == "hash"], of_fields=True)

    @property
    def _divergences(self) -> list[KnownBug]:
        """The known bugs that would fail `copies` or `persistence`. The engine has none."""
        has_copies = self.options.owned or len(self.options.nodes) > 1
        if self._model.is_engine or not has_copies:
            return []
        return avoidable_divergences(self._model.version, has_preamble=self._has_aof_preamble)

    def other_commands(self) -> str:
        return expected_commands(self.options.target.answers_as)

    def notes(self) -> Sequence[str]:
        unjudged: Sequence[str] = self._model.unjudged
        return unjudged

    def time_ms(self) -> int:
        """Return an estimate of the server's Unix time in milliseconds."""
        return int(self._clock_offset_ms + loop_ms())

    # --- used by `RandomCommands`

    @property
    def initial_state(self) -> Any:
        """The model's initial state for a group of keys."""
        return self._model.init()

    def state_after(self, known: Any, op: Op) -> Any:
        """Return the model's state for a group of keys after a completed operation."""
        value: Any = freeze(payload_of(op))
        if op.f == "watched":  # it sets a TTL when it begins, and then waits for the expiry
            value = (*value[:3], *value[2:3])
        state = self._group_states[key_of(op)] = self._model.followed(known, op.f, value)
        return state

    def full_state_reads(self, group: int, known: Any) -> list[list[Any]]:
        """Return the commands that read everything about a group of keys, such as values and
        TTLs."""
        if self.has_field_ttls(group):
            return []
        time_ms = self.time_ms()
        return [
            args
            for name in self._key_names(group)
            for args in self._generator.full_state_reads(known, name, time_ms)
            if not is_missing(args, self.options.target.missing)
        ]

    def key_indices_in(self, group: int, args: Sequence[Any]) -> list[int]:
        """Return the indices of the keys that a command names."""
        return [at for at, name in enumerate(self._key_names(group)) if name in args]

    def state_read_invocation(self, ctx: Context, group: int, args: Sequence[Any]) -> Op:
        """Return the invocation of one of the commands that read the full state of a group's
        keys."""
        # XREADGROUP may change the consumer group, so it counts as a write.
        f = "write" if args[0] == "XREADGROUP" else "read"
        return invocation(ctx, f, [group, self.invocation_value(group, f, list(args))])

    def outcome_of(self, op: Op, before: Any, after: Any) -> tuple[str | None, int | None]:
        """Return a label for the statistics of outcomes, and the index of a key to read next.

        The label is the name of a command that changed or returned data, or the name with the
        error. Either result may be None. A key is read back after an error.

        Args:
            before: The model's state of the operation's group of keys before the operation.
            after: That state after the operation.
        """
        if op.f not in ("read", "write"):
            return None, None
        args, reply = generated_command_of(op)
        name = self._model.name_of(args)
        if error_in(reply):
            named = self._model.keys_of(args)
            key_index = self._key_names(key_of(op)).index(named[0]) if named else None
            return self._generator.outcome(before, args, self.time_ms()), key_index
        changed = name == SILENT_COMMAND and before != after
        return name if changed or self._model.had_effect(args, reply) else None, None

    def operations_per_group(self, group: int) -> int:
        return (
            OPERATIONS_PER_FIELD_TTL_GROUP if self.has_field_ttls(group) else OPERATIONS_PER_GROUP
        )

    def has_field_ttls(self, group: Any) -> bool:
        """Return whether the hash fields in a group of keys get short TTLs.

        A server may or may not return a field that has expired but is not yet deleted. So these
        groups are not checked for linearizability, only for replica divergence.
        """
        return group % FIELD_TTL_GROUP_PERIOD == FIELD_TTL_GROUP_PERIOD - 1 and bool(
            self._model.fields_expire
        )

    def generate_operation(
        self,
        rng: random.Random,
        group: int,
        known: Any,
        key_to_read: int | None,
        counts: OutcomeCounts = NO_COUNTS,
        *,
        left: int = OPERATIONS_PER_GROUP,
    ) -> tuple[str, list[Any], int | None]:
        """Return (kind of operation, command, index of the key to read back afterwards or None).

        Args:
            known: The model's state of the group's keys.
            key_to_read: The index of a key whose value must be read instead of a random command.
            left: The number of operations that remain for the group.
        """
        names, time_ms, may_expire = self._key_names(group), self.time_ms(), _has_short_ttls(group)
        if key_to_read is not None:
            args = self._generator.read_back(known, names[key_to_read], time_ms)
            return kind_of(args, reads=True), args, None
        share, reads = rng.random() * 100, chance(rng, self.options.reads_or(READS_PERCENT))
        stage = len(DRAINING_STAGES) - 1 - left // OPERATIONS_PER_STAGE
        if self.has_field_ttls(group):
            generated = self._field_generator.generate(
                rng, known, names, reads=reads, time_ms=time_ms, times=SHORT_TTLS, counts=counts
            )
        elif stage >= 0 and self.options.reads_or(READS_PERCENT) < 100:
            if write := self._generator.draining_write(rng, known, names, time_ms, stage):
                return "write", write, None
            reads = True
            generated = self._generator.generate(
                rng,
                known,
                names,
                reads=reads,
                time_ms=time_ms,
                times=LONG_TTLS,
                counts=counts,
            )
        elif share < self._scripts_percent:
            script, strings = pick(rng, SCRIPTS), names[:STRING_KEYS]
            return "script", ["EVAL", script, "1", pick(rng, strings), pick(rng, strings)], None
        elif share < self._scripts_percent + WATCHED_PERCENT:
            return (
                "watched",
                self._generate_watch_transaction(rng, known, names, time_ms, may_expire=may_expire),
                None,
            )
        else:
            generated = (self._expiring_generator if may_expire else self._generator).generate(
                rng,
                known,
                names,
                reads=reads,
                time_ms=time_ms,
                times=SHORT_TTLS if may_expire else LONG_TTLS,
                counts=counts,
            )
        read_back_index = None if generated.read_back is None else names.index(generated.read_back)
        return kind_of(generated.words, reads=reads), generated.words, read_back_index

    def _generate_watch_transaction(
        self,
        rng: random.Random,
        known: Any,
        names: Sequence[str],
        time_ms: int,
        *,
        may_expire: bool,
    ) -> list[Any]:
        """Return a WATCH transaction, preferably on a key that exists."""
        key = pick(rng, [k for k in names if self._model.contents(known, k, time_ms)] or names)
        write = None if may_expire else self._generator.effective_write(rng, known, names, time_ms)
        if write is not None:
            key = pick(rng, self._model.keys_of(write))
        read = self._generator.read_back(known, key, time_ms)
        change = self._generator.modifying_command(known, key, time_ms)
        steps = generate_watched(rng, key, read, change, write, may_expire=may_expire)
        if len(set(self._model.keys_of(steps[2]))) > 1:
            # The model treats the command before MULTI and the transaction as one atomic step, but
            # WATCH guards only one key. Other clients may see that command's effect on other keys
            # before EXEC, so the transaction must be a read.
            steps[3] = ["TYPE", key]
        return steps

    def invocation_value(self, group: int, f: str, words: list[Any]) -> list[Any]:
        """Return the value of an invocation, with the current time if the command depends on it."""
        timed = _has_short_ttls(group) or f == "watched" or self._model.needs_time(words)
        return [words, None, self.time_ms(), None] if timed else [words, None]

    def asked_now(self, f: str, value: list[Any], /) -> list[Any]:
        """Return the value of an earlier invocation, updated to the current time."""
        group, (args, *_) = value
        return [group, self.invocation_value(group, f, args)]

    # --- the workload

    def generator(self) -> Generator:
        groups = max(1, self.options.concurrency // WORKERS_PER_GROUP)
        parts = []
        for first in range(groups):
            workers = sum(1 << w for w in range(first, self.options.concurrency, groups))
            left = self.operations_per_group(first)
            parts.append(On(workers, RandomCommands(self, first, groups, left, self.initial_state)))
        return self.supported(AnyOf(tuple(parts)))

    def substitute(self, op: Op) -> Op:
        """Replace a script, a transaction or a read-back that needs a missing command by TYPE."""
        group, (args, *_) = op.value
        sent = args[2:] if op.f == "watched" else [args]
        if self.can_send(op.f) and not any(
            is_missing(c, self.options.target.missing) for c in sent
        ):
            return op
        key = self._key_names(group)[min(self.key_indices_in(group, args), default=0)]
        value = self.invocation_value(group, "read", ["TYPE", key])
        return replace(op, f="read", value=[group, value])

    def _key_names(self, group: int) -> tuple[str, ...]:
        """Return the keys of a group. They usually share a slot; see `MULTI_SLOT_GROUP_PERIOD`."""
        spans_slots = (
            self._allows_multi_slot_groups
            and group % MULTI_SLOT_GROUP_PERIOD == MULTI_SLOT_GROUP_PERIOD - 1
        )
        tag = f"{group}:" if spans_slots else f"{{{group}}}"
        return _numbered_keys(self.options.prefix + tag)

    def final(self) -> Generator | None:
        """Read the type of every key, and the full state of the newest groups of keys."""
        final_reads = [
            retry_until_ok(
                lambda group=group, name=name: Once(  # type: ignore[misc]
                    "read", [group, [["TYPE", name], None]]
                )
            )
            for group in sorted(self.used)
            for name in self._key_names(group)
        ]
        newest = [
            group for group in sorted(self.used)[-FINAL_GROUPS:] if group in self._group_states
        ]
        final_reads += [
            retry_until_ok(lambda group=group, words=args: SingleStateRead(self, group, words))  # type: ignore[misc]
            for group in newest
            for args in self.full_state_reads(group, self._group_states[group])
        ]
        return On(1, phases(*final_reads))

    def claims(self) -> dict[str, Checker]:
        self._model.by_arguments = SCRIPTS
        linearizable = LinearizableCommands(self._model, self.has_field_ttls, self._divergences)
        return {
            "linearizable": linearizable,
            "unlike-the-model": UnexplainedReplies(linearizable),
            **log_claims(self, self.options),
        }

    def keys_of(self, op: Op) -> list[str]:
        return list(self._key_names(key_of(op)))

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        group, (args, _, *times) = op.value
        reply: Any
        if op.f == "watched":
            reply, role = await send_watched(connection, args, self._model.bytes_of)
            wrote = True
        else:
            (reply,), role = await with_roles(connection, [*map(self._model.bytes_of, args)])
            if isinstance(reply, Exception):
                if error_code(reply) in NOT_EXECUTED_CODES or is_declared_definite(
                    connection, reply
                ):
                    raise reply
                if "wrong number of arguments" in str(reply):
                    # Record no role, because replicas too reject a wrong number of arguments.
                    role = None
            wrote = op.f == "write" and args[0] != CACHING_COMMAND
            wrote = wrote or (
                op.f == "script" and args[1] == COPY_SCRIPT and reply != NO_STRING_REPLY
            )
        try:
            seen = [args, self._model.reply_to(op.f, args, to_model_reply(reply))]
        except (ValueError, TypeError, LookupError) as e:
            raise WrongReply(args[0], reply, "a reply of the type that this command returns") from e
        if times:
            seen += [times[0], self.time_ms() + 1]
        # A write was executed by a primary, whatever role the node has now.
        return op.completed("ok", value=[group, seen], role=None if wrote else role)

    def had_effect(self, recorded: Recorded, /) -> Mapping[str, int]:
        """Count, for each command, the calls that changed data or returned existing data."""
        return count_command_effects(recorded, self._model)

    def wrote(self, op: Op) -> bool | None:
        args, reply = generated_command_of(op)
        if op.f in ("read", "watched"):
            return False if op.f == "read" else None
        return changed_data(args, reply) or None

    def intended_wait_s(self, op: Op, /) -> float:
        _, (args, *_) = op.value
        return expiry_wait_s(args) if op.f == "watched" else blocking_wait_s(args)


@lru_cache
def _numbered_keys(prefix: str) -> tuple[str, ...]:
    return tuple(f"{prefix}{k}" for k in range(KEYS_PER_GROUP))


def _has_short_ttls(group: int) -> bool:
    """Return whether the keys of a group may expire soon."""
    return group % SHORT_TTL_GROUP_PERIOD == 1


def kind_of(args: Sequence[Any], *, reads: bool) -> str:
    """Return the kind of operation for a command. `reads` is its read-only flag in COMMAND."""
    return "read" if reads and args[0] != CACHING_COMMAND else "write"
