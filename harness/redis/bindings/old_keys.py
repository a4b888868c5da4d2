"""Keys that are written once, early, and read until the end: a database may forget what nobody has
touched for long, or what does not fit into its memory.

One operation writes or reads a batch of them, as a hundred thousand operations would take longer
than a run. In the history a batch is one register, whose value is 1 when all of its keys have what
was written to them.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.redis.client import RedisConnection, WrongReply, replies, with_roles
from harness.workloads.base import WorkloadOptions

KEYS = 1000
BYTES = 10**7  # of all keys together, about, unless `--keys` is given
KEYS_A_BATCH = 50  # at least
BATCHES_MAX = 200
FIRST = 2 * 10**9  # the number of the first batch
WRITERS = 2  # workers that write them
DRAW_BITS = 10  # for whether an operation reads a batch
READS = 10  # of 1,024 operations
WHOLE = 1


class AmongOthers(msgspec.Struct, frozen=True):
    """The operations of another generator, and among them reads of batches. Some workers write the
    batches first, each its own: so what a client draws does not depend on the others. `begun`: how
    many each of these workers has written."""

    inner: Generator
    batches: int
    begun: tuple[int, ...]

    def next(self, ctx: Context, /) -> Step:
        if ctx.worker < len(self.begun):
            batch = self.begun[ctx.worker] * len(self.begun) + ctx.worker
            if batch < self.batches:
                begun = tuple(n + (i == ctx.worker) for i, n in enumerate(self.begun))
                op = invocation(ctx, "write", [FIRST + batch, WHOLE])
                return op, replace(self, begun=begun)
        if ctx.rng.getrandbits(DRAW_BITS) < READS:
            batch = ctx.rng.getrandbits(32) * self.batches >> 32
            return invocation(ctx, "read", [FIRST + batch, None]), self
        step = self.inner.next(ctx)
        # Not by `replace`, which takes longer: this is done for each operation.
        return step and (step[0], AmongOthers(step[1], self.batches, self.begun))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.value[0] >= FIRST:
            return self
        inner = self.inner.update(ctx, op)
        return self if inner is self.inner else AmongOthers(inner, self.batches, self.begun)


class OldKeys:
    """The batches of a run, and what clients do with them."""

    def __init__(self, options: WorkloadOptions) -> None:
        self._values = options.values
        self._writers = min(WRITERS, options.concurrency)
        self._prefix = f"{options.prefix}o"
        count = options.keys
        if count is None:
            count = min(KEYS, BYTES // (options.values.size or 1))
        self._each = max(self._values.at_most(KEYS_A_BATCH), -(-count // BATCHES_MAX))
        self._batches = -(-count // self._each)

    def among(self, inner: Generator) -> Generator:
        """Return the operations of a generator, and those on the batches."""
        return AmongOthers(inner, self._batches, (0,) * self._writers) if self._batches else inner

    def names(self, batch: int) -> list[str]:
        """Return the keys of a batch, which are of one slot."""
        return [f"{self._prefix}{{{batch - FIRST}}}{number}" for number in self._numbers(batch)]

    def _numbers(self, batch: int) -> Sequence[int]:
        """Return the numbers that are written to the keys of a batch."""
        first = (batch - FIRST) * self._each
        return range(first, first + self._each)

    def last_write(self, batch: int) -> tuple[str, ...]:
        """Return the last of the writes that make a batch whole."""
        return "SET", self.names(batch)[-1], str(self._numbers(batch)[-1])

    async def apply(self, connection: RedisConnection, op: Op) -> Op:
        batch = op.value[0]
        names, numbers = self.names(batch), self._numbers(batch)
        if op.f == "read":
            found, role = await with_roles(connection, *[("GET", name) for name in names])
            seen = [self._seen(*each) for each in zip(numbers, found, strict=True)]
            return op.completed("ok", value=[batch, WHOLE if all(seen) else None], role=role)
        writes = [("SET", name, self._values.stored(n))
                  for name, n in zip(names, numbers, strict=True)]  # fmt: skip
        found = await connection.calls(*writes)
        errors = [reply for reply in found if isinstance(reply, Exception)]
        if len(errors) == len(found):
            raise errors[0]
        if errors:
            error = f"{len(errors)} of {len(found)} keys were not written: {errors[0]}"
            return op.completed("info", error=error[:160])
        for reply in found:
            replies.ok("SET", reply)
        return op.completed("ok")

    def _seen(self, written: int, reply: object) -> bool:
        """Return whether a key has its value, or none. Raises `WrongReply` for another one."""
        if isinstance(reply, Exception):
            raise reply
        number = self._values.number("GET", reply)
        if number not in (None, written):
            raise WrongReply("GET", reply, f"{written}, the only value ever written to this key")
        return number is not None
