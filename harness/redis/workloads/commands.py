"""Send random commands generated from COMMAND DOCS, and check the replies against a model. The
model follows the server's version.

AWS tests MemoryDB like this ("Amazon MemoryDB: A Fast and Durable Memory-First Cloud Database",
SIGMOD 2024, section 7): commands from the engine's specification with biased arguments, on few
keys of one slot, and every reply checked for linearizability.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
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
from harness.redis.bindings import log_claims
from harness.redis.checkers.commands import (
    SILENT_COMMAND,
    LinearizableCommands,
    UnexplainedReplies,
    effects_of,
    error_in,
)
from harness.redis.client import (
    Form,
    RedisConnection,
    WrongReply,
    error_code,
    with_roles,
)
from harness.redis.workloads.command_arguments import HOMES, STRINGS, chance, pick
from harness.redis.workloads.command_generator import LONG_TIMES, NO_COUNTS, SOON, Counts, Drawer
from harness.redis.workloads.command_server import ask_server, loop_ms, model_of, plain_reply
from harness.redis.workloads.command_watch import ROUTING, draw_watched, send_watched
from harness.workloads.base import WorkloadOptions, try_again
from harness.workloads.keyed import KeyedWorkload

GROUP = 4  # workers per group of keys
OPERATIONS_A_GROUP = 400
FIELD_OPERATIONS = 100  # of a group whose fields expire soon
KEYS = sum(HOMES.values())
OF_STRINGS = sum(HOMES[kind] for kind in STRINGS)  # the first keys
READS_PERCENT = 40
EXPIRING_GROUPS = 2  # of so many groups the keys of one expire soon
FIELD_GROUPS = 4  # of so many the fields of one, where fields can expire
SPREAD_GROUPS = 3  # of so many the keys of one are of several slots, where the server allows it
# Commands that give a deadline to another key, which the model does not follow there.
MOVING = frozenset({"COPY", "RENAME", "RENAMENX", "SORT", "GEORADIUS", "GEORADIUSBYMEMBER"})
# It stores what it has counted, so that one of unknown outcome may have changed its key.
CACHING = "PFCOUNT"
SCRIPTS_PERCENT = 3
WATCHED_PERCENT = 3
VIEWS_PERCENT = 60  # of the operations look at what there was, after another node began to answer
UNDER_WAY_PERCENT = 70  # of them look at a key of a write that has no answer yet, if there is one
FINAL_GROUPS = 4  # the newest ones, all of whose keys are looked at in the end
# Each reads a key that it does not declare: ARGV[1]. The second one copies what it has read.
NOTHING = "nothing"
COPY = (
    "local v = redis.pcall('GET', ARGV[1]) if type(v) == 'string' then "
    f"redis.call('SET', KEYS[1], v) return v end return '{NOTHING}'"
)
SCRIPTS = (
    f"local v = redis.pcall('GET', ARGV[1]) return type(v) == 'string' and v or '{NOTHING}'",
    COPY,
    "return redis.call('EXISTS', KEYS[1], ARGV[1])",
)
# What always changes something if it is not refused.
ALWAYS_WRITE = frozenset(
    {"APPEND", "DECR", "DECRBY", "GETSET", "HINCRBY", "HINCRBYFLOAT", "HMSET", "HSET", "INCR",
     "INCRBY", "INCRBYFLOAT", "LPUSH", "MSET", "PSETEX", "RPUSH", "SETEX"}
)  # fmt: skip


class Commands(msgspec.Struct, frozen=True):
    """Random commands on the keys of one group after the other: `group`, then `group` + `stride`.

    `left`: how many operations this group still gets. `known`: the state of its keys, as far as the
    answers tell it. `looks`: by worker the index of the key that it reads next; None if it does so
    now, as a look that is refused is not followed by another one. `counts`: what has happened so
    far, in earlier groups, too; what is rare is drawn more. `node`: the last one that answered.
    `views`: commands that show all that the keys held when another node began to answer.
    `under_way`: by worker the keys of its write, until that ends: whatever the command, a read must
    not show it before it is safe. An operation draws one number, whatever is known: it is the seed
    of all that is chosen for it.
    """

    workload: CommandsWorkload
    group: int
    stride: int
    left: int
    known: Any
    looks: Mapping[int, int | None] = {}
    counts: Counts = NO_COUNTS
    node: str | None = None
    views: tuple[Sequence[Any], ...] = ()
    under_way: Mapping[int, Sequence[int]] = {}

    def next(self, ctx: Context, /) -> Step:
        asked = self.looks.get(ctx.worker)
        if self.left <= 0 and asked is None:
            return self._of(self.group + self.stride).next(ctx)
        rng = random.Random(ctx.rng.getrandbits(64))
        if self.views and asked is None and chance(rng, VIEWS_PERCENT):
            at = int(rng.random() * len(self.views))
            left = self.views[:at] + self.views[at + 1 :]
            op = self.workload.view(ctx, self.group, self.views[at])
            return op, replace(self, left=self.left - 1, views=left)
        written = [key for keys in self.under_way.values() for key in keys]
        if written and asked is None and chance(rng, UNDER_WAY_PERCENT):
            asked = pick(rng, written)
        f, words, look = self.workload.draw(
            rng, self.group, self.known, look=asked, counts=self.counts
        )
        looks = {w: k for w, k in self.looks.items() if w != ctx.worker}
        if look is not None or asked is not None:
            looks[ctx.worker] = look
        op = invocation(ctx, f, [self.group, self.workload.asked(self.group, f, words)])
        under_way = self.under_way
        if f == "write":
            under_way = {**under_way, ctx.worker: self.workload.named(self.group, words)}
        return op, replace(self, left=self.left - 1, looks=looks, under_way=under_way)

    def _of(self, group: int) -> Commands:
        left, known = self.workload.operations_of(group), self.workload.nothing
        return replace(self, group=group, left=left, known=known, looks={}, views=(), under_way={})

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type != "invoke" and ctx.worker in self.under_way:
            others = {w: keys for w, keys in self.under_way.items() if w != ctx.worker}
            return replace(self, under_way=others).update(ctx, op)
        if op.type != "ok" or op.f not in KINDS or op.value[0] != self.group:
            return self
        known = self.workload.followed(self.known, op)
        outcome, refused = self.workload.outcome_of(op, self.known, known)
        looks, counts = self.looks, self.counts
        if outcome is not None:
            counts = {**counts, outcome: counts.get(outcome, 0) + 1}
        if refused is not None and ctx.worker not in looks:
            looks = {**looks, ctx.worker: refused}
        views = self.views
        if op.node != self.node and self.node is not None and not views:
            views = tuple(self.workload.views(self.group, known))
        return replace(self, known=known, looks=looks, counts=counts, node=op.node, views=views)


class View(msgspec.Struct, frozen=True):
    """One command that shows a part of a group's keys, see `CommandsWorkload.views`."""

    workload: CommandsWorkload
    group: int
    words: Sequence[Any]

    def next(self, ctx: Context, /) -> Step:
        return self.workload.view(ctx, self.group, self.words), Nothing()

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


KINDS = ("read", "write", "script", "watched")


class CommandsWorkload(KeyedWorkload):
    """Claim: all replies are linearizable with respect to a single server of the same version."""

    name = "commands"
    reads = frozenset({"read"})
    blind = frozenset(KINDS)
    forms: Mapping[str, Form] = {"script": "plain-script", "watched": "exec"}
    minimum: Mapping[str, int] = {"read": 20, "write": 20}

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._known: dict[int, Any] = {}  # the last state of each group
        self._model = model_of(options.server)
        self._ahead_ms = 0.0  # of the server's clock, from the event loop's
        self._scripts_percent = SCRIPTS_PERCENT
        self._spreads = False

    async def prepare(self, connection: RedisConnection) -> None:
        """Read the server's version, its clock and the documentation of its commands."""
        self._model, every, clustered, self._ahead_ms = await ask_server(connection, self.name)
        # Where slots move, a cluster's scripts may not find keys that they don't declare.
        if clustered and "fenced" not in self.options.promises:
            self._scripts_percent = 0
        self._spreads = not clustered
        self._drawer = Drawer(self._model, every)
        self._of_expiring = Drawer(self._model, [c for c in every if c.words[0] not in MOVING])
        self._of_fields = Drawer(
            self._model, [c for c in every if c.group == "hash"], of_fields=True
        )

    def notes(self) -> Sequence[str]:
        unjudged: Sequence[str] = self._model.unjudged
        return unjudged

    def time_ms(self) -> int:
        """Return the server's time, in Unix milliseconds, as far as it is known."""
        return int(self._ahead_ms + loop_ms())

    # --- what `Commands` asks

    @property
    def nothing(self) -> Any:
        """The state of a group of which nothing is known."""
        return self._model.init()

    def followed(self, known: Any, op: Op) -> Any:
        """Return the state of a group after a completed operation, as far as it is known."""
        state = self._known[op.value[0]] = self._model.followed(known, op.f, freeze(op.value[1]))
        return state

    def views(self, group: int, known: Any) -> list[list[Any]]:
        """Return the commands that show all of a group's keys."""
        if self.is_of_fields(group):
            return []
        time_ms = self.time_ms()
        return [
            words
            for name in self._names(group)
            for words in self._drawer.views(known, name, time_ms)
        ]

    def named(self, group: int, words: Sequence[Any]) -> list[int]:
        """Return the indices of the keys that a command names."""
        return [at for at, name in enumerate(self._names(group)) if name in words]

    def view(self, ctx: Context, group: int, words: Sequence[Any]) -> Op:
        """Return the invocation of one of `views`."""
        f = "write" if words[0] == "XREADGROUP" else "read"
        return invocation(ctx, f, [group, self.asked(group, f, list(words))])

    def outcome_of(self, op: Op, before: Any, after: Any) -> tuple[str | None, int | None]:
        """Return (the name by which the outcome of a completed operation is counted, if it is; the
        index of the key that an error names, at which the client is to look). `before`, `after`:
        the state of its group."""
        if op.f not in ("read", "write"):
            return None, None
        words, seen = op.value[1][:2]
        name = self._model.name_of(words)
        if error_in(seen):
            named = self._model.keys_of(words)
            at = self._names(op.value[0]).index(named[0]) if named else None
            return self._drawer.outcome(before, words, self.time_ms()), at
        changed = name == SILENT_COMMAND and before != after
        return name if changed or self._model.had_effect(words, seen) else None, None

    def operations_of(self, group: int) -> int:
        return FIELD_OPERATIONS if self.is_of_fields(group) else OPERATIONS_A_GROUP

    def is_of_fields(self, group: Any) -> bool:
        """Return whether the fields of a group's hashes expire soon. Between its end and its
        deletion a server may show such a field or not, so these commands are not judged: what
        they leave on the nodes is compared."""
        return group % FIELD_GROUPS == FIELD_GROUPS - 1 and bool(self._model.fields_expire)

    def draw(
        self,
        rng: random.Random,
        group: int,
        known: Any,
        look: int | None,
        counts: Counts = NO_COUNTS,
    ) -> tuple[str, list[Any], int | None]:
        """Return (kind of operation, its words, the index of the key to look at afterwards, if it
        is to be). `look`: that of the client's last operation."""
        names, time_ms, soon = self._names(group), self.time_ms(), _expire(group)
        if look is not None:
            words = self._drawer.look(known, names[look], time_ms)
            return kind_of(words, reads=True), words, None
        share, reads = rng.random() * 100, chance(rng, self.options.reads_or(READS_PERCENT))
        if self.is_of_fields(group):
            drawn = self._of_fields.draw(
                rng, known, names, reads=reads, time_ms=time_ms, times=SOON, counts=counts
            )
        elif share < self._scripts_percent:
            script, strings = pick(rng, SCRIPTS), names[:OF_STRINGS]
            return "script", ["EVAL", script, "1", pick(rng, strings), pick(rng, strings)], None
        elif share < self._scripts_percent + WATCHED_PERCENT:
            return "watched", self._watched(rng, known, names, time_ms, soon=soon), None
        else:
            drawn = (self._of_expiring if soon else self._drawer).draw(
                rng, known, names, reads=reads, time_ms=time_ms,
                times=SOON if soon else LONG_TIMES, counts=counts,
            )  # fmt: skip
        after = None if drawn.look is None else names.index(drawn.look)
        return kind_of(drawn.words, reads=reads), drawn.words, after

    def _watched(
        self, rng: random.Random, known: Any, names: Sequence[str], time_ms: int, *, soon: bool
    ) -> list[Any]:
        """Return a transaction on a key that is watched, mostly one that exists."""
        key = pick(rng, [k for k in names if self._model.contents(known, k, time_ms)] or names)
        write = None if soon else self._drawer.write(rng, known, names, time_ms)
        if write is not None:
            key = pick(rng, self._model.keys_of(write))
        look = self._drawer.look(known, key, time_ms)
        change = self._drawer.change(known, key, time_ms)
        drawn = draw_watched(rng, key, look, change, write, soon=soon)
        if len(set(self._model.keys_of(drawn[2]))) > 1:
            # The model gives both commands one moment, but WATCH guards only one key: others may
            # see the first command's effect on the other keys before EXEC. A read fits that moment.
            drawn[3] = ["TYPE", key]
        return drawn

    def asked(self, group: int, f: str, words: list[Any]) -> list[Any]:
        """Return what an invocation asks: with the time, where it has an effect."""
        timed = _expire(group) or f == "watched" or self._model.needs_time(words)
        return [words, None, self.time_ms(), None] if timed else [words, None]

    def asked_now(self, f: str, value: list[Any], /) -> list[Any]:
        """Return what an earlier invocation asked, with the time that it is now."""
        group, (words, *_) = value
        return [group, self.asked(group, f, words)]

    # --- the workload

    def generator(self) -> Generator:
        groups = max(1, self.options.concurrency // GROUP)
        parts = []
        for first in range(groups):
            workers = sum(1 << w for w in range(first, self.options.concurrency, groups))
            left = self.operations_of(first)
            parts.append(On(workers, Commands(self, first, groups, left, self.nothing)))
        return AnyOf(tuple(parts))

    def _names(self, group: int) -> tuple[str, ...]:
        """Return the keys of a group: of one slot, or of several where the server allows it."""
        several = self._spreads and group % SPREAD_GROUPS == SPREAD_GROUPS - 1
        tag = f"{group}:" if several else f"{{{group}}}"
        return tuple(f"{self.options.prefix}{tag}{k}" for k in range(KEYS))

    def final(self) -> Generator | None:
        """Read the type of every key, and all of the keys of the newest groups."""
        tries = [
            try_again(
                lambda group=group, name=name: Once(  # type: ignore[misc]
                    "read", [group, [["TYPE", name], None]]
                )
            )
            for group in sorted(self.used)
            for name in self._names(group)
        ]
        newest = [group for group in sorted(self.used)[-FINAL_GROUPS:] if group in self._known]
        tries += [
            try_again(lambda group=group, words=words: View(self, group, words))  # type: ignore[misc]
            for group in newest
            for words in self.views(group, self._known[group])
        ]
        return On(1, phases(*tries))

    def claims(self) -> dict[str, Checker]:
        self._model.by_arguments = SCRIPTS
        linearizable = LinearizableCommands(self._model, self.is_of_fields)
        return {
            "linearizable": linearizable,
            "unlike-the-model": UnexplainedReplies(linearizable),
            **log_claims(self, self.options),
        }

    def keys_of(self, op: Op) -> list[str]:
        return list(self._names(op.value[0]))

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        group, (words, _, *times) = op.value
        reply: Any
        if op.f == "watched":
            reply, role = await send_watched(connection, words, self._model.bytes_of)
            wrote = True
        else:
            (reply,), role = await with_roles(connection, [*map(self._model.bytes_of, words)])
            if isinstance(reply, Exception):
                if error_code(reply) in ROUTING:
                    raise reply
                if "wrong number of arguments" in str(reply):
                    role = None  # any node says so, before it asks whether it may execute it
            wrote = op.f == "write" and words[0] != CACHING
            wrote = wrote or (op.f == "script" and words[1] == COPY and reply != NOTHING)
        try:
            seen = [words, self._model.reply_to(op.f, words, plain_reply(reply))]
        except (ValueError, TypeError, LookupError) as e:
            raise WrongReply(
                words[0], reply, "a reply of the type that this command returns"
            ) from e
        if times:
            seen += [times[0], self.time_ms() + 1]
        # What wrote was executed by a primary, whatever the node is by now.
        return op.completed("ok", value=[group, seen], role=None if wrote else role)

    def had_effect(self, recorded: Recorded, /) -> Mapping[str, int]:
        """Return how often each command returned something that absent keys would not give, or
        changed something."""
        return effects_of(recorded, self._model)

    def wrote(self, op: Op) -> bool | None:
        words, reply = op.value[1][:2]
        if op.f in ("read", "watched"):
            return False if op.f == "read" else None
        always = words[0] in ALWAYS_WRITE or (words[0] == "SET" and len(words) == 3)
        return True if always and not isinstance(reply, list | tuple) else None


def _expire(group: int) -> bool:
    """Return whether the keys of a group may expire soon."""
    return group % EXPIRING_GROUPS == 1


def kind_of(words: Sequence[Any], *, reads: bool) -> str:
    """Return the kind of operation that a command is. `reads`: COMMAND says that it only reads."""
    return "read" if reads and words[0] != CACHING else "write"
