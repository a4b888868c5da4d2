"""A power failure loses the same kinds of writes in a simulation as with --env local."""

from pathlib import Path

import pytest

from harness.account.faults import Faults
from harness.campaigns.clues import clues_of
from harness.campaigns.replay import replay
from harness.campaigns.shrinking.shrink import shrink
from harness.judging.checked_run import CheckedRun
from harness.judging.violations import violations
from harness.report.run_summary import summarize
from harness.results import Run
from tests.simulation.real_servers.binaries import REDIS_7, REDIS_8, binary_named
from tests.simulation.real_servers.runs import effective_faults, failed_checks, fault, run_on
from tests.support.exploration import soak
from tests.support.runs.real import DURABLE, in_environment

# A power failure may keep any part of the unsynced writes, so there are several.
POWER_FAILURES_AT_S = (2.3, 4.6, 6.9, 9.2)


@pytest.mark.parametrize(
    "environment", [in_environment("simulated"), in_environment("local", soak=True)]
)
@pytest.mark.parametrize("rewrites", [False, True], ids=["plain", "rewrite"])
@pytest.mark.parametrize(
    ("appendfsync", "is_durable"), [("always", True), ("everysec", False), soak("no", False)]
)
def test_only_appendfsync_always_survives_power_failures(
    appendfsync: str, is_durable: bool, rewrites: bool, environment: str, tmp_path: Path
) -> None:
    faults = []
    for at_s in POWER_FAILURES_AT_S:
        faults += [fault("rewrite", at_s - 0.8, at_s + 0.3)] * rewrites
        faults.append(fault("power-all", at_s, at_s + 0.3))
    checked = run_on(
        binary_named(REDIS_7),
        tmp_path,
        *faults,
        environment=environment,
        nodes=1,
        options={"appendonly": "yes", "appendfsync": appendfsync},
        # On ext4, a server that does not sync may refuse to restart, which hides its losses.
        env_options={} if is_durable else {"file-system": "xfs"},
        time_limit_s=10.5,
        rate=60,
    )
    results = checked.results
    print(f"\n{environment}, {appendfsync}, {rewrites=}: {results.claims['loss'].why}")
    assert effective_faults(checked) == {each.fault for each in faults}
    assert results.valid is results.claims["set"].valid is is_durable, results.why


def run_with_everysec(folder: Path, options: dict[str, str]) -> CheckedRun:
    """Execute a short form of the run of docs/findings/aof-zero-tail.md."""
    return run_on(
        binary_named(REDIS_8),
        folder,
        nodes=1,
        nemesis="power",
        options={"appendonly": "yes", **options},
        max_loss_s=3,
        rate=30,
        rest_s=1.5,
        hold_s=0.2,
        time_limit_s=20,
    )


@pytest.mark.simulated_servers
def test_zeros_keep_a_server_from_starting_and_the_run_names_the_repair(tmp_path: Path) -> None:
    checked = run_with_everysec(tmp_path, {})
    found = violations(checked.results, checked.recorded)
    refusal = next(each for each in found if each.claim == "crashes")
    assert refusal.id == "data-refused"
    assert clues_of(refusal, checked).bug.startswith("aof-zero-tail")
    step = summarize(checked.record, checked.results, checked.run.path).next
    assert "aof-load-corrupt-tail-max-size 4096" in step.text
    assert "--option appendfsync=always" in step.command


@pytest.mark.simulated_servers
def test_a_server_that_may_cut_the_tail_survives_the_zeros(tmp_path: Path) -> None:
    checked = run_with_everysec(tmp_path, {"aof-load-corrupt-tail-max-size": "4096"})
    assert any("zero_tails" in each.details for each in Faults.of(checked.recorded))
    assert checked.results.valid is True, checked.results.why


def run_with_io_threads(count: int, folder: Path) -> CheckedRun:
    """Execute the run of docs/findings/redis-io-threads.md in the simulator."""
    return run_on(
        binary_named(REDIS_8),
        folder,
        nodes=1,
        nemesis="slow-disk,power",
        options={**DURABLE, "io-threads": str(count)},
        concurrency=30,
        rate=200,
        time_limit_s=12,
        interval_s=0.8,
    )


@pytest.mark.simulated_servers
def test_the_bug_of_io_threads_is_found_and_replays(tmp_path: Path) -> None:
    checked = run_with_io_threads(2, tmp_path)
    print(f"\nio-threads 2: {checked.results.claims['loss'].why}")
    assert "set" in failed_checks(checked)
    assert replay(checked.run).identical


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.simulated_servers
def test_the_bug_of_io_threads_shrinks(tmp_path: Path) -> None:
    shrunk = shrink(run_with_io_threads(2, tmp_path).run, Run(tmp_path / "shrunk"))
    print(f"\nfrom {shrunk.before} to {shrunk.after} in {shrunk.trials} trials")
    assert shrunk.results.claims["set"].valid is False
    assert shrunk.after.operations < shrunk.before.operations / 2


@pytest.mark.simulated_servers
def test_the_same_run_without_io_threads_is_valid(tmp_path: Path) -> None:
    checked = run_with_io_threads(1, tmp_path)
    assert effective_faults(checked) == {"slow-disk", "power"}
    assert checked.results.valid is True, checked.results.why
