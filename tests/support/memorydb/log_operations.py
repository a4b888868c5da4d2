"""Appends to, trims and reads a simulated transaction log."""

import asyncio

from targets.memorydb_py.log import inspect
from targets.memorydb_py.log.interface import Batch, Id, Refused
from tests.targets.memorydb_py.logs import Logs, entries, leadership_entry


async def become_log_writer(log, payload: bytes = b"me") -> Id:
    """Become the log's only writer by appending a leadership entry; return that entry's id.

    Retries until the log accepts the entry.
    """
    while True:
        tail = await log.tail()
        batch = leadership_entry(tail, payload)
        try:
            await log.append(tail, batch)
        except Refused:
            continue
        return batch.id


async def append_one_entry(logs: Logs, last: Id, payload: bytes = b"x") -> Id:
    batch = entries(last, 1, payload)
    await logs.clients["u1"].append(last, batch)
    return batch.id


async def append_and_trim(logs: Logs, last: Id, count: int, *, trim: int = 0) -> Id:
    """Append `count` entries; if `trim` is set, then trim the log up to that entry number.

    A trim removes only whole segments, and starts a new segment.
    """
    for _ in range(count):
        last = await append_one_entry(logs, last, b"entry %d" % (last.n + 1))
    if trim:
        logs.clients["u1"].trim(trim)
        await asyncio.sleep(0.1)
    return last


async def trim_point_of(az: str) -> int:
    """Return the number of the last entry that a log replica has trimmed from its copy."""
    return (await read_az_log(az))[0]


async def read_az_log(az: str) -> tuple[int, list[Batch]]:
    """Read a log replica's copy; return (number of the last trimmed entry, batches of entries)."""
    batches: list[Batch] = []
    trimmed = await inspect.read_committed_entries(
        az, (f"{az}@operator", 6379), 0, lambda after, more: batches.extend(more)
    )
    return trimmed, batches
