"""Bugs that are injected into the reference MemoryDB make a run invalid.

The bugs cause incorrect replies about blocking commands, stream entries and TTLs.
"""

from pathlib import Path

import pytest

from harness import pipeline
from harness.results import plan_run
from harness.spec import Spec
from tests.extensions.injected_bugs import BUG_SCENARIOS, BugScenario
from tests.support.exploration import seeds, soak
from tests.support.scripted_runs import simulate

OPTIONS = {"lease-ms": "500", "backoff-ms": "800", "snapshots": "60"}

# CI searches for one bug with each of these generators: queue, stream, ttl and wait.
SAMPLE = ("EXECABORT executes", "XACK not logged", "RENAME forgets", "WAIT counts too many")


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("name", BUG_SCENARIOS)
def test_scripted_operations_detect_an_incorrect_reply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, seed: int
) -> None:
    scenario = BUG_SCENARIOS[name]

    def violated() -> dict[str, str]:
        claims = simulate(
            tmp_path,
            *scenario.faults,
            operations=scenario.operations,
            workload=scenario.workload,
            seed=seed,
            time_limit_s=scenario.time_limit_s,
            concurrency=20,
            options=OPTIONS,
        ).results.claims
        return {name: each.why for name, each in claims.items() if each.valid is False}

    assert not violated()
    scenario.inject(monkeypatch)
    assert scenario.claim in violated()


def is_found_by_a_generated_run(folder: Path, scenario: BugScenario, seed: int) -> bool:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=scenario.workload,
        seed=seed,
        time_limit_s=3,
        rate=150.0,
        concurrency=20,
        options=OPTIONS,
        nemesis=",".join(each.fault for each in scenario.faults) or "none",
        interval_s=0.8 if scenario.faults else None,
    )
    run = plan_run(folder, spec.directory_name)
    with pytest.MonkeyPatch.context() as patch:
        scenario.inject(patch)
        pipeline.execute(spec, run)
    return pipeline.judge(run).results.claims[scenario.claim].valid is False


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, nightly=1))
@pytest.mark.parametrize(
    "name", [n if n in SAMPLE else soak(n) for n in BUG_SCENARIOS if n != "replicas forget"]
)
def test_generated_operations_detect_an_incorrect_reply(
    tmp_path: Path, name: str, seed: int
) -> None:
    """Each bug must be found by at least one of 30 random runs.

    In 2 to 7 measured runs for each bug, the lowest hit rate was 2 of 7 ("LMOVE wakes nobody"). At
    that rate, all 30 runs miss the bug less than once in 20,000 nights. "replicas forget" was found
    in 0 of 7 runs, which justifies no bound, so only the scripted test covers that bug.
    """
    assert any(
        is_found_by_a_generated_run(tmp_path, BUG_SCENARIOS[name], seed + n) for n in range(30)
    )
