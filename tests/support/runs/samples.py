"""Sample runs for tests of reports and of the results browser."""

import json
from pathlib import Path

from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.spec import Spec

RECORD = RunRecord(
    spec=Spec(),
    command="harness run --seed 1",
    started="today",
    target=TargetInfo(target="redis", version="Redis 7.0.15"),
    environment=EnvironmentInfo(environment="local"),
    versions={"python": "3.11"},
)
XSS_PAYLOAD = "<script>alert(1)</script>"


def write_fake_run(
    folder: Path, name: str, *, valid: object = True, why: str = "fine", **spec: object
) -> Path:
    """Write the files of a run, with only the fields that the pages read."""
    full_spec = {"target": "redis", "workload": "set", "nemesis": "kill", "seed": 1, **spec}
    run = folder / f"{full_spec['target']}-{full_spec['workload']}-{full_spec['nemesis']}" / name
    run.mkdir(parents=True)
    record = {
        "spec": full_spec,
        "started": f"2026-01-01T00:00:{name[-2:]}",
        "target": {"version": "7"},
    }
    (run / "test.json").write_text(json.dumps(record))
    if valid is not None:
        claims = {"set": {"valid": valid, "why": why, "evidence": {}}}
        (run / "results.json").write_text(
            json.dumps({"valid": valid, "why": why, "claims": claims})
        )
    (run / "report.html").write_text(f"<p>{XSS_PAYLOAD}</p>")
    return run
