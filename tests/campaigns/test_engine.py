"""The loop that executes jobs: capacity, resuming, and jobs that depend on earlier results."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from harness.campaigns.engine import Executor, Job, execute
from harness.campaigns.repeat import run_seeds
from tests.support.exploration import seeds


@pytest.mark.parametrize("seed", seeds(5))
def test_every_job_that_is_not_completed_runs_once_within_the_capacity(seed: int) -> None:
    rng = random.Random(seed)
    capacity, lag = rng.randint(1, 6), rng.randint(1, 8)
    completed = set(rng.sample(range(40), rng.randint(0, 40)))
    started: list[int] = []
    results: dict[int, int] = {}

    def jobs() -> Iterator[Job[int] | None]:
        for number in range(40):
            while number >= lag and number - lag not in {*completed, *results}:
                yield None
            yield Job(number, partial(pow, number, 2))

    def on_start(number: int) -> None:
        started.append(number)
        assert len(started) - len(results) <= capacity

    with ThreadPoolExecutor(8) as pool:
        executor = Executor(pool.submit, lambda: capacity)
        for number, future in execute(jobs(), executor, completed=completed, on_start=on_start):
            results[number] = future.result()
    assert started == [number for number in range(40) if number not in completed]
    assert results == {number: number**2 for number in started}


def test_a_series_starts_no_run_before_the_previous_result_is_consumed() -> None:
    started: list[int] = []
    for _ in run_seeds(started.append, 7, None):
        if started[-1] == 9:
            break
    assert started == [7, 8, 9]
    assert list(run_seeds(str, -1, 2)) == ["-1", "0"]
