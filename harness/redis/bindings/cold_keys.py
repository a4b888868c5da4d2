"""Cold keys, which are written once at the start of a run and read until its end.

They detect a database that loses data which is rarely accessed or does not fit in memory. Each
operation writes or reads a whole batch of keys, because 100,000 single operations would take longer
than a run. In the history, a batch is one register, whose value is 1 when all its keys have their
values.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of
from harness.redis.client import RedisConnection, WrongReply, replies, with_roles
from harness.workloads.base import BulkLoad, WorkloadOptions
from harness.workloads.values import PERIOD

DEFAULT_KEYS = 1000
# The approximate limit on the total size of the write-once (cold) keys, unless --keys is set.
DEFAULT_MAX_BYTES = 10**7
MIN_KEYS_PER_BATCH = 50
MAX_BATCHES = 200
# The history treats each batch of keys as one register. This is the first batch's register number;
# ordinary registers have smaller numbers.
FIRST_BATCH = 2 * 10**9
WRITERS = 2  # The number of workers that write the batches of cold keys at the start of a run.
READ_CHANCE_BITS = 10
READS_PER_1024_OPS = 10
# The value that the history records for a batch of cold keys if all of them exist.
COMPLETE = 1
# A server needs this much for a key's name and entry, and rounds its value up by at most a quarter.
KEY_OVERHEAD_BYTES, ALLOCATION_FACTOR = 200, 1.25


class WithBatchOps(msgspec.Struct, frozen=True):
    """A generator that mixes writes and reads of cold-key batches into another generator.

    The first workers begin by writing the batches. Each writes a fixed subset, so that its
    operations do not depend on the progress of other workers.

    Attributes:
        inner: The generator of the ordinary operations.
        batches: The number of batches.
        begun: The number of batch writes that each writing worker has invoked.
    """

    inner: Generator
    batches: int
    begun: tuple[int, ...]

    def next(self, ctx: Context, /) -> Step:
        if ctx.worker < len(self.begun):
            batch = self.begun[ctx.worker] * len(self.begun) + ctx.worker
            if batch < self.batches:
                begun = tuple(n + (i == ctx.worker) for i, n in enumerate(self.begun))
                op = invocation(ctx, "write", [FIRST_BATCH + batch, COMPLETE])
                return op, replace(self, begun=begun)
        if ctx.rng.getrandbits(READ_CHANCE_BITS) < READS_PER_1024_OPS:
            batch = ctx.rng.getrandbits(32) * self.batches >> 32
            return invocation(ctx, "read", [FIRST_BATCH + batch, None]), self
        step = self.inner.next(ctx)
        # Construct directly: `replace` is slower, and this runs for every operation.
        return step and (step[0], WithBatchOps(step[1], self.batches, self.begun))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if key_of(op) >= FIRST_BATCH:
            return self
        inner = self.inner.update(ctx, op)
        return self if inner is self.inner else WithBatchOps(inner, self.batches, self.begun)


class ColdKeys:
    """Keys that are written once, in batches, at the start of a run and read until its end.

    Provides their names, the generator of their operations, and their commands.
    """

    def __init__(self, options: WorkloadOptions) -> None:
        self._values = options.values
        self._writers = min(WRITERS, options.concurrency)
        self._prefix = f"{options.prefix}o"
        count = options.keys
        if count is None:
            count = min(DEFAULT_KEYS, DEFAULT_MAX_BYTES // (options.values.size or 1))
        self._batch_size = max(
            self._values.cap_collection_size(MIN_KEYS_PER_BATCH), -(-count // MAX_BATCHES)
        )
        self._batches = -(-count // self._batch_size)

    def mix_into(self, inner: Generator) -> Generator:
        """Return a generator that adds writes and reads of the cold keys to those of `inner`."""
        return WithBatchOps(inner, self._batches, (0,) * self._writers) if self._batches else inner

    def bulk_load(self) -> BulkLoad:
        """Return an upper estimate of the memory that the keys take on a server."""
        mean = sum(map(self._values.padding, range(PERIOD))) / PERIOD
        batch_bytes = round(self._batch_size * (KEY_OVERHEAD_BYTES + ALLOCATION_FACTOR * mean))
        return BulkLoad(self._batches * batch_bytes, batch_bytes if self._batches else 0)

    def names(self, batch: int) -> list[str]:
        """Return the keys of a batch, which share a hash slot."""
        return [
            f"{self._prefix}{{{batch - FIRST_BATCH}}}{number}"
            for number in self._values_of_batch(batch)
        ]

    def _values_of_batch(self, batch: int) -> Sequence[int]:
        """Return the values of a batch's keys. Each value is also the number in its key's name."""
        first = (batch - FIRST_BATCH) * self._batch_size
        return range(first, first + self._batch_size)

    def last_write(self, batch: int) -> tuple[str, ...]:
        """Return the last SET command of a batch, which represents the whole batch in durability
        checks."""
        return "SET", self.names(batch)[-1], str(self._values_of_batch(batch)[-1])

    async def apply(self, connection: RedisConnection, op: Op) -> Op:
        batch = key_of(op)
        names, numbers = self.names(batch), self._values_of_batch(batch)
        if op.f == "read":
            found, role = await with_roles(connection, *[("GET", name) for name in names])
            seen = [self._is_present(*each) for each in zip(numbers, found, strict=True)]
            return op.completed("ok", value=[batch, COMPLETE if all(seen) else None], role=role)
        writes = [
            ("SET", name, self._values.stored(n)) for name, n in zip(names, numbers, strict=True)
        ]
        found = await connection.calls(*writes)
        errors = [reply for reply in found if isinstance(reply, Exception)]
        if len(errors) == len(found):
            raise errors[0]
        # Only part of the batch was written, so the outcome of the operation is indeterminate.
        if errors:
            error = f"{len(errors)} of {len(found)} keys were not written: {errors[0]}"
            return op.completed("info", error=error[:160])
        for reply in found:
            replies.ok("SET", reply)
        return op.completed("ok")

    def _is_present(self, written: int, reply: object) -> bool:
        """Return whether a key exists. Raises `WrongReply` if it has an unexpected value."""
        if isinstance(reply, Exception):
            raise reply
        number = self._values.number("GET", reply)
        if number not in (None, written):
            raise WrongReply("GET", reply, f"{written}, the only value ever written to this key")
        return number is not None
