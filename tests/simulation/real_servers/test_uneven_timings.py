"""The timings with which hunts leave replicas at different offsets, and split messages."""

import asyncio
import math
import random

import pytest

from harness.account.faults import Faults
from harness.checkers.datatypes.expiry import ClockErrors
from harness.environments.simulated_server_links import ServerLinks, parse_timings
from harness.errors import UsageError
from harness.history.events import LagSeen
from harness.simulation.world import World
from tests.simulation.real_servers.bench import Bench
from tests.simulation.real_servers.binaries import BINARIES, REDIS_7, REDIS_8, VALKEY
from tests.simulation.real_servers.runs import failed_checks, fault, run_on
from tests.support.exploration import seeds, soak_except

NAMES = ("n1", "n2", "n3", "n4")


def each_binary(*, in_ci):
    """Parametrize a test of the harness's own timing, for which one server suffices in CI."""
    return pytest.mark.parametrize("binary", soak_except(BINARIES, in_ci), indirect=True)


def random_grudge(rng):
    return {sink: frozenset(rng.sample(NAMES, rng.randrange(4))) - {sink} for sink in NAMES}


@pytest.mark.parametrize("seed", seeds(5, 50))
def test_a_staggered_partition_changes_each_link_once_and_is_whole_when_it_returns(seed):
    world, rng, states = World(seed), random.Random(seed), []
    links, cut = ServerLinks(world, 300_000_000, seed), world.cut
    world.cut = lambda flows: (cut(flows), states.append(world.network.cuts))

    async def main():
        steps = 0
        for grudge in (random_grudge(rng) for _ in range(5)):
            before, began = world.network.cuts, world.loop.time()
            states.clear()
            await links.apply(grudge)
            after = world.network.cuts
            assert after == {(source, sink) for sink in grudge for source in grudge[sink]}
            changes = [a ^ b for a, b in zip([before, *states], states, strict=False)]
            assert sum(map(len, changes)) == len(before ^ after)
            assert world.loop.time() - began < 0.301
            steps += len(states)
        assert steps > 10

    world.run(main())


def test_isolating_a_machine_leaves_the_partitions_as_they_were():
    world = World(1)
    links = ServerLinks(world, 300_000_000, 1)

    async def main():
        await links.apply({"n3": frozenset({"n2"})})
        async with links.isolating(["n1"], NAMES):
            assert world.network.cuts >= {("n1", "n2"), ("n1", "n3"), ("n2", "n3")}
            await asyncio.sleep(0)
        assert world.network.cuts == {("n2", "n3")}

    world.run(main())


@pytest.mark.parametrize(
    "given",
    [{"backoff": "1"}, {"short-reads": "1"}, {"stagger": "1s"}, {"replication-delay": "x"}],
)
def test_an_invalid_timing_is_refused(given):
    with pytest.raises(UsageError, match=next(iter(given))):
        parse_timings(given)


@pytest.mark.simulated_servers
def test_short_reads_split_commands_repeatably_and_lose_no_byte(binary, tmp_path):
    async def count_reads(bench):
        client = await bench.start("n1")
        before = int(await client.info("total_reads_processed"))
        for number in range(99):
            assert await client.call("ECHO", f"{number:0100}") == f"{number:0100}"
        return int(await client.info("total_reads_processed")) - before

    def reads(name, **options):
        return Bench(binary, tmp_path / name, **options).run(count_reads)

    short = {"short-reads": "yes"}
    assert reads("plain") == 100
    assert 150 < reads("first", **short) == reads("second", **short)


@pytest.mark.simulated_servers
@each_binary(in_ci=REDIS_8)
def test_replicas_lag_only_with_a_replication_delay(binary, tmp_path):
    def largest_lag(name, **options):
        checked = run_on(binary, tmp_path / name, nemesis="none", rate=100, env_options=options)
        assert checked.results.valid is True
        events = checked.recorded.events.of(LagSeen)
        return max(lag or 0 for e in events for lags in e.what.behind.values() for lag in lags)

    assert largest_lag("slow", **{"replication-delay": "400ms"}) > 1000
    assert largest_lag("plain") < 1000


@pytest.mark.simulated_servers
@pytest.mark.parametrize("background", [True, False])
@each_binary(in_ci=VALKEY)
def test_a_fault_heals_during_a_planned_failover_only_in_the_background(
    binary, tmp_path, background
):
    """FAILOVER waits for its successor, so it succeeds only if the partition heals meanwhile."""
    checked = run_on(
        binary,
        tmp_path,
        fault("partition-primary", 0.3, 1.2),
        fault("server-failover", 0.5, 3, to="n2", background=background),
        time_limit_s=4,
    )
    partition, failover = Faults.of(checked.recorded, with_skipped=True)
    assert failover.happened == background
    assert (partition.healed < failover.injected) == background
    if background:
        assert (failover.promoted, failover.details["how"]) == ("n2", "FAILOVER")
        assert failover.confirmed
    assert not failed_checks(checked)


@pytest.mark.simulated_servers
@each_binary(in_ci=REDIS_7)
def test_a_restart_waits_for_a_failover_that_the_harness_directs(binary, tmp_path):
    checked = run_on(
        binary,
        tmp_path,
        fault("slow", 0.1, 2.5, victim="n2", delay_ms=100),
        fault("server-failover", 0.5, 3, to="n2", background=True),
        fault("kill", 0.55, 2.8, victim="n1"),
        time_limit_s=4,
    )
    _, failover, kill = Faults.of(checked.recorded)
    assert 0.6e9 < failover.injected <= kill.began + 10**6
    assert kill.healing - kill.began == pytest.approx(2.25e9, abs=10**7)  # it keeps its duration
    assert not failed_checks(checked)


@pytest.mark.simulated_servers
@each_binary(in_ci=REDIS_7)
def test_polls_reuse_their_connections_across_restarts(binary, tmp_path):
    faults = fault("kill", 1, 2, victim="n2"), fault("power", 3, 4, victim="n3")
    checked = run_on(binary, tmp_path, *faults, target="sentinel", time_limit_s=6, trace=True)
    assert checked.results.valid is True
    trace = next(tmp_path.rglob("trace*")).read_text()
    assert 0 < trace.count("established operator>") < 100


@pytest.mark.simulated_servers
def test_a_clients_clock_may_be_stale_by_the_slowest_link(binary, tmp_path):
    """One client measures the server's clock for all, and its link may be the slowest."""
    checked = run_on(
        binary, tmp_path, nemesis="none", nodes=1, env_options={"latency": "1ms..30ms"}
    )
    clocks = ClockErrors(checked.recorded)
    assert clocks.against_client_ms() == math.ceil(clocks.since(0) / 1e6) + 30
