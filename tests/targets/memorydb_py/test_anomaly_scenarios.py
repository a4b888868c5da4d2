"""Runs scenarios in which Redis shows anomalies on the simulated reference MemoryDB."""

from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from targets.memorydb_py.target import MemoryDB
from tests.targets.memorydb_py.anomaly_scenarios import RECIPES, Recipe, play


@pytest.mark.system
@pytest.mark.parametrize("recipe", RECIPES, ids=lambda r: r.__name__)
def test_reference_survives_redis_anomaly_scenario(tmp_path: Path, recipe: Recipe) -> None:
    env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path, seed=1))
    env.run(play(env, MemoryDB(env, TargetOptions(timeout_s=5.0)), recipe))
