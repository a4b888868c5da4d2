"""The seed varies latency, process ids, start times and randomness; --env-option fixes latency."""

import asyncio
import hashlib
import re
from pathlib import Path

import pytest

from tests.simulation.real_servers.bench import Bench
from tests.simulation.real_servers.binaries import REDIS_7, binary_named
from tests.simulation.real_servers.runs import run_on

pytestmark = pytest.mark.simulated_servers
MILLISECOND = 1_000_000


def test_seeds_choose_different_networks(tmp_path: Path) -> None:
    binary = binary_named(REDIS_7)
    benches = [Bench(binary, tmp_path, seed) for seed in range(20)]
    networks = [bench.env.describe().binaries for bench in benches]
    for bench in benches:
        bench.run(lambda _: asyncio.sleep(0))
    assert len({each.latency_ns for each in networks}) >= 3
    assert len({each.jitter_ns / each.latency_ns for each in networks}) >= 3


def test_each_process_has_its_own_pid_start_time_and_random_stream(tmp_path: Path) -> None:
    async def identities(bench: Bench) -> list[tuple[str, str, str]]:
        clients = await asyncio.gather(*map(bench.start, bench.env.nodes))
        found = []
        for node, client in zip(bench.env.nodes, clients, strict=True):
            started = re.findall(r"\d\d:\d\d:\d\d\.\d+", await bench.log(node))[0]
            found.append((await client.info("process_id"), await client.info("run_id"), started))
        return found

    binary = binary_named(REDIS_7)
    runs = [Bench(binary, tmp_path / str(seed), seed).run(identities) for seed in (1, 2, 3)]
    pids, run_ids, _ = zip(*(each for run in runs for each in run), strict=True)
    assert len(set(pids)) == len(set(run_ids)) == 9
    starts = [tuple(started for _, _, started in run) for run in runs]
    assert len(set(starts)) == len(runs)
    assert all(len(set(each)) > 1 for each in starts)


@pytest.mark.parametrize("jitter_ms", [0, 4])
def test_the_options_set_the_round_trip_time(jitter_ms: int, tmp_path: Path) -> None:
    async def round_trips_ms(bench: Bench) -> list[float]:
        client, times = await bench.start("n1"), []
        for _ in range(100):
            began = bench.env.now()
            await client.call("PING")
            times.append((bench.env.now() - began) / MILLISECOND)
        return sorted(times)

    bench = Bench(binary_named(REDIS_7), tmp_path, latency="5ms", jitter=f"{jitter_ms}ms")
    # One segment in a hundred is delayed much more, so the slowest round trips are left out.
    times = bench.run(round_trips_ms)[:90]
    assert 10 <= times[0] <= times[-1] <= 10 + 2 * jitter_ms + 0.2
    assert times[-1] - times[0] >= jitter_ms / 2


def test_the_record_has_the_network_and_the_hash_of_the_binary(tmp_path: Path) -> None:
    options = {"latency": "2ms", "jitter": "500us"}
    checked = run_on(binary_named(REDIS_7), tmp_path, time_limit_s=1, env_options=options)
    recorded = checked.record.environment.binaries
    assert (recorded.latency_ns, recorded.jitter_ns) == (2 * MILLISECOND, MILLISECOND // 2)
    ((digest, version),) = recorded.versions_by_sha256.items()
    assert digest == hashlib.sha256(binary_named(REDIS_7).read_bytes()).hexdigest()
    assert version.startswith("Redis 7.0.")
