"""Runs the anomaly scenarios on real processes.

The anomalies must occur on real servers and on the Python model of Redis, but not on the reference
MemoryDB.
"""

import asyncio
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from targets.memorydb_py.target import MemoryDB
from targets.replicated.redis_model.target import RedisModel
from targets.replicated.vanilla import Redis
from tests.support.anomaly_scenarios import ANOMALY_SCENARIOS, AnomalyScenario, run_anomaly_scenario
from tests.support.exploration import soak, soak_except
from tests.targets.memorydb_py.anomaly_scenarios import (
    RECIPES,
    Recipe,
    a_resumed_primary_executes_no_queued_request,
    a_wait_that_times_out_loses_no_write,
    replicas_may_differ_and_the_primary_does_not,
)
from tests.targets.memorydb_py.anomaly_scenarios import play as play_recipe

pytestmark = pytest.mark.real
# These scenarios depend on real sockets, signals or clocks. The others also run in the simulator,
# so here they run only nightly.
NEED_REAL_PROCESSES = (
    replicas_may_differ_and_the_primary_does_not,
    a_wait_that_times_out_loses_no_write,
    a_resumed_primary_executes_no_queued_request,
)


@pytest.mark.parametrize(
    "any_server", ["redis-7.0", soak("valkey-9.1"), soak("redis-6.2")], indirect=True
)
@pytest.mark.parametrize("story", ANOMALY_SCENARIOS, ids=lambda s: s.__name__)
def test_anomaly_is_reproduced_on_a_real_server(
    nothing_left: Path, any_server: Path, story: AnomalyScenario
) -> None:
    env = LocalEnvironment(EnvironmentOptions(nodes=3, run_dir=nothing_left))
    target = Redis(env, TargetOptions(binary=str(any_server), timeout_s=5.0))
    asyncio.run(run_anomaly_scenario(env, target, story))


# `test_simulated_runs.py` runs every scenario on the simulated model.
@pytest.mark.parametrize(
    "story", soak_except(ANOMALY_SCENARIOS, ANOMALY_SCENARIOS[0]), ids=lambda s: s.__name__
)
def test_anomaly_is_reproduced_on_the_redis_model(
    nothing_left: Path, story: AnomalyScenario
) -> None:
    env = LocalEnvironment(EnvironmentOptions(nodes=3, run_dir=nothing_left))
    asyncio.run(run_anomaly_scenario(env, RedisModel(env, TargetOptions(timeout_s=5.0)), story))


@pytest.mark.parametrize(
    "recipe",
    [
        pytest.param(r, id=r.__name__, marks=[] if r in NEED_REAL_PROCESSES else pytest.mark.soak)
        for r in RECIPES
    ],
)
def test_anomaly_is_absent_from_the_reference(nothing_left: Path, recipe: Recipe) -> None:
    env = LocalEnvironment(EnvironmentOptions(nodes=3, run_dir=nothing_left))
    target = MemoryDB(env, TargetOptions(timeout_s=5.0))
    asyncio.run(play_recipe(env, target, recipe))
