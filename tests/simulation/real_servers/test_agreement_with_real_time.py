"""Simulated failovers take as long, and lose as much, as those of --env local."""

import math
import statistics
from pathlib import Path

import pytest

from tests.simulation.real_servers.binaries import REDIS_7, binary_named
from tests.simulation.real_servers.failovers import failover_time_s, lost_writes
from tests.support.exploration import SEED, soak

pytestmark = [pytest.mark.real, pytest.mark.timeout(1800)]
SEEDS = range(SEED or 0, (SEED or 0) + 10)
TOLERANCE = 0.2


@pytest.mark.parametrize(
    ("target", "measure"),
    [
        soak("sentinel", failover_time_s),
        soak("cluster", failover_time_s),
        soak("sentinel", lost_writes),
    ],
)
def test_the_medians_agree(target: str, measure, tmp_path: Path) -> None:
    binary, medians = binary_named(REDIS_7), {}
    for environment in ("simulated", "local"):
        values = [
            measure(binary, tmp_path, target=target, environment=environment, seed=seed)
            for seed in SEEDS
        ]
        ordered = sorted(math.inf if value is None else round(value, 2) for value in values)
        medians[environment] = statistics.median(ordered)
        print(f"\n{target}, {measure.__name__}, {environment}: {medians[environment]:g} {ordered}")
    assert 0 < medians["local"] < math.inf
    print(f"simulated / local: {medians['simulated'] / medians['local']:.2f}")
    assert medians["simulated"] == pytest.approx(medians["local"], rel=TOLERANCE)
