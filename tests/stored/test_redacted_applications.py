"""Tests that removing long values from a history does not change the verdict of a recheck."""

import shlex
import sys
from pathlib import Path

import pytest

from harness import pipeline
from harness.results import Run
from harness.spec import Spec
from tests.support.fault_plans import LOSSY_FAILOVER

# Each transaction undoes itself, so its loss is harmless. APPEND needs the bytes of its value.
APPLICATION = """
import os, time
from tests.plugins.applications.programs.client import Client
client = Client((os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])), 2)
end, number = time.monotonic() + 3, 0
while time.monotonic() < end:
    key = f"draft:{(number := number + 1)}"
    client.send([["MULTI"], ["APPEND", key, "long " * 40], ["DEL", key], ["EXEC"]])
    time.sleep(0.02)
client.send([["SET", "done", "1"]])
"""


@pytest.mark.real
def test_superseded_writes_with_long_values_stay_superseded(tmp_path: Path) -> None:
    spec = Spec(
        target="redis",
        nodes=2,
        application=shlex.join([sys.executable, "-S", "-c", APPLICATION]),
        application_variables={"PYTHONPATH": str(Path(__file__).parents[2])},
    )
    run = Run(tmp_path / "run")
    stored = pipeline.run(spec, run, plan=LOSSY_FAILOVER).claims["kept-writes"]
    assert stored.valid is True
    assert stored.evidence["superseded_writes"] > 0
    results = pipeline.recheck_run(run).results
    assert results.claims["kept-writes"].valid is True
    assert any("--keep-values" in warning for warning in results.warnings)
