"""Every command line in the documents of a release still has the same meaning."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path
from typing import Any

import msgspec
import pytest

from harness.spec import Spec
from tests.stored.command_lines import resolve_command_line, write_files

COMMAND_LINE_COUNTS = {
    "d120ed1": 20,
    "8f14c01": 70,
    "c9740fa9": 126,
    "f63831ef": 139,
    "eff13469": 162,
    "02fa604a": 145,
    "0c0fb45c": 149,
    "9d3ae770": 151,
}
SWARM = "run --target memorydb --env simulated --workload transactions --nemesis all --seed 7"


def with_known_changes(release: str, line: str, old: dict[str, Any]) -> dict[str, Any]:
    """Return a release's interpretation of a command line, updated for intended changes."""
    if release == "d120ed1" and "specs" in old:
        (spec,) = old["specs"]
        old["test-count"] = None  # one run, as before
        # Since 0.2, each client has a random timeout instead of one second.
        assert spec["timeout_s"] == 1.0
        spec["timeout_s"] = None
        # Since 0.2, the field `world` (simulator settings) replaces `swarm`, and the same seed
        # selects different random settings.
        if spec.pop("swarm"):
            assert line == SWARM
            del spec["nodes"], spec["interval_s"], spec["world"]
    if line.startswith("bench") and "--clients" not in line and "clients" in old:
        old["clients"] += ",1000"  # since 0.9, the default also has the paper's number
    if release == "8f14c01" and "budget" in old:
        old["budget"] *= 60  # the same duration, now parsed into seconds instead of minutes
    if release == "c9740fa9" and old.get("simulated") and old["specs"][0]["target"] == "redis":
        # 0.3 chose the simulator, which cannot run a real Redis server.
        old["simulated"], old["specs"][0]["environment"] = False, "local"
    return old


@pytest.mark.slow
@pytest.mark.parametrize("release", COMMAND_LINE_COUNTS)
def test_documented_command_lines_keep_their_meaning(
    release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    frozen = json.loads(Path(__file__).with_name(f"command-lines-{release}.json").read_text())
    assert len(frozen["lines"]) == COMMAND_LINE_COUNTS[release]
    # Fields that the release lacked must have their defaults.
    default = json.loads(msgspec.json.encode(Spec())) | frozen["default spec"]
    monkeypatch.chdir(tmp_path)
    for variable in ("GITHUB_STEP_SUMMARY", "HARNESS_PASSWORD"):
        monkeypatch.delenv(variable, raising=False)
    write_files(tmp_path)
    for line, old in frozen["lines"].items():
        if "specs" in old:
            old["specs"] = [default | spec for spec in old["specs"]]
        expected, today = (
            with_known_changes(release, line, old),
            resolve_command_line(shlex.split(line)),
        )
        for before, now in zip(expected.pop("specs", ()), today.get("specs", ()), strict=True):
            if re.search("--max-(loss|unavailable)", line) and "--time-limit" not in line:
                # Since 0.9, the default time limit grows until the run can exceed these limits.
                assert before.pop("time_limit_s") <= now["time_limit_s"], line
            assert {field: now[field] for field in before} == before, line
        assert {flag: today[flag] for flag in expected} == expected, line
