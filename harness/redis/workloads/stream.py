"""Use streams as queues: add entries, and deliver them to the members of a consumer group.

What became of an entry is seen only by those who ask. So some are claimed by other consumers, and
acknowledged later, one after the other, and at any time somebody asks for whom one is pending.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.points import sometimes
from harness.redis.bindings.queue import (
    ABORTED,
    POP_TIMEOUT_S,
    RedisQueue,
    has_command,
    one_of_several,
)
from harness.redis.checkers.stream_deliveries import PendingEntries
from harness.redis.client import RedisConnection, WrongReply, error_code, replies, with_role
from harness.workloads.base import WorkloadOptions, effects_by_way

GROUP = "g"
FIELD = "v"
PENDING_MAX = 100_000  # more than a stream has entries
CONSUMERS = ("c0", "c1", "c2", "c3", "c4", "c5")  # which clients share
WITHOUT_ACKNOWLEDGING = CONSUMERS[1::2]
ACKNOWLEDGING = CONSUMERS[2::2]  # by XACK; what the first one got is claimed by these
PUSHES = ("XADD", "EXEC", "XADD", "EVAL", "XADD", "XADD", "EVAL", "EXEC", "XADD", "XADD", ABORTED)
CLAIMS = ("XCLAIM", "XAUTOCLAIM")
KEEPS_EVERY = 8  # of its entries, nobody claims one
LOOKS_PERCENT = 5  # of the operations ask for whom an entry is pending
NEXT_PERCENT = 8  # of them wait for the next entry, outside of the group
ASKED = 100  # about how many of those that were delivered last


class WithWhatFollows(msgspec.Struct, frozen=True):
    """The operations of another generator, after some of them another one on the same entry, which
    `follow` returns, and questions about entries. `waiting`: operations that follow; `delivered`:
    the last entries, each with its key. `next_percent`: the share of reads of the next entry."""

    inner: Generator
    follow: Callable[[Op], Op | None]
    next_percent: int = 0
    waiting: tuple[Op, ...] = ()
    delivered: tuple[tuple[int, int], ...] = ()

    def next(self, ctx: Context, /) -> Step:
        if self.waiting:
            op, *left = self.waiting
            return invocation(ctx, op.f, op.value, how=op.how), replace(self, waiting=tuple(left))
        if self.delivered and ctx.rng.randrange(100) < LOOKS_PERCENT:
            key, entry = self.delivered[ctx.rng.randrange(len(self.delivered))]
            return invocation(ctx, "look", [key, [entry, None, None]]), self
        if self.delivered and ctx.rng.randrange(100) < self.next_percent:
            key = self.delivered[-1][0] + ctx.rng.randrange(2)
            return invocation(ctx, "next", [key, None]), self
        step = self.inner.next(ctx)
        return step and (step[0], replace(self, inner=step[1]))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        made = replace(self, inner=self.inner.update(ctx, op))
        if op.type != "ok":
            return made
        if op.f == "pop" and op.value[1] is not None:
            made = replace(made, delivered=(*self.delivered[1 - ASKED :], tuple(op.value)))
        then = self.follow(op)
        return made if then is None else replace(made, waiting=(*self.waiting, then))


def what_follows(op: Op, claims: tuple[str, ...] = CLAIMS) -> Op | None:
    """Return the operation after another one on an entry, if there is one. What the first consumer
    got is claimed, some of it once more, and some of what was claimed is acknowledged."""
    if op.f == "pop" and op.value[1] is not None:
        key, entry = op.value
        if op.how in ACKNOWLEDGING:
            return Op(-1, 0, "invoke", 0, "ack", [key, entry])
        if op.how == CONSUMERS[0] and entry % KEEPS_EVERY:
            return _claim(key, entry, claims[entry % len(claims)], ACKNOWLEDGING[0])
    if op.f == "claim":
        key, (entry, consumer, _) = op.value
        if entry % 3 == 0:
            return Op(-1, 0, "invoke", 0, "ack", [key, entry])
        if entry % 3 == 1 and consumer == ACKNOWLEDGING[0]:
            return _claim(key, entry, claims[-1 - entry % len(claims)], ACKNOWLEDGING[1])
    return None


def _claim(key: int, entry: int, how: str, consumer: str) -> Op:
    return Op(-1, 0, "invoke", 0, "claim", [key, [entry, consumer, None]], how=how)


class Stream(RedisQueue):
    """Claims: additions and deliveries are linearizable; every acknowledged entry is delivered to
    the group exactly once, in order, or is still undelivered at the end; entries are pending from
    their delivery until they are acknowledged, for the consumer that got or claimed them last; who
    has waited longest is served first. Half of the consumers read with NOACK, some acknowledge
    later, and the entries of one are claimed by others."""

    name = "stream"
    reads = RedisQueue.reads | {"look", "next"}

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._ids: dict[int, str] = {}  # of delivered entries
        self._pending_ones: set[int] = set()  # of them, those that nobody acknowledged
        self._claims: tuple[str, ...] = CLAIMS

    async def prepare(self, connection: RedisConnection) -> None:
        """Ask whether there is XAUTOCLAIM, since Redis 6.2, and whether the server tells who
        waits."""
        if not await has_command(connection, "XAUTOCLAIM"):
            self._claims = CLAIMS[:1]
        if self.options.concern is None:
            await self._prepare_looks(connection)

    def generator(self) -> Generator:
        if self.options.exposes:
            return self._pushes_and_pops(PUSHES)
        follow = partial(what_follows, claims=self._claims)
        share = NEXT_PERCENT if self._looks else 0
        return WithWhatFollows(self._pushes_and_pops(PUSHES), follow, share)

    def ways(self) -> tuple[str, ...]:
        """Return the consumers, as one of which an entry is read."""
        return CONSUMERS

    def holder(self, way: str) -> str | None:
        """Return the consumer for which an entry is pending."""
        return way if way in CONSUMERS and way not in WITHOUT_ACKNOWLEDGING else None

    def claims(self) -> dict[str, Checker]:
        return {**super().claims(), "deliveries": PendingEntries(self.holder)}

    def _name(self, key: int) -> str:
        return f"{self.options.prefix}{{x{key}}}"

    def keys_of(self, op: Op) -> list[str]:
        return [self._name(op.value[0])]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "waiting":
            return op.completed("ok", value=[key, await self._who_waits(connection)])
        if op.f == "push":
            added = "XADD", name, "*", FIELD, self._values.stored(value)
            id = await self._add(connection, op, added)
            if not isinstance(id, str) or "-" not in id:
                raise WrongReply("XADD", id, "the id of an entry")
            return op.completed("ok", value=[key, value])
        if op.f == "pop":
            return op.completed("ok", value=[key, await self._deliver(connection, op, name)])
        if op.f in ("ack", "claim", "look") and not self._may_follow(op):
            return op.completed("fail", error="not sent, as no client has that entry")
        if op.f == "ack":
            reply = await connection.call("XACK", name, GROUP, self._ids[value])
            self._pending_ones.discard(value)
            acknowledged = replies.integer("XACK", reply, least=0, most=1)
            if not acknowledged:
                sometimes("an entry was acknowledged that was not pending")
            return op.completed("ok", value=[key, [value, bool(acknowledged)]])
        if op.f == "next":
            return op.completed("ok", value=[key, await self._next(connection, op, name)])
        if op.f == "claim":
            found = await self._claim(connection, op, name)
            return op.completed("ok", value=[key, [*value[:2], found]])
        if op.f == "look":
            holder, role = await self._holder_now(connection, name, value[0])
            return op.completed("ok", value=[key, [value[0], *holder]], role=role)
        if op.f == "kept":
            pending, role = await self._pending(connection, name)
            return op.completed("ok", value=[key, pending], role=role)
        left, role = await self._undelivered(connection, name)
        return op.completed("ok", value=[key, left], role=role)

    def _may_follow(self, op: Op) -> bool:
        """Return whether this run has the entry of an operation. One that repeats the operations of
        another run may deliver it to another consumer, or not at all."""
        entry = op.value[1] if op.f == "ack" else op.value[1][0]
        return entry in (self._ids if op.f == "look" else self._pending_ones)

    async def _deliver(self, connection: RedisConnection, op: Op, name: str) -> int | None:
        """Return the next entry for the group, None if there is none for a while."""
        consumer = op.how or CONSUMERS[0]
        names = [name] if self.options.concern else one_of_several(op, name)
        command = [
            "XREADGROUP", "GROUP", GROUP, consumer, "COUNT", 1,
            # See `RedisQueue.prepare` for why it does not wait under a write concern.
            *([] if self.options.concern else ["BLOCK", round(POP_TIMEOUT_S * 1000)]),
            *(["NOACK"] if consumer in WITHOUT_ACKNOWLEDGING else []),
            "STREAMS", *names, *[">"] * len(names),
        ]  # fmt: skip
        try:
            reply = await self._wait(connection, op, *command)
        except rx.ResponseError as e:
            if error_code(e) != "NOGROUP":
                raise
            for each in names:
                self._others[each] = None
                await _create_group(connection, each)  # nothing was delivered yet
            reply = await self._wait(connection, op, *command)
        entries = self._entries("XREADGROUP", reply)
        if entries and reply[0][0] != name:
            raise WrongReply("XREADGROUP", reply, f"an entry of {name}")
        if len(entries) > 1:
            raise WrongReply("XREADGROUP", reply, "one entry at most")
        for id, element in entries:
            self._ids[element] = id
            if self.holder(consumer) is not None:
                self._pending_ones.add(element)
            return element
        return None

    async def _next(self, connection: RedisConnection, op: Op, name: str) -> list[int]:
        """Return what is added next, without a group; nothing if that takes a while."""
        names = one_of_several(op, name)
        block = "BLOCK", round(POP_TIMEOUT_S * 1000)
        reply = await self._wait(
            connection, op, "XREAD", *block, "STREAMS", *names, *"$" * len(names)
        )
        if reply and reply[0][0] != name:
            raise WrongReply("XREAD", reply, f"entries of {name}")
        return [element for _, element in self._entries("XREAD", reply)]

    async def _claim(self, connection: RedisConnection, op: Op, name: str) -> bool:
        """Claim an entry for a consumer; return whether it was pending."""
        entry, consumer, _ = op.value[1]
        id = self._ids[entry]
        if op.how == "XAUTOCLAIM":
            asked = op.how, name, GROUP, consumer, 0, id, "COUNT", 1
            reply = replies.array(op.how, await connection.call(*asked))[1]
        else:
            reply = await connection.call("XCLAIM", name, GROUP, consumer, 0, id)
        claimed = self._listed(op.how or "XCLAIM", reply)
        return claimed == [(id, entry)]

    async def _holder_now(
        self, connection: RedisConnection, name: str, entry: int
    ) -> tuple[tuple[str | None, int | None], str | None]:
        """Return for whom an entry is pending, and how often it was delivered, and the role of the
        node."""
        id = self._ids[entry]
        reply, role = await with_role(connection, "XPENDING", name, GROUP, id, id, 1)
        for each in replies.array("XPENDING", reply):
            found, consumer, _, times = replies.array("XPENDING", each, length=4)
            if found != id:
                raise WrongReply("XPENDING", reply, f"the entry {id}")
            return (consumer, replies.integer("XPENDING", times, least=0)), role
        return (None, None), role

    async def _pending(
        self, connection: RedisConnection, name: str
    ) -> tuple[list[Any], str | None]:
        """Return the pending entries of each consumer, in order, and the role of the node."""
        try:
            reply = await connection.call("XPENDING", name, GROUP, "-", "+", PENDING_MAX)
        except rx.ResponseError as e:
            if error_code(e) != "NOGROUP":
                raise
            reply = []
        pending = [replies.array("XPENDING", each, length=4)[:2]
                   for each in replies.array("XPENDING", reply)]  # fmt: skip
        entries, role = await with_role(connection, "XRANGE", name, "-", "+")
        elements = dict(self._listed("XRANGE", entries))
        found: dict[str, list[Any]] = {}
        for id, consumer in pending:
            if id not in elements:
                raise WrongReply("XPENDING", id, "the id of an entry of the stream")
            found.setdefault(consumer, []).append(elements[id])
        return [[consumer, found[consumer]] for consumer in sorted(found)], role

    async def _undelivered(
        self, connection: RedisConnection, name: str
    ) -> tuple[list[int], str | None]:
        """Return the entries that the group has not got, and the role of the node."""
        try:
            groups = replies.array("XINFO", await connection.call("XINFO", "GROUPS", name))
        except rx.ResponseError as e:
            if "no such key" not in str(e).lower():
                raise
            groups = []
        last = "0-0"
        for group in groups:
            if "last-delivered-id" not in group[:-1]:
                raise WrongReply("XINFO", groups, "a last-delivered-id for every group")
            last = group[group.index("last-delivered-id") + 1]
        reply, role = await with_role(connection, "XREAD", "STREAMS", name, last)
        return [element for _, element in self._entries("XREAD", reply)], role

    def _entries(self, command: str, reply: Any) -> list[tuple[str, int]]:
        """Return the ids and the values of the entries in a reply about one stream."""
        if reply is None:
            return []
        (of_stream,) = replies.array(command, reply, length=1)
        return self._listed(command, replies.array(command, of_stream, length=2)[1])

    def _listed(self, command: str, entries: Any) -> list[tuple[str, int]]:
        found = []
        for each in replies.array(command, entries):
            id, fields = replies.array(command, each, length=2)
            field, value = replies.array(command, fields, length=2)
            number = self._values.number(command, value)
            if field != FIELD or number is None:
                raise WrongReply(command, each, "an entry that a client added")
            found.append((id, number))
        return found

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        """Return how often entries were read with NOACK, and without it, acknowledged, and claimed.
        Runs of earlier releases do not do all of these."""
        found = effects_by_way(
            recorded, "pop", lambda how: "NOACK" if how in WITHOUT_ACKNOWLEDGING else "pending"
        )
        acks = [p for p in recorded.pairs if p.invoke.f == "ack"]
        if acks:
            found["XACK"] = sum(p.type == "ok" and p.value[1][1] for p in acks)
        claims = [p for p in recorded.pairs if p.invoke.f == "claim"]
        if claims:
            found["XCLAIM"] = sum(p.type == "ok" and p.value[1][2] for p in claims)
        return found

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return nothing: entries are told apart by ids, which the server chooses."""
        return []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        return []


async def _create_group(connection: RedisConnection, name: str) -> None:
    """Create the group, which is to get all entries, unless another client does."""
    try:
        created = await connection.call("XGROUP", "CREATE", name, GROUP, 0, "MKSTREAM")
    except rx.ResponseError as e:
        if error_code(e) != "BUSYGROUP":
            raise
    else:
        replies.ok("XGROUP", created)
