"""Runs scenarios on the storage of one log replica."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from targets.memorydb_py.log.messages import ENTRIES, Record
from targets.memorydb_py.log.storage.index import RecordCache
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.thresholds import Thresholds
from tests.targets.memorydb_py.logs import AZS, Logs


def record(index: int, term: int) -> Record:
    return Record(index, term, ENTRIES, 1, index, index, b"%d of term %d" % (index, term))


def run_with_store(seed: int, scenario: Callable[[Logs, Store], Awaitable[None]]) -> None:
    """Run a scenario on a log replica's storage alone, with many small segment files."""

    async def start_and_wait(logs: Logs) -> None:
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        async def main(host: Any) -> None:
            store = Store(host, AZS, lambda: None, Thresholds(segment_bytes=100))
            await store.open(create=True)
            syncing = asyncio.ensure_future(store.fsync_forever())
            try:
                await scenario(logs, store)
                assert not syncing.done() or syncing.result()
                done.set_result(None)
            except BaseException as e:
                done.set_exception(e)
            syncing.cancel()
            await asyncio.Event().wait()

        logs.world.start("az1", logs.world.machines["m1"], main)
        async with asyncio.timeout(60):
            await done
        assert not logs.exits

    Logs(seed).run(start_and_wait, begin=False)


async def append_up_to(store: Store, last: int, term: int = 1) -> None:
    """Append records up to the index `last`, waiting for each to become durable."""
    while store.last < last:
        store.append([record(store.last + 1, term)])
        while store.durable < store.last:
            await asyncio.sleep(0.001)


async def check_stored_records(store: Store, terms: dict[int, int]) -> None:
    """Check that exactly the expected records are stored: in memory, on disk and reopened.

    Args:
        terms: The expected term of each record, by index.
    """
    while store.durable < store.last:
        await asyncio.sleep(0.001)
    assert store.last == max(terms)
    reopened = Store(store._host, AZS, lambda: None)
    await reopened.open(create=False)
    assert (reopened.base, reopened.last) == (store.base, store.last)
    assert reopened.index.members == store.index.members
    store.index._cache = RecordCache()  # empty the cache to force reads from disk
    for each in (store, reopened):
        for index in range(each.base.index + 1, each.last + 1):
            found = each.read_record(index)
            assert (found.index, found.term) == (index, terms[index])
            assert each.index.term_at(index) == terms[index]
