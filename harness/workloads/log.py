"""Append unique records to ordered logs, and poll or watch the logs from a position."""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.checkers.log.checker import OrderedLog
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of, payload_of
from harness.workloads.base import with_protocol_claims
from harness.workloads.keyed import KeyedWorkload, Results

RECORDS_PER_LOG = 64  # so that a read of a whole log fits into a line of the history
ACTIVE_LOGS = 3
POLLS_PERCENT = 50
REWINDS_PERCENT = 5  # of the polls; these make the database serve old records
TRIMS_PERCENT = 5  # of the polls of a log that may be trimmed
TRIMMED_EVERY = 4  # trimming can hide a loss, so only one in this many logs is trimmed


class Trimmed(msgspec.Struct, forbid_unknown_fields=True):
    """A reply which announces that the log has no records before the position `start`."""

    start: int
    records: list[tuple[int, int | float | str | None]]


_RECORDS = (
    list[tuple[int, int]] | Trimmed,
    'a list of [position, value], or {"start": position, "records": such a list}',
)


class AppendsAndPolls(msgspec.Struct, frozen=True):
    """Generates appends to a few logs in turn. Each worker polls one log until that is full.

    Attributes:
        size: The number of appends to each log.
        cursors: By worker, its log and the last position that it received. A cursor outlives the
            connection, so that the worker resumes after an error, possibly at another node.
    """

    polls_percent: int
    size: int
    trims: bool = False
    count: int = 0
    cursors: Mapping[int, tuple[int, int | None]] = {}

    def _active_log(self, number: int) -> int:
        return self.count // (self.size * ACTIVE_LOGS) * ACTIVE_LOGS + number % ACTIVE_LOGS

    def next(self, ctx: Context, /) -> Step:
        if ctx.rng.randrange(100) >= self.polls_percent:
            append = invocation(ctx, "append", [self._active_log(self.count), self.count])
            return append, replace(self, count=self.count + 1)
        key, after = self.cursors.get(ctx.worker, (self._active_log(ctx.worker), None))
        choice = ctx.rng.randrange(100)
        may_trim = self.trims and key % TRIMMED_EVERY == 1 and after is not None
        if may_trim and choice >= 100 - TRIMS_PERCENT:
            return invocation(ctx, "trim", [key, after]), self
        return invocation(ctx, "poll", [key, None if choice < REWINDS_PERCENT else after]), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.f != "poll":
            return self
        key, active = key_of(op), self._active_log(ctx.worker)
        if op.type == "invoke":
            cursor = key, payload_of(op)
        elif op.type == "ok" and key != active:
            cursor = active, None
        elif op.type == "ok" and (records := records_of(op)):
            cursor = key, records[-1][0]
        else:
            return self
        return replace(self, cursors={**self.cursors, ctx.worker: cursor})


class Log(KeyedWorkload):
    """Checks that readers receive every record of a log once, in order and at the same position.

    Positions need not be consecutive, polls may lag, and announced trimming is not data loss.

    Attributes:
        trims: Whether the client has `trim`, which removes the records before a position.
    """

    name = "log"
    principal: Mapping[str, str] = {"log": "Log records", "copies": "Replicas"}
    any_key = True
    reads = frozenset({"poll", "read"})
    always_writes = frozenset({"append"})
    minimum: Mapping[str, int] = {"append": 20, "poll": 10}
    results: Results = {
        "append": (tuple[int, int | None], "[value, its position or None]"),
        "poll": _RECORDS,
        "read": _RECORDS,
    }
    trims = False

    def generator(self) -> Generator:
        size = self.options.values.cap_collection_size(RECORDS_PER_LOG)
        return AppendsAndPolls(self.options.reads_or(POLLS_PERCENT), size, self.trims)

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        return {"log": OrderedLog(acknowledged_only=self.options.exposes)}

    def malformed(self, op: Op, value: Any) -> str | None:
        expected = super().malformed(op, value)
        if expected is None and op.f == "append" and value[1][0] != payload_of(op):
            return f"[{key_of(op)}, [{payload_of(op)}, its position or None]]"
        return expected

    def state_in(self, read: Op) -> Any:
        return records_of(read)

    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}log{key_of(op)}"]


def records_of(op: Op) -> list[list[int]]:
    """Return the [position, value] pairs of a completed poll or read."""
    result: Any = payload_of(op)
    records: list[list[int]] = result["records"] if isinstance(result, dict) else result
    return records
