"""Tests that under load the leader batches records for one follower, with little effect on commit
latency.
"""

import asyncio
from collections import Counter

import pytest

from harness.points import collect_marks
from harness.simulation.link import Delays
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.thresholds import DEFAULTS
from tests.support.memorydb.log_operations import append_one_entry, become_log_writer
from tests.targets.memorydb_py.logs import AZS, Logs

pytestmark = pytest.mark.system

STEADY_DELAYS = Delays(low_ns=100_000, high_ns=200_000, slow_per_1024=0)
LARGE_PAYLOAD = b"x" * DEFAULTS.heavy_load_record_bytes
MEDIUM_PAYLOAD = LARGE_PAYLOAD[:3000]  # a heavy load only after about 15 appends
WITHHELD = "a record went to one other AZ alone at first"


async def measure_appends(logs, last, count, payload=LARGE_PAYLOAD):
    """Append `count` records, 2 ms apart; return the last id and each append's latency in ms."""
    latencies_ms = []
    for _ in range(count):
        began = logs.now_ms()
        last = await append_one_entry(logs, last, payload)
        latencies_ms.append(logs.now_ms() - began)
        await asyncio.sleep(0.002)
    return last, latencies_ms


def followers(logs):
    return [az for az in AZS if az != logs.leader()]


@pytest.mark.parametrize(
    ("payload", "fewest", "most"),
    [(LARGE_PAYLOAD, 100, 150), (MEDIUM_PAYLOAD, 110, 160), (b"x", 200, 200)],
    ids=["many write", "some keep writing", "few write"],
)
def test_followers_receive_all_records_and_one_follower_receives_batches_under_load(
    payload, fewest, most, monkeypatch
):
    writes, records, append = Counter(), Counter(), Store.append

    def counting(store, new):
        writes[store._host.name] += bool(new)
        records[store._host.name] += len(new)
        append(store, new)

    async def scenario(logs):
        last = await become_log_writer(logs.clients["u1"])
        await asyncio.sleep(0.1)
        monkeypatch.setattr(Store, "append", counting)
        await measure_appends(logs, last, 100, payload)
        await asyncio.sleep(0.008)
        assert records == dict.fromkeys(AZS, 100)
        assert fewest <= sum(writes[az] for az in followers(logs)) <= most

    Logs(1, delays=STEADY_DELAYS).run(scenario)


@pytest.mark.parametrize("reason", ["pauses", "WAIT"])
def test_no_follower_lags_behind_medium_records_with(reason):
    async def scenario(logs):
        last = await become_log_writer(logs.clients["u1"])
        with collect_marks() as marks:
            for _ in range(40):
                last = await append_one_entry(logs, last, MEDIUM_PAYLOAD)
                if reason == "WAIT":
                    logs.clients["u1"].report_at(last.n)
                else:
                    await asyncio.sleep(0.012)
            assert WITHHELD not in marks
            await measure_appends(logs, last, 40, MEDIUM_PAYLOAD)
            assert WITHHELD in marks

    Logs(1, delays=STEADY_DELAYS).run(scenario)


def test_one_follower_receives_batches_even_if_disks_are_slow():
    async def scenario(logs):
        last = await become_log_writer(logs.clients["u1"])
        disks = {az: logs.world.disk(az) for az in AZS}
        for disk in disks.values():
            disk.fsync_ns = (9_000_000, 9_000_000)
        before = sum(disks[az].fsyncs for az in followers(logs))
        await measure_appends(logs, last, 100)
        assert sum(disks[az].fsyncs for az in followers(logs)) - before < 150

    Logs(1, delays=STEADY_DELAYS).run(scenario)


@pytest.mark.parametrize("how", ["cut", "far"])
def test_failed_or_slow_follower_delays_at_most_one_commit_slightly(how):
    async def scenario(logs):
        last = await become_log_writer(logs.clients["u1"])
        last, baseline_ms = await measure_appends(logs, last, 50)
        for az, other in (followers(logs), followers(logs)[::-1]):
            behind = logs.world.network.link(logs.leader(), other)
            # Delay `other` for one record, so that it is not the fastest follower.
            behind.shape(0.003, 0, 0)
            last = await append_one_entry(logs, last)
            behind.shape(0, 0, 0)
            await asyncio.sleep(0.006)
            link = logs.world.network.link(logs.leader(), az)
            if how == "cut":
                logs.cut(az)
            else:
                link.shape(0.03, 0, 0)
            last, latencies_ms = await measure_appends(logs, last, 50)
            assert max(latencies_ms) < max(baseline_ms) + 9
            assert sum(ms > max(baseline_ms) + 2 for ms in latencies_ms) <= 1
            logs.cut()
            link.shape(0, 0, 0)
            await asyncio.sleep(1)

    Logs(2, delays=STEADY_DELAYS).run(scenario)
