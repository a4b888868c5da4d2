"""The number of parallel real runs follows the load of a modelled machine."""

import subprocess
import sys

import pytest

from harness.campaigns import load
from harness.campaigns.load import AdaptiveJobs, MachineSample
from harness.campaigns.workers import workers
from tests.support.exploration import random_for


def settle(cpus: int, per_job: float, others: float, slots: int = 1000, **limits: float) -> int:
    """Return the final number of jobs. Other programs use `others` CPUs after the first minutes."""
    machine = MachineSample(0, cpus, 0, **limits)
    jobs = AdaptiveJobs(lambda: machine)
    for step in range(80):
        demand = jobs.count * per_job + others * (step > 10)
        machine = machine._replace(
            time_s=machine.time_s + 20,
            busy_s=machine.busy_s + 20 * min(cpus, demand),
            memory=(slots - jobs.count) * load.MEMORY_PER_JOB,
        )
        jobs.record(20 * per_job, 20 * max(1, demand / cpus))
    return jobs.count


def test_jobs_fill_the_cpus_that_other_programs_leave() -> None:
    rng = random_for("load")
    for _ in range(200):
        cpus, per_job = rng.choice([2, 4, 16]), rng.uniform(0.02, 0.9)
        others = rng.uniform(0, 1.5 * cpus)
        ideal = (load.TARGET_UTILIZATION * cpus - others) / per_job
        ideal = max(1, min(ideal, load.MAX_JOBS_PER_CPU * cpus))
        assert settle(cpus, per_job, others) == pytest.approx(ideal, abs=0.51)


def test_memory_and_a_cpu_quota_limit_the_jobs() -> None:
    assert settle(4, 0.1, 0, slots=6) == 5
    assert settle(64, 0.25, 0, quota=2) == 6


def test_an_explicit_number_of_jobs_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "MIN_SAMPLE_S", 0)
    for at_once, expected in ((7, 7), (None, 1)):
        with workers(at_once, adaptive=True) as executor:
            executor.record_usage(10_000, 1)
            assert executor.capacity() == expected


def test_cpu_time_includes_child_processes() -> None:
    before = load.cpu_time()
    spin = "import time\nwhile time.process_time() < 0.1: pass"
    subprocess.run([sys.executable, "-c", spin], check=True)
    assert load.cpu_time() - before > 0.09
