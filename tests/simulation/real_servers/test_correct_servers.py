"""The simulation accuses no correct server, and lets Sentinels fail over as real ones do."""

import shutil
from collections import Counter
from pathlib import Path

import pytest

from harness.random_streams import stream
from harness.registry import names
from harness.verdicts import VERDICT_NAMES
from tests.simulation.real_servers.binaries import BINARIES, binary_named
from tests.simulation.real_servers.failovers import failover_time_s
from tests.simulation.real_servers.runs import TOPOLOGIES, run_on
from tests.support.exploration import SEED, soak, soak_except

pytestmark = pytest.mark.simulated_servers
FIRST_SEED = SEED or 0
WORKLOADS = sorted(set(names("harness.workloads")) - {"application", "differential"})
# Replicas lag, so these workloads find stale reads on a correct server.
READING_REPLICAS = ("replica-reads", "sessions")
# No fault of these restarts a server, and none lasts long enough for a failover.
HARMLESS_FAULTS = ("none", "slow", "reset", "cut-replication", "slow,clock-drift")


@pytest.mark.parametrize(
    "workload", soak_except(WORKLOADS, "blocking", "commands", "messages", "register", "set", "ttl")
)
def test_every_workload_runs(workload: str, tmp_path: Path) -> None:
    binary = binary_named(BINARIES[WORKLOADS.index(workload) % len(BINARIES)])
    results = run_on(binary, tmp_path, workload=workload, time_limit_s=3, rate=100).results
    print(f"\n{workload}: {VERDICT_NAMES[results.valid]}")
    assert results.claims["coverage"].valid is True, results.why
    assert results.valid is True or workload in READING_REPLICAS, results.why


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("count", [3, soak(200)])
def test_no_run_that_loses_nothing_is_invalid(count: int, tmp_path: Path) -> None:
    workloads = [each for each in WORKLOADS if each not in READING_REPLICAS]
    verdicts, invalid = Counter(), []
    for seed in range(FIRST_SEED, FIRST_SEED + count):
        choice = stream(seed, "correct servers").choice
        checked = run_on(
            binary_named(choice(BINARIES)),
            tmp_path / str(seed),
            target=TOPOLOGIES[seed % len(TOPOLOGIES)],
            workload=choice(workloads),
            nemesis=choice(HARMLESS_FAULTS),
            seed=seed,
            time_limit_s=5,
            interval_s=1,
            hold_s=0.5,
            rate=60,
        )
        results = checked.results
        verdicts[VERDICT_NAMES[results.valid]] += 1
        if results.valid is True:
            shutil.rmtree(tmp_path / str(seed))
        else:
            print(f"\n{VERDICT_NAMES[results.valid]}: {checked.record.command}\n  {results.why}")
        if results.valid is False:
            invalid.append(checked.record.command)
    print(f"\nof {count} runs: {dict(verdicts)}")
    assert not invalid
    assert verdicts["valid"] > count / 2


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(("count", "tolerated"), [(1, 0), soak(3, 0), soak(50, 2)])
def test_sentinels_replace_a_dead_primary(count: int, tolerated: int, tmp_path: Path) -> None:
    missed = [
        seed
        for seed in range(FIRST_SEED, FIRST_SEED + count)
        if failover_time_s(
            binary_named(BINARIES[seed % len(BINARIES)]), tmp_path, target="sentinel", seed=seed
        )
        is None
    ]
    print(f"\nSentinels missed {len(missed)} of {count} failovers; seeds: {missed}")
    assert len(missed) <= tolerated
