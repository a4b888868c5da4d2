"""Create and delete keys, and check the results of KEYS, SCAN, DBSIZE and RANDOMKEY.

These commands name no key. A server that delays replies only for the keys that a command names may
expose uncommitted writes through them, and still pass every other workload.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import (
    elements_of,
    membership_of,
    number_of,
    optional_number_of,
    payload_of,
)
from harness.models.set import Set
from harness.redis.bindings import log_claims
from harness.redis.client import RedisConnection, WrongReply, replies, with_role, with_roles
from harness.redis.requirements import UsesCommands
from harness.wording.sentences import format_count
from harness.workloads.base import WorkloadOptions, final_reads, results_by_variant
from harness.workloads.keyed import element_of

READS_PERCENT = 60
LIVE_KEYS = 24  # about this many keys exist at a time
CONTAINS_WINDOW = 40  # An existence check queries one of this many newest keys.
SCAN_COUNT = 100_000  # larger than the number of keys, so that one SCAN returns all keys
KEYSPACE_ID = 0  # the history models the keyspace as one set, with this id
LISTING_COMMANDS = ("KEYS", "SCAN")
READ_KINDS = ("contains", "contains", "size", "any", "read", "read")


class KeyspaceOps(msgspec.Struct, frozen=True):
    """Generates reads, creations of new keys, and one deletion for each acknowledged key.

    Attributes:
        count: The number of keys created so far, which is also the number of the next key.
        live: The keys whose creation was acknowledged, and whose deletion has not been invoked.
    """

    reads_percent: int
    count: int = 0
    live: tuple[int, ...] = ()

    def next(self, ctx: Context, /) -> Step:
        randrange = ctx.rng.randrange
        if randrange(100) < self.reads_percent:
            f = READ_KINDS[randrange(len(READ_KINDS))]
            element = (
                max(0, self.count - 1 - randrange(CONTAINS_WINDOW)) if f == "contains" else None
            )
            how = LISTING_COMMANDS[randrange(len(LISTING_COMMANDS))] if f == "read" else None
            return invocation(ctx, f, [KEYSPACE_ID, element], how=how), self
        # The more keys exist, the likelier a deletion. The two balance at LIVE_KEYS.
        index = randrange(2 * LIVE_KEYS)
        if index < len(self.live):
            remaining = self.live[:index] + self.live[index + 1 :]
            return invocation(ctx, "remove", [KEYSPACE_ID, self.live[index]]), replace(
                self, live=remaining
            )
        return invocation(ctx, "add", [KEYSPACE_ID, self.count]), replace(
            self, count=self.count + 1
        )

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type != "ok" or op.f != "add":
            return self
        return replace(self, live=(*self.live, number_of(op)))


class Keyspace(UsesCommands):
    """Checks that key creations, key deletions and queries of the keyspace are linearizable.

    The queries are EXISTS, KEYS, SCAN, DBSIZE and RANDOMKEY. The servers must have no other keys.
    """

    name = "keyspace"
    principal: Mapping[str, str] = {
        "linearizable": "Keyspace operations",
        "availability": "Availability",
    }
    reads = frozenset(READ_KINDS)
    blind: frozenset[str] = frozenset({"remove", "contains", "read", "size", "any"})
    protected: frozenset[str] = frozenset()
    minimum: Mapping[str, int] = {"add": 10, "remove": 10, "read": 10}
    sees_all_keys = True
    required_commands = "SET DEL EXISTS DBSIZE SCAN"
    optional_commands = {"random keys": "RANDOMKEY", "listings by KEYS": "KEYS"}
    commands_by_kind = {"any": "RANDOMKEY", "KEYS": "KEYS"}

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._prefix = f"{options.prefix}{{k}}"

    def generator(self) -> Generator:
        return self.supported(KeyspaceOps(self.options.reads_or(READS_PERCENT)))

    def substitute(self, op: Op) -> Op:
        is_possible = self.can_send(op.f) and self.can_send(op.how)
        return op if is_possible else replace(op, f="read", how="SCAN")

    async def prepare(self, connection: RedisConnection) -> None:
        """Refuse a server that has other keys: KEYS could block it, and DBSIZE would count them."""
        others = replies.integer("DBSIZE", await connection.call("DBSIZE"), least=0)
        if others:
            raise UsageError(
                "--workload keyspace requires an empty database, but the server has "
                f"{format_count(others, 'key')}"
            )

    def final(self) -> Generator | None:
        return final_reads([KEYSPACE_ID])

    def claims(self) -> dict[str, Checker]:
        return {"linearizable": Linearizable(Set()), **log_claims(self, self.options)}

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        """Count how often KEYS and SCAN returned keys."""
        return results_by_variant(recorded, "read")

    def wrote(self, op: Op) -> bool:
        return bool(self.effects(op))

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return the write commands that an operation leaves in the transaction log."""
        element = payload_of(op)
        if op.f == "add":
            return [("SET", self._key_name(number_of(op)), str(element))]
        if op.f != "remove" or (isinstance(element, list) and not element[1]):
            return []
        return [("DEL", self._key_name(element_of(op)))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        """Return the logged SETs that created the keys which an operation observed."""
        seen = elements_of(op) if op.f == "read" else []
        if op.f == "contains" and membership_of(op).present:
            seen = [element_of(op)]
        elif op.f == "any" and (element := optional_number_of(op)) is not None:
            seen = [element]
        return [("SET", self._key_name(v), str(v)) for v in seen]

    def _key_name(self, element: int) -> str:
        return f"{self._prefix}{element}"

    def keys_of(self, op: Op) -> list[str]:
        """Return an operation's keys. The bare prefix stands for the whole keyspace."""
        if op.f == "contains":
            return [self._key_name(element_of(op))]
        if op.f not in ("add", "remove"):
            return [self._prefix]
        return [self._key_name(element_of(op)), self._prefix]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        element = number_of(op)
        if op.f == "add":
            stored = self.options.values.stored(element)
            replies.ok("SET", await connection.call("SET", self._key_name(element), stored))
            return op.completed("ok")
        if op.f == "remove":
            reply = await connection.call("DEL", self._key_name(element))
            removed = replies.integer("DEL", reply, least=0, most=1)
            return op.completed("ok", value=[KEYSPACE_ID, [element, bool(removed)]])
        seen, role = await self._read(connection, op)
        return op.completed("ok", value=[KEYSPACE_ID, seen], role=role)

    async def _read(self, connection: RedisConnection, op: Op) -> tuple[Any, str | None]:
        """Perform a read; return its result and the node's role."""
        f, element = op.f, number_of(op)
        if f == "contains":
            reply, role = await with_role(connection, "EXISTS", self._key_name(element))
            return [element, bool(replies.integer("EXISTS", reply, least=0, most=1))], role
        if f == "size":
            reply, role = await self._keyless_read(connection, "DBSIZE")
            return replies.integer("DBSIZE", reply, least=0), role
        if f == "any":
            reply, role = await self._keyless_read(connection, "RANDOMKEY")
            return None if reply is None else self._parse_key_number("RANDOMKEY", reply), role
        pattern = f"{self._prefix}*"
        if op.how != "SCAN" and self.has("KEYS"):
            reply, role = await self._keyless_read(connection, "KEYS", pattern)
            return self._parse_key_numbers("KEYS", reply), role
        reply, role = await self._keyless_read(
            connection, "SCAN", 0, "MATCH", pattern, "COUNT", SCAN_COUNT
        )
        cursor, names = replies.array("SCAN", reply, length=2)
        if cursor != "0":
            raise WrongReply("SCAN", cursor, "cursor 0, because COUNT exceeded the number of keys")
        return self._parse_key_numbers("SCAN", names), role

    async def _keyless_read(
        self, connection: RedisConnection, *command: Any
    ) -> tuple[Any, str | None]:
        """Send a command that names no key; return its reply and the node's role.

        Any cluster node would execute such a command. So an EXISTS precedes it, which a node
        redirects unless it owns the slot. During a slot migration, ASK leads to a node that has
        only some of the keys, so the read fails.
        """
        if connection.asking:
            raise rx.ResponseError(
                "TRYAGAIN the keys are split between two nodes while their slot is migrating"
            )
        (owned, reply), role = await with_roles(connection, ("EXISTS", self._prefix), command)
        for each in (owned, reply):
            if isinstance(each, Exception):
                raise each
        return reply, role

    def _parse_key_numbers(self, command: str, names: Any) -> list[int]:
        return sorted(
            self._parse_key_number(command, name) for name in replies.array(command, names)
        )

    def _parse_key_number(self, command: str, name: Any) -> int:
        number = name.removeprefix(self._prefix) if isinstance(name, str) else ""
        if not number.isdecimal():
            raise WrongReply(command, name, f"a key that begins with {self._prefix}")
        return int(number)
