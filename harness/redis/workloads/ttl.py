"""Set keys with a TTL, and check that each key exists before its expiry time and not after.

Near the expiry time either reply is correct, because the clocks of the servers and the harness
differ. So keys are read until they must have expired. The newest acknowledged keys are read again
at the end, because an expired key may reappear on a primary whose clock is behind.

Modifying a value must preserve its TTL. So scripts *touch* some keys: they write without changing
the value, and do nothing if the key has expired.
"""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.exchanges import Exchange
from harness.history.values.keyed_values import key_of
from harness.redis.bindings import log_claims
from harness.redis.checkers.ttl import ExpiryTimes, LinearizableExpiry
from harness.redis.client import Form, RedisConnection, WrongReply, replies, with_role
from harness.redis.requirements import UsesCommands
from harness.workloads.base import (
    WorkloadOptions,
    companion_key,
    final_reads,
    results_by_variant,
)

READS_PERCENT = 80
PTTL_PERCENT = 15  # share of the reads that query the remaining TTL
TOUCH_PERCENT = 10  # share of the reads that instead write the key without changing it
LIVE_KEYS = 150  # reads cover at least this many of the newest keys
READ_AFTER_EXPIRY_MS = 500  # keys are still read this long after their latest expiry time
SHORT_TTL_RANGE_MS = (50, 1000)
LONG_TTL_PERCENT = 10  # share of the keys that outlive the run
LONG_TTL_RANGE_MS = (1_000_000, 2_000_000)
FINAL_KEYS = 60
# Lua statements that write a key but preserve its value `v` and its TTL. Each uses only one command
# name, so that an ACL cannot stop it halfway.
TOUCH_STATEMENTS = {
    "APPEND": "redis.call('APPEND', KEYS[1], '')",
    "SETRANGE": "redis.call('SETRANGE', KEYS[1], 0, string.sub(v, 1, 1))",
    "INCR": "if tostring(tonumber(v)) == v then "
    "redis.call('INCRBY', KEYS[1], 1) redis.call('INCRBY', KEYS[1], -1) end",
    "RENAME": "redis.call('RENAME', KEYS[1], KEYS[2]) redis.call('RENAME', KEYS[2], KEYS[1])",
}
_TOUCH_SCRIPT = "local v = redis.call('GET', KEYS[1]) if v then {} end return v"


class SetsAndReads(msgspec.Struct, frozen=True):
    """Generates writes of new keys with random TTLs, and reads and touches of the newest keys.

    A touch is a write that changes neither the value nor the TTL.

    Attributes:
        touches: The variants of touches to choose from.
        reach_ms: The age at which a key with a short TTL has certainly expired.
    """

    reads_percent: int
    touches: tuple[str, ...] = ()
    count: int = 0
    reach_ms: int = SHORT_TTL_RANGE_MS[1] + READ_AFTER_EXPIRY_MS

    def next(self, ctx: Context, /) -> Step:
        if ctx.rng.randrange(100) < self.reads_percent:
            # Estimate from the rate so far how many keys are so recent that they may not have
            # expired.
            recent_keys = self.count * self.reach_ms * 1_000_000 // max(1, ctx.time)
            age = ctx.rng.randrange(max(LIVE_KEYS, recent_keys))
            key = max(0, self.count - 1 - age)
            roll = ctx.rng.randrange(100)
            if self.touches and roll >= 100 - TOUCH_PERCENT:
                # Touching an expired key tests nothing, and at a low rate most keys have expired.
                key = max(0, self.count - 1 - age % max(1, recent_keys))
                how = self.touches[roll % len(self.touches)]
                return invocation(ctx, "touch", [key, None], how=how), self
            f = "left" if roll < PTTL_PERCENT else "read"
            return invocation(ctx, f, [key, None]), self
        long = ctx.rng.randrange(100) < LONG_TTL_PERCENT
        value = [self.count, ctx.rng.randint(*(LONG_TTL_RANGE_MS if long else SHORT_TTL_RANGE_MS))]
        return invocation(ctx, "set", value), replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Ttl(UsesCommands):
    """Checks that sets, reads and expiries of keys with a TTL are linearizable.

    Within the clock error, a key must exist from its SET until its expiry time, even if it is
    modified. An expired key must not reappear, and the remaining TTL must agree with the expiry
    time.
    """

    name = "ttl"
    principal: Mapping[str, str] = {"ttl": "Expiry times", "linearizable": "Reads and writes"}
    depends_on: frozenset[Disturbance] = frozenset({"wall-clock"})
    reads = frozenset({"read", "left"})
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset({"ttl"})
    forms: Mapping[str, Form] = {"touch": "plain-script"}
    minimum: Mapping[str, int] = {"set": 20, "read": 20}
    required_commands = "GET SET"
    optional_commands = {
        "remaining TTLs": "PTTL",
        **{
            f"TTLs after {name}": f"EVAL {name}"
            for name in ("APPEND", "SETRANGE", "INCRBY", "RENAME")
        },
    }
    commands_by_kind = {
        "left": "PTTL",
        "touch": "EVAL",
        **{how: how for how in TOUCH_STATEMENTS},
        "INCR": "INCRBY",
    }

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._values = options.values
        self._acknowledged: list[int] = []

    def generator(self) -> Generator:
        # A key's expiry time is known to within twice the maximum error of the servers' clocks.
        reach_ms = SHORT_TTL_RANGE_MS[1] + 2 * self.options.clock_error_ms + READ_AFTER_EXPIRY_MS
        touches = () if self.options.exposes else tuple(TOUCH_STATEMENTS)
        reads = self.options.reads_or(READS_PERCENT)
        return self.supported(SetsAndReads(reads, touches, reach_ms=reach_ms))

    def substitute(self, op: Op) -> Op:
        is_possible = self.can_send(op.f) and self.can_send(op.how)
        return op if is_possible else replace(op, f="read", how=None)

    def final(self) -> Generator | None:
        """Read the newest keys whose SET was acknowledged, since only those must have existed."""
        return final_reads(sorted(self._acknowledged)[-FINAL_KEYS:])

    def claims(self) -> dict[str, Checker]:
        return {
            "ttl": ExpiryTimes(),
            "linearizable": LinearizableExpiry(),
            **log_claims(self, self.options),
        }

    def _key_name(self, key: int) -> str:
        return f"{self.options.prefix}x{key}"

    def keys_of(self, op: Op) -> list[str]:
        name = self._key_name(key_of(op))
        return [name, companion_key(name)] if op.f == "touch" else [name]

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        f, (number, value) = pair.invoke.f, pair.value
        if f == "set":
            return [Exchange(f"SET {key} {number} PX {value}", "OK")]
        if f == "left":
            return [Exchange(f"PTTL {key}", -2 if value is None else value)]
        return [] if f == "touch" else [Exchange(f"GET {key}", value)]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        name = self._key_name(key)
        if op.f == "set":
            stored = self._values.stored(key)
            replies.ok("SET", await connection.call("SET", name, stored, "PX", value))
            self._acknowledged.append(key)
            return op.completed("ok")
        if op.f == "touch":
            script = _TOUCH_SCRIPT.format(TOUCH_STATEMENTS[op.how or "APPEND"])
            # A replica also executes the script if it finds nothing to write.
            reply, role = await with_role(connection, "EVAL", script, 2, *self.keys_of(op))
            return op.completed("ok", value=[key, self._values.number("EVAL", reply)], role=role)
        if op.f == "left":
            reply, role = await with_role(connection, "PTTL", name)
            # PTTL returns -2 for a missing key, and -1 for a key without a TTL.
            left = replies.integer("PTTL", reply, least=-2)
            if left == -1:
                raise WrongReply(
                    "PTTL", left, "a remaining TTL, because every key was written with a TTL"
                )
            return op.completed("ok", value=[key, None if left == -2 else left], role=role)
        reply, role = await with_role(connection, "GET", name)
        return op.completed("ok", value=[key, self._values.number("GET", reply)], role=role)

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        """Count the writes that keep a key's value and TTL and found the key live, by variant."""
        return results_by_variant(recorded, "touch")

    def wrote(self, op: Op) -> bool:
        return op.f == "set"

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        key = key_of(op)
        return [("SET", self._key_name(key), str(key))] if op.f == "set" else []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        key, value = op.value
        return (
            [("SET", self._key_name(key), str(key))] if op.f != "set" and value is not None else []
        )
