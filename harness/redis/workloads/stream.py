"""Use streams as queues: add entries, and deliver them to the members of a consumer group.

The state of a delivered entry is visible only through further commands. So some entries are claimed
by other consumers and acknowledged later, one step at a time, while XPENDING polls their owners.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.durability.recreated_state import CreatedOnce
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.exchanges import Exchange, argument_and_result
from harness.history.values.keyed_values import (
    entry_claim_of,
    key_of,
    number_of,
    optional_number_of,
    removal_of,
)
from harness.history.values.routine_failures import NOT_SENT
from harness.points import sometimes
from harness.redis.bindings.queue import (
    ABORTED,
    COMMON_OPTIONAL_COMMANDS,
    LISTING_CLIENTS,
    POP_TIMEOUT_S,
    RedisQueue,
    has_command,
    keys_to_block_on,
)
from harness.redis.bindings.stream_entries import FIELD, parse_entries, parse_stream_reply
from harness.redis.checkers.stream_deliveries import PendingEntries
from harness.redis.client import RedisConnection, WrongReply, error_code, replies, with_role
from harness.redis.client.connection import state_created_by
from harness.wording.sentences import format_value
from harness.workloads.base import WorkloadOptions, results_by_variant
from harness.workloads.keyed import element_of

GROUP = "g"
MAX_PENDING_ENTRIES = 100_000  # more than any stream has entries, so XPENDING returns all of them
CONSUMERS = ("c0", "c1", "c2", "c3", "c4", "c5")  # shared by all clients
NOACK_CONSUMERS = CONSUMERS[1::2]
# These consumers send XACK, and take over the first consumer's entries with XCLAIM or XAUTOCLAIM.
ACKNOWLEDGING_CONSUMERS = CONSUMERS[2::2]
PUSH_VARIANTS = (
    "XADD",
    "EXEC",
    "XADD",
    "EVAL",
    "XADD",
    "XADD",
    "EVAL",
    "EXEC",
    "XADD",
    "XADD",
    ABORTED,
)
CLAIM_COMMANDS = ("XCLAIM", "XAUTOCLAIM")
UNCLAIMED_EVERY = 8  # one in this many entries of the first consumer is never claimed
XPENDING_PERCENT = 5  # share of the operations that query the owner of a pending entry
XREAD_PERCENT = 8  # share of the operations that wait for the next entry with XREAD
RECENT_DELIVERIES = 100  # XPENDING queries one of this many most recently delivered entries


class WithFollowUps(msgspec.Struct, frozen=True):
    """Wraps a generator, and adds XCLAIM, XACK and XPENDING of delivered stream entries.

    Attributes:
        follow: Given a completed operation, returns the next operation on the same entry, if any.
        next_percent: The share of the operations that block until the next entry is added.
        waiting: The follow-up operations that have not been invoked yet.
        delivered: The recently delivered entries, as (key, entry).
    """

    inner: Generator
    follow: Callable[[Op], Op | None]
    next_percent: int = 0
    waiting: tuple[Op, ...] = ()
    delivered: tuple[tuple[int, int], ...] = ()

    def next(self, ctx: Context, /) -> Step:
        if self.waiting:
            op, *remaining = self.waiting
            return invocation(ctx, op.f, op.value, how=op.how), replace(
                self, waiting=tuple(remaining)
            )
        if self.delivered and ctx.rng.randrange(100) < XPENDING_PERCENT:
            key, entry = self.delivered[ctx.rng.randrange(len(self.delivered))]
            return invocation(ctx, "look", [key, [entry, None, None]]), self
        if self.delivered and ctx.rng.randrange(100) < self.next_percent:
            key = self.delivered[-1][0] + ctx.rng.randrange(2)
            return invocation(ctx, "next", [key, None]), self
        step = self.inner.next(ctx)
        return step and (step[0], replace(self, inner=step[1]))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        updated = replace(self, inner=self.inner.update(ctx, op))
        if op.type != "ok":
            return updated
        if op.f == "pop" and optional_number_of(op) is not None:
            updated = replace(
                updated, delivered=(*self.delivered[1 - RECENT_DELIVERIES :], tuple(op.value))
            )
        follow_up_op = self.follow(op)
        return (
            updated
            if follow_up_op is None
            else replace(updated, waiting=(*self.waiting, follow_up_op))
        )


def follow_up(op: Op, claims: tuple[str, ...] = CLAIM_COMMANDS) -> Op | None:
    """Return the XCLAIM or XACK that follows `op` on the same stream entry, if any.

    Most entries of the first consumer are claimed. A third of the claimed entries are then
    acknowledged, and a third are claimed again.
    """
    if op.f == "pop" and optional_number_of(op) is not None:
        key, entry = key_of(op), number_of(op)
        if op.how in ACKNOWLEDGING_CONSUMERS:
            return Op(-1, 0, "invoke", 0, "ack", [key, entry])
        if op.how == CONSUMERS[0] and entry % UNCLAIMED_EVERY:
            return _claim_invocation(
                key, entry, claims[entry % len(claims)], ACKNOWLEDGING_CONSUMERS[0]
            )
    if op.f == "claim":
        key, (entry, consumer, _) = key_of(op), entry_claim_of(op)
        if entry % 3 == 0:
            return Op(-1, 0, "invoke", 0, "ack", [key, entry])
        if entry % 3 == 1 and consumer == ACKNOWLEDGING_CONSUMERS[0]:
            return _claim_invocation(
                key, entry, claims[-1 - entry % len(claims)], ACKNOWLEDGING_CONSUMERS[1]
            )
    return None


def _claim_invocation(key: int, entry: int, how: str, consumer: str) -> Op:
    return Op(-1, 0, "invoke", 0, "claim", [key, [entry, consumer, None]], how=how)


class Stream(RedisQueue):
    """Checks that additions to a stream and deliveries to a consumer group are linearizable.

    Every entry whose addition was acknowledged must be delivered to the group exactly once and in
    order, or still be undelivered at the end. An entry must be pending from its delivery until a
    consumer acknowledges it, and belong to the consumer that last received or claimed it. The
    consumer that has waited longest must be served first.

    Half of the consumers read with NOACK, some acknowledge their entries later, and one consumer's
    entries are claimed by other consumers.
    """

    name = "stream"
    history_features = frozenset({"consumer-groups"})
    principal: Mapping[str, str] = {
        "queue": "Delivery once and in order",
        "deliveries": "Pending entries",
        "linearizable": "Stream operations",
    }
    any_key = False  # consumer groups may differ between nodes by design
    reads = RedisQueue.reads | {"look", "next"}
    required_commands = (
        "XADD XREAD XREADGROUP XGROUP|CREATE XACK XCLAIM XPENDING XRANGE XINFO|GROUPS"
    )
    optional_commands = {
        **COMMON_OPTIONAL_COMMANDS,
        "claims by XAUTOCLAIM": "XAUTOCLAIM COMMAND|INFO",
        "blocking reads outside the group": LISTING_CLIENTS,
    }
    needs_known_bugs = True  # in Redis 7.0, every delivery to a consumer makes replicas differ
    # The replica comparison excuses only the known differences that these commands can cause.
    command_forms = (
        *(("XREADGROUP", "GROUP", GROUP, c) for c in CONSUMERS if c not in NOACK_CONSUMERS),
        *(("XREADGROUP", "GROUP", GROUP, c, "NOACK") for c in NOACK_CONSUMERS),
        *((claim, "key", GROUP, c) for claim in CLAIM_COMMANDS for c in ACKNOWLEDGING_CONSUMERS),
    )

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._ids: dict[int, str] = {}  # the stream id of each delivered element
        self._unacknowledged: set[int] = set()  # delivered entries that are still pending
        self._claim_commands: tuple[str, ...] = CLAIM_COMMANDS

    async def prepare(self, connection: RedisConnection) -> None:
        """Detect whether the server has XAUTOCLAIM (since Redis 6.2) and permits CLIENT LIST."""
        if not await has_command(connection, "XAUTOCLAIM"):
            self._claim_commands = CLAIM_COMMANDS[:1]
        if self.options.concern is None:
            await self._probe_client_list(connection)

    def _blocks(self) -> bool:
        return self.options.concern is None

    def generator(self) -> Generator:
        if self.options.exposes:
            return self._pushes_and_pops(PUSH_VARIANTS)
        follow = partial(follow_up, claims=self._claim_commands)
        share = XREAD_PERCENT if self._can_list_clients else 0
        return WithFollowUps(self._pushes_and_pops(PUSH_VARIANTS), follow, share)

    def ways(self) -> tuple[str, ...]:
        """Return the names of the group's consumers; each read ("pop") is sent as one of them."""
        return CONSUMERS

    def holder(self, way: str) -> str | None:
        """Return the consumer that owns an entry after reading it as `way`; None with NOACK."""
        return way if way in CONSUMERS and way not in NOACK_CONSUMERS else None

    def claims(self) -> dict[str, Checker]:
        return {
            **super().claims(),
            "deliveries": PendingEntries(self.holder),
            "retained": CreatedOnce("consumer group", concern=self.options.concern is not None),
        }

    def _queue_key(self, key: int) -> str:
        return f"{self.options.prefix}{{x{key}}}"

    def keys_of(self, op: Op) -> list[str]:
        return [self._queue_key(key_of(op))]

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        f, value = pair.invoke.f, pair.value[1]
        if f == "push":
            return [Exchange(f"XADD {key} * {FIELD} {value}", "an entry id")]
        if f == "ack":
            element, result = argument_and_result(pair)
            return [Exchange(f"XACK {key} (id of {element})", result)]
        if f == "kept":
            held = dict(value) if pair.type == "ok" else {}
            owners = (f"{consumer} has {format_value(held[consumer])}" for consumer in held)
            return [Exchange(f"XPENDING {key}", ", ".join(owners) or "no entry")]
        if f == "waiting":
            return super().exchanges(pair, key)
        if f == "claim":
            entry, consumer, was_pending = value
            command = f"{pair.invoke.how or 'XCLAIM'} {key} {consumer} (id of {entry})"
            return [Exchange(command, [entry] if was_pending else [])]
        if f == "look":
            entry, consumer, deliveries = value
            state = f"{consumer} has it, delivery count {deliveries}" if consumer else "no entry"
            return [Exchange(f"XPENDING {key} (id of {entry})", state)]
        commands = {"pop": f"XREADGROUP {key}", "next": f"XREAD {key} $"}
        return [Exchange(commands[f], value)] if f in commands else []

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "waiting":
            return op.completed("ok", value=[key, await self._blocked_operations(connection)])
        if op.f == "push":
            added = "XADD", name, "*", FIELD, self._values.stored(value)
            id = await self._add(connection, op, added)
            if not isinstance(id, str) or "-" not in id:
                raise WrongReply("XADD", id, "the id of an entry")
            return op.completed("ok", value=[key, value])
        if op.f == "pop":
            created = state_created_by(connection, op)
            element = await self._read_group_entry(connection, op, name, created)
            return op.completed("ok", value=[key, element], created_state=tuple(created))
        if op.f in ("ack", "claim", "look") and not self._is_follow_up_possible(op):
            return op.completed("fail", error=f"{NOT_SENT}, as no client has that entry")
        if op.f == "ack":
            reply = await connection.call("XACK", name, GROUP, self._ids[value])
            self._unacknowledged.discard(value)
            acknowledged = replies.integer("XACK", reply, least=0, most=1)
            if not acknowledged:
                sometimes("an entry was acknowledged that was not pending")
            return op.completed("ok", value=[key, [value, bool(acknowledged)]])
        if op.f == "next":
            return op.completed(
                "ok", value=[key, await self._wait_for_new_entries(connection, op, name)]
            )
        if op.f == "claim":
            found = await self._claim(connection, op, name)
            return op.completed("ok", value=[key, [*value[:2], found]])
        if op.f == "look":
            holder, role = await self._pending_state(connection, name, value[0])
            return op.completed("ok", value=[key, [value[0], *holder]], role=role)
        if op.f == "kept":
            pending, role = await self._pending_by_consumer(connection, name)
            return op.completed("ok", value=[key, pending], role=role)
        left, role = await self._read_undelivered_entries(connection, name)
        return op.completed("ok", value=[key, left], role=role)

    def _is_follow_up_possible(self, op: Op) -> bool:
        """Return whether the entry that an XACK, XCLAIM or XPENDING names is available.

        A replay of another run's operations may deliver it to another consumer, or not at all.
        """
        entry = element_of(op)
        return entry in (self._ids if op.f == "look" else self._unacknowledged)

    async def _read_group_entry(
        self, connection: RedisConnection, op: Op, name: str, created: list[str]
    ) -> int | None:
        """Read the group's next entry, or return None on a timeout.

        A missing group is created, and appended to `created`.
        """
        consumer = op.how or CONSUMERS[0]
        names = [name] if self.options.concern else keys_to_block_on(op, name)
        command = [
            "XREADGROUP",
            "GROUP",
            GROUP,
            consumer,
            "COUNT",
            1,
            # If writes must be confirmed with WAIT, do not block; see `RedisQueue.prepare` for the
            # reason.
            *([] if self.options.concern else ["BLOCK", round(POP_TIMEOUT_S * 1000)]),
            *(["NOACK"] if consumer in NOACK_CONSUMERS else []),
            "STREAMS",
            *names,
            *[">"] * len(names),
        ]
        try:
            reply = await self._call_blocking(connection, op, *command)
        except rx.ResponseError as e:
            if error_code(e) != "NOGROUP":
                raise
            for each in names:
                self._other_keys[each] = None
                if await _create_group(connection, each):
                    created.append(f"{GROUP} of {each.removeprefix(self.options.prefix)}")
            reply = await self._call_blocking(connection, op, *command)
        entries = parse_stream_reply(self._values, "XREADGROUP", reply)
        if entries and reply[0][0] != name:
            raise WrongReply("XREADGROUP", reply, f"an entry of {name}")
        if len(entries) > 1:
            raise WrongReply("XREADGROUP", reply, "one entry at most")
        for id, element in entries:
            self._ids[element] = id
            if self.holder(consumer) is not None:
                self._unacknowledged.add(element)
            return element
        return None

    async def _wait_for_new_entries(
        self, connection: RedisConnection, op: Op, name: str
    ) -> list[int]:
        """Wait for new entries with XREAD, outside the group; empty on a timeout."""
        names = keys_to_block_on(op, name)
        block = "BLOCK", round(POP_TIMEOUT_S * 1000)
        reply = await self._call_blocking(
            connection, op, "XREAD", *block, "STREAMS", *names, *"$" * len(names)
        )
        if reply and reply[0][0] != name:
            raise WrongReply("XREAD", reply, f"entries of {name}")
        return [element for _, element in parse_stream_reply(self._values, "XREAD", reply)]

    async def _claim(self, connection: RedisConnection, op: Op, name: str) -> bool:
        """Claim an entry for a consumer; return whether it was pending."""
        entry, consumer, _ = entry_claim_of(op)
        id = self._ids[entry]
        if op.how == "XAUTOCLAIM":
            command = op.how, name, GROUP, consumer, 0, id, "COUNT", 1
            reply = replies.array(op.how, await connection.call(*command))[1]
        else:
            reply = await connection.call("XCLAIM", name, GROUP, consumer, 0, id)
        claimed = parse_entries(self._values, op.how or "XCLAIM", reply)
        return claimed == [(id, entry)]

    async def _pending_state(
        self, connection: RedisConnection, name: str, entry: int
    ) -> tuple[tuple[str | None, int | None], str | None]:
        """Return a pending entry's owner and delivery count, and the node's role."""
        id = self._ids[entry]
        reply, role = await with_role(connection, "XPENDING", name, GROUP, id, id, 1)
        for each in replies.array("XPENDING", reply):
            found, consumer, _, times = replies.array("XPENDING", each, length=4)
            if found != id:
                raise WrongReply("XPENDING", reply, f"the entry {id}")
            return (consumer, replies.integer("XPENDING", times, least=0)), role
        return (None, None), role

    async def _pending_by_consumer(
        self, connection: RedisConnection, name: str
    ) -> tuple[list[Any], str | None]:
        """Return the pending entries of each consumer, in order, and the role of the node."""
        try:
            reply = await connection.call("XPENDING", name, GROUP, "-", "+", MAX_PENDING_ENTRIES)
        except rx.ResponseError as e:
            if error_code(e) != "NOGROUP":
                raise
            reply = []
        pending = [
            replies.array("XPENDING", each, length=4)[:2]
            for each in replies.array("XPENDING", reply)
        ]
        entries, role = await with_role(connection, "XRANGE", name, "-", "+")
        elements = dict(parse_entries(self._values, "XRANGE", entries))
        found: dict[str, list[Any]] = {}
        for id, consumer in pending:
            if id not in elements:
                raise WrongReply("XPENDING", id, "the id of an entry of the stream")
            found.setdefault(consumer, []).append(elements[id])
        return [[consumer, found[consumer]] for consumer in sorted(found)], role

    async def _read_undelivered_entries(
        self, connection: RedisConnection, name: str
    ) -> tuple[list[int], str | None]:
        """Return the entries not yet delivered to the group, and the node's role."""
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
        return [element for _, element in parse_stream_reply(self._values, "XREAD", reply)], role

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        """Count the successful reads with and without NOACK, XACKs and XCLAIMs."""
        found = results_by_variant(
            recorded, "pop", lambda how: "NOACK" if how in NOACK_CONSUMERS else "pending"
        )
        acks = [p for p in recorded.pairs if p.invoke.f == "ack"]
        if acks:
            found["XACK"] = sum(p.type == "ok" and removal_of(p).removed for p in acks)
        claims = [p for p in recorded.pairs if p.invoke.f == "claim"]
        if claims:
            found["XCLAIM"] = sum(
                p.type == "ok" and bool(entry_claim_of(p).claimed) for p in claims
            )
        return found

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return no writes to find in the transaction log, since the server chooses entry ids."""
        return []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        return []


async def _create_group(connection: RedisConnection, name: str) -> bool:
    """Create the consumer group at the start of the stream; return False if it already exists."""
    try:
        created = await connection.call("XGROUP", "CREATE", name, GROUP, 0, "MKSTREAM")
    except rx.ResponseError as e:
        if error_code(e) != "BUSYGROUP":
            raise
        return False
    replies.ok("XGROUP", created)
    return True
