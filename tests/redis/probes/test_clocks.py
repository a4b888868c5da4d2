"""Measuring the clock error of external servers."""

import sys
from pathlib import Path

import pytest

from harness import pipeline
from harness.history.events import ClocksSeen
from harness.history.files import read_history
from harness.history.recorded import Recorded
from harness.redis.probes.clocks import offset_bounds
from harness.results import plan_run
from harness.spec import Spec
from tests.support.live_redis import redis_server

MS = 1_000_000
APPLICATION = f"""{sys.executable} -c '
import os, redis, time
r = redis.Redis.from_url(os.environ["REDIS_URL"])
r.set("k", "v", px=100)
r.get("k")
time.sleep(0.3)
r.get("k")
'"""


@pytest.mark.parametrize(
    ("answers", "bounds"),
    [
        ([(0, 1)], (0, 1)),
        ([(0, 1), (-1, 2), (-100, 50)], (-1, 2)),  # a slow reply adds no information
        ([(0, 1), (300, 301)], (0, 301)),  # the clock was set forward
        ([(0, 1), (50, 90), (1, 2)], (0, 90)),  # even a slow reply reveals a clock jump
        ([(0, 100), (-5, 99)], (-5, 100)),  # a high-latency network
    ],
)
def test_clock_offset_bounds_cover_all_samples(
    answers: list[tuple[int, int]], bounds: tuple[int, int]
) -> None:
    assert offset_bounds([(low * MS, high * MS) for low, high in answers]) == (
        bounds[0] * MS,
        bounds[1] * MS,
    )


@pytest.mark.real
@pytest.mark.parametrize("workload", [{"workload": "ttl"}, {"application": APPLICATION}])
def test_key_expiry_is_checked_on_an_external_server(
    tmp_path: Path, workload: dict[str, str]
) -> None:
    with redis_server(tmp_path / "data") as port:
        spec = Spec(addresses=f"127.0.0.1:{port}", time_limit_s=4, seed=1, **workload)
        run = plan_run(tmp_path / "results", spec.directory_name)
        results = pipeline.run(spec, run)
    assert results.valid is True, results.why
    (seen,) = Recorded(read_history(run.history)[0]).events.of(ClocksSeen)
    low, high = seen.what.ahead["n1"]
    assert 0 <= high - low < 1000 * MS
