"""Tests that overlapping operations keep a log replica's memory and disk consistent."""

import asyncio
import random
from collections.abc import Awaitable

import pytest

from targets.memorydb_py.log.messages import LogBase
from targets.memorydb_py.log.store import Store
from tests.support.exploration import seeds
from tests.support.memorydb.log_store import (
    append_up_to,
    check_stored_records,
    record,
    run_with_store,
)
from tests.targets.memorydb_py.logs import AZS, Logs


@pytest.mark.parametrize("seed", seeds(20))
def test_truncation_concurrent_with_trims_leaves_the_store_consistent(seed: int) -> None:
    async def scenario(logs: Logs, store: Store) -> None:
        rng = random.Random(seed)
        await append_up_to(store, 21)
        n, last = rng.randint(2, 12), rng.randint(13, 20)

        async def after(wait_s: float, work: Awaitable[None]) -> None:
            await asyncio.sleep(wait_s)
            await work

        await asyncio.gather(
            after(rng.random() * 0.003, store.truncate(last)),
            after(rng.random() * 0.003, store.trim(n, last)),
            after(rng.random() * 0.003, store.trim(n - 1, last)),
        )
        assert 0 < store.base.index <= n
        await append_up_to(store, 24, term=2)
        await check_stored_records(store, {i: 1 if i <= last else 2 for i in range(1, 25)})

    run_with_store(seed, scenario)


def test_installing_a_base_right_after_an_append_leaves_the_store_consistent() -> None:
    async def scenario(logs: Logs, store: Store) -> None:
        await append_up_to(store, 5)
        store.append([record(6, 1)])
        await store.install_base(LogBase(30, 2, 1, 30, 1, dict.fromkeys(AZS, 0)))
        assert (store.last, store.durable, store.index.term_at(30)) == (30, 30, 2)
        await asyncio.sleep(0.01)
        await append_up_to(store, 33, term=3)
        await check_stored_records(store, {30: 2, 31: 3, 32: 3, 33: 3})

    run_with_store(0, scenario)


@pytest.mark.parametrize("which", range(5))
def test_a_missing_segment_is_detected_as_damage(which: int) -> None:
    """A missing second-to-last segment must not be mistaken for a torn write.

    That mistake is possible if the last segment has a single record.
    """

    async def scenario(logs: Logs, store: Store) -> None:
        await append_up_to(store, 11)
        segments = [n for n in store._disk.names() if n.startswith("segment-")]
        assert len(segments) >= 6
        missing = [0, 1, len(segments) // 2, -3, -2][which]
        store._disk.remove(segments[missing])
        reopened = Store(store._host, AZS, lambda: None)
        await reopened.open(create=False)
        assert reopened.meta.incarnation != 0, "the store must count as wiped"
        assert any("missing" in line and "set aside" in line for line in logs.lines)

    run_with_store(0, scenario)


def test_segment_is_listed_once_after_its_creation_fails_on_a_full_disk() -> None:
    """Regression test: the segment was listed twice.

    One trim then removed its file, and the next trim crashed the AZ.
    """

    async def scenario(logs: Logs, store: Store) -> None:
        disk = logs.world.disk("az1")
        await append_up_to(store, 11)
        await store.trim(11, 11)
        for _ in range(2):
            disk.capacity = 0
            with pytest.raises(OSError, match="No space"):
                store.append([record(12, 1)])
            trimming = asyncio.ensure_future(store.trim(11, 11))
            await asyncio.sleep(0.01)
            disk.capacity = None
            await trimming
        for last in range(12, 25):
            await append_up_to(store, last)
            await store.trim(last - 1, last)
        await check_stored_records(store, dict.fromkeys(range(store.base.index + 1, 25), 1))
        assert store.base.index > 20

    run_with_store(0, scenario)
