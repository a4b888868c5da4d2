"""Makes a read the first operation that a newly elected leader serves.

A new leader does not know which entries are committed until it commits an entry of its own, so it
must not serve reads before then. Under a mixed workload, the first write closes that window within
milliseconds, and would hide a leader that does not wait.
"""

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of

WORKLOADS: Final = ("set", "counter")  # any client may `read` any key, and `add` is the only write
OUTAGE_FAILURES: Final = 10  # consecutive unsuccessful operations that indicate an outage
WRITE_INTERVAL_NS: Final = 400_000_000  # outages are measured by failed writes, so some continue


class ReadFirst(msgspec.Struct, frozen=True):
    """During most outages, reads the key of the last acknowledged write instead of writing.

    Every fourth outage keeps the usual mix, so that writes also race with elections.

    Attributes:
        key: The key of the last acknowledged write.
        failures: The number of operations that have completed since the last success.
        written_at: When the last write was invoked, in ns.
    """

    inner: Generator
    key: Any = None
    failures: int = 0
    outages: int = 0
    written_at: int = 0

    def next(self, ctx: Context, /) -> Step:
        is_reading = self.failures >= OUTAGE_FAILURES and self.outages % 4 and self.key is not None
        if is_reading and ctx.time - self.written_at < WRITE_INTERVAL_NS:
            return invocation(ctx, "read", [self.key, None]), self
        step = self.inner.next(ctx)
        return None if step is None else (step[0], replace(self, inner=step[1]))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        after = replace(self, inner=self.inner.update(ctx, op))
        if not isinstance(op.process, int):
            return after
        if op.type == "invoke":
            return replace(after, written_at=op.time) if op.f == "add" else after
        if op.type == "ok":
            return replace(after, failures=0, key=key_of(op) if op.f == "add" else self.key)
        begins = self.failures + 1 == OUTAGE_FAILURES
        return replace(after, failures=self.failures + 1, outages=self.outages + begins)
