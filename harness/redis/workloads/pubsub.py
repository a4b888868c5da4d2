"""Publish Pub/Sub messages, alone or together with a write, and check their delivery."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.generators import (
    NANOS,
    AnyOf,
    Context,
    Delay,
    Generator,
    On,
    Step,
    invocation,
    mix,
    split_workers,
)
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of, number_of
from harness.history.values.routine_failures import NOT_SENT
from harness.redis.bindings import log_claims
from harness.redis.checkers.pubsub import (
    ABORTED_PUBLISH,
    PUBLISH_COMMAND_FOR,
    MessageDelivery,
    channel_of,
)
from harness.redis.client import (
    Form,
    RedisConnection,
    WrongReply,
    replies,
    transaction,
    unwatched_transaction,
    with_role,
)
from harness.redis.requirements import TRANSACTION, WATCHING, UsesCommands
from harness.redis.workloads.subscriber import FINAL_REPLY_TIMEOUT_S, Subscriber
from harness.workloads.base import WorkloadOptions
from harness.workloads.keyed import KeyedWorkload

KEY_LIFE_NS: Final = 2 * NANOS
LIVE_KEYS: Final = 2
PUBLISH_EVERY_NS: Final = NANOS // 100
LISTENERS_PERCENT: Final = 50
LISTEN_MS: Final = (60, 250, 1000)
PUBLISH_KINDS: Final = ("publish", "publish", "publish-exec", "publish-script", ABORTED_PUBLISH)
ABORTING: Final = f"{WATCHING} DISCARD GET SET"
PATTERNS: Final = "PSUBSCRIBE PUNSUBSCRIBE"
SHARDED: Final = "SSUBSCRIBE SUNSUBSCRIBE SPUBLISH COMMAND|INFO"
_PUSH_AND_PUBLISH: Final = """
redis.call('RPUSH', KEYS[1], ARGV[1])
local heard = redis.call('PUBLISH', KEYS[2], ARGV[1])
if ARGV[2] == '1' then redis.call('SPUBLISH', KEYS[2], ARGV[1]) end
return heard
"""


def live_key(ctx: Context) -> int:
    """Choose one of the keys that are currently in use."""
    return ctx.time // KEY_LIFE_NS * LIVE_KEYS + ctx.rng.randrange(LIVE_KEYS)


class PublishOps(msgspec.Struct, frozen=True):
    """Generates the operations that publish numbered messages.

    Attributes:
        commands: PUBLISH, and SPUBLISH if the server has it.
    """

    commands: tuple[str, ...]
    count: int = 0

    def next(self, ctx: Context, /) -> Step:
        f = ctx.rng.choice(PUBLISH_KINDS)
        how = ctx.rng.choice(self.commands) if f == "publish" else " ".join(self.commands)
        op = invocation(ctx, f, [live_key(ctx), self.count], how=how)
        return op, replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class ListenOps(msgspec.Struct, frozen=True):
    """Generates subscriptions on random nodes, each lasting at most `most_ms`."""

    nodes: tuple[str, ...]
    most_ms: int

    def next(self, ctx: Context, /) -> Step:
        for_ms = min(self.most_ms, ctx.rng.choice(LISTEN_MS))
        node = ctx.rng.choice(self.nodes)
        return invocation(ctx, "listen", [live_key(ctx), for_ms], node=node), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class MessagesOfChannels(KeyedWorkload, UsesCommands):
    """Checks that subscribers receive published messages at most once and in order.

    A subscriber must receive messages only while it is subscribed, and never from an aborted
    transaction. If messages are delivered from a log, no subscriber may miss a message.
    """

    name = "messages"
    principal: Mapping[str, str] = {
        "messages": "Delivery of messages",
        "availability": "Availability",
    }
    reads = frozenset({"listen", "read"})
    # A server that refuses writes still delivers a plain message.
    always_writes = frozenset({"publish-exec", "publish-script"})
    forms: Mapping[str, Form] = {
        "publish-exec": "exec",
        "publish-script": "plain-script",
        ABORTED_PUBLISH: "exec",
    }
    minimum: Mapping[str, int] = {"publish": 10, "publish-exec": 5, "publish-script": 5}
    least_timeout_s = LISTEN_MS[-1] / 1000 + 2 * FINAL_REPLY_TIMEOUT_S
    required_commands = "PUBLISH SUBSCRIBE UNSUBSCRIBE PING|message RPUSH LRANGE"
    optional_commands = {
        "messages from transactions": TRANSACTION,
        "messages from scripts": "EVAL",
        "messages from aborted transactions": ABORTING,
        "subscriptions to patterns": PATTERNS,
        "sharded channels": SHARDED,
    }
    commands_by_kind = {
        "publish-exec": TRANSACTION,
        "publish-script": "EVAL",
        ABORTED_PUBLISH: ABORTING,
    }

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._values = options.values
        self._subscribe_commands = ["SUBSCRIBE", "PSUBSCRIBE"]
        # If this user may not send MULTI, the message of an aborted transaction would be published.
        # So on an unknown server, abort transactions only after one has succeeded.
        self._has_multi = options.owned

    async def prepare(self, connection: RedisConnection) -> None:
        """Detect sharded Pub/Sub, which exists since Redis 7.0."""
        if not self.has(PATTERNS):
            self._subscribe_commands.remove("PSUBSCRIBE")
        try:
            known = await connection.call("COMMAND", "INFO", "SSUBSCRIBE")
        except rx.ResponseError:  # COMMAND is not permitted
            return
        if any(known or ()) and self.has(SHARDED):
            self._subscribe_commands.append("SSUBSCRIBE")

    def generator(self) -> Generator:
        n = self.options.concurrency
        publishers = sum(1 << worker for worker in split_workers(n, 100 - LISTENERS_PERCENT))
        commands = tuple(
            dict.fromkeys(PUBLISH_COMMAND_FOR[each] for each in self._subscribe_commands)
        )
        publishes = Delay(self.supported(PublishOps(commands)), PUBLISH_EVERY_NS)
        timeout_s = self.options.timeout_s or self.least_timeout_s
        most_ms = round(max(0.0, timeout_s - 2 * FINAL_REPLY_TIMEOUT_S) * 1000) or LISTEN_MS[0]
        listens = ListenOps(self.options.nodes, most_ms)
        if n == 1:
            return mix(publishes, listens)
        return AnyOf((On(publishers, publishes), On((1 << n) - 1 & ~publishers, listens)))

    def substitute(self, op: Op) -> Op:
        return op if self.can_send(op.f) else replace(op, f="publish", how="PUBLISH")

    def claims(self) -> dict[str, Checker]:
        return {
            "messages": MessageDelivery(logged="log" in self.options.promises),
            **log_claims(self, self.options),
        }

    def intended_wait_s(self, op: Op, /) -> float:
        return number_of(op) / 1000 if op.f == "listen" else 0.0

    def _name_prefix(self, key: int) -> str:
        return f"{self.options.prefix}{{m{key}}}"

    def keys_of(self, op: Op) -> list[str]:
        """Return the Redis key of the list to which the operation's messages are appended."""
        return [f"{self._name_prefix(key_of(op))}list"]

    def _watched_key(self, key: int) -> str:
        return f"{self._name_prefix(key)}listwatched"

    def other_keys(self) -> Iterable[str]:
        return map(self._watched_key, self.used)

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "listen":
            listener = Subscriber(
                connection, self._name_prefix(key), self._subscribe_commands, self._values.number
            )
            received = await listener.listen(value / 1000)
            return op.completed("ok", value=[key, msgspec.to_builtins(received)])
        if op.f == "read":
            reply, role = await with_role(connection, "LRANGE", name, 0, -1)
            seen = self._values.numbers("LRANGE", reply)
            return op.completed("ok", value=[key, seen], role=role)
        channel, message = (
            f"{self._name_prefix(key)}{channel_of(value)}",
            self._values.stored(value),
        )
        publishes = [(command, channel, message) for command in (op.how or "PUBLISH").split()]
        if op.f == ABORTED_PUBLISH:
            if not self._has_multi:
                return op.completed("fail", error=f"{NOT_SENT} before a transaction has succeeded")
            try:
                await self._publish_aborted(connection, op, publishes)
            except rx.RedisError:
                await connection.close()  # the connection may still be inside WATCH or MULTI
                raise
            return op.completed("ok")
        if op.f == "publish":
            received = await connection.call(*publishes[0])
        elif op.f == "publish-script":
            both = int(len(publishes) > 1)
            received = await connection.call(
                "EVAL", _PUSH_AND_PUBLISH, 2, name, channel, message, both
            )
        else:
            (length, received, *_), _ = await unwatched_transaction(
                connection, ("RPUSH", name, message), *publishes
            )
            replies.integer("RPUSH", length, least=1)
            self._has_multi = True
        replies.integer("PUBLISH", received, least=0)
        return op.completed("ok")

    async def _publish_aborted(
        self, connection: RedisConnection, op: Op, publishes: Sequence[Sequence[Any]]
    ) -> None:
        """Publish in a transaction that DISCARD, an invalid command or WATCH aborts."""
        key, number = key_of(op), number_of(op)
        if number % 3 == 0:
            replied = await connection.calls(("MULTI",), *publishes, ("DISCARD",))
            error = next((each for each in replied if isinstance(each, Exception)), None)
            if error is not None:
                raise error
        elif number % 3 == 1:
            responses = await connection.calls(("MULTI",), *publishes, ("GET",), ("EXEC",))
            if not isinstance(responses[-1], rx.ExecAbortError):
                raise (
                    responses[-1]
                    if isinstance(responses[-1], Exception)
                    else _missing_abort_error(responses[-1])
                )
        else:
            replies.ok("WATCH", await connection.call("WATCH", self._watched_key(key)))
            replies.ok("SET", await connection.call("SET", self._watched_key(key), number))
            result, _ = await transaction(connection, *publishes)
            if result is not None:
                raise _missing_abort_error(result)

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return the log entries of a published message."""
        if not op.f.startswith("publish") or op.f == ABORTED_PUBLISH:
            return []
        key, number = key_of(op), number_of(op)
        channel = f"{self._name_prefix(key)}{channel_of(number)}"
        published: list[tuple[str, ...]] = [
            (c, channel, str(number)) for c in (op.how or "PUBLISH").split()
        ]
        if op.f == "publish":
            return published
        return [("RPUSH", self.keys_of(op)[0], str(number)), *published]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        """Return the logged commands whose messages or list elements an operation observed."""
        key, seen = op.value
        if op.f == "read":
            return [("RPUSH", self.keys_of(op)[0], str(number)) for number in seen]
        if op.f != "listen":
            return []
        return [
            (
                PUBLISH_COMMAND_FOR[name.split()[0]],
                f"{self._name_prefix(key)}{channel_of(number)}",
                str(number),
            )
            for name, subscription in seen.items()
            for number in subscription.get("heard", ())
        ]


def _missing_abort_error(reply: Any) -> WrongReply:
    return WrongReply("EXEC", reply, "an error or nil, because the transaction had to abort")
