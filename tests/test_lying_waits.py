"""A reference that lies to clients that wait, about entries of streams, or about times to live is
found invalid."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness import campaign
from harness.results import plan_run
from harness.spec import Spec
from tests.extensions.lying_waits import LIES
from tests.support.exploration import soak

OPTIONS = {"lease-ms": "500", "backoff-ms": "800", "snapshots": "60"}

# One bug for each property that test_lying_servers.py does not cover. The others run nightly.
SAMPLE = ("last first", "served after they left", "XACK not logged", "replicas forget")


@pytest.mark.parametrize("name", [name if name in SAMPLE else soak(name) for name in LIES])
def test_a_lie_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    told = LIES[name]
    spec = Spec(
        target="memorydb", environment="simulated", workload=told.workload, seed=told.seed,
        time_limit_s=3, rate=150.0, concurrency=20, options=OPTIONS, nemesis=told.nemesis,
        interval_s=None if told.nemesis == "none" else 0.8,
    )  # fmt: skip
    run = plan_run(tmp_path, spec.directory_name)
    with monkeypatch.context() as patch:
        told.lie(patch)
        campaign.execute(spec, run)
    claims = campaign.judge(run).results.claims
    invalid = {name for name, verdict in claims.items() if verdict.judged and not verdict.valid}
    assert told.claims & invalid, {name: verdict.why for name, verdict in claims.items()}
