"""Tests that files with a newer format version are rejected with a one-line error."""

import json
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.errors import UsageError
from harness.history import Op, encode, read_history
from harness.history.record import FORMAT
from harness.judging.baseline import read_baseline
from harness.results import Run
from harness.results.listing import entries
from harness.running.building.plan import read_whole_plan


def write_run_record(path: Path, **data: object) -> Run:
    path.mkdir(parents=True)
    (path / "test.json").write_text(json.dumps(data))
    (path / "history.jsonl").write_text("")
    return Run(path)


@pytest.mark.parametrize("command", ["check", "report", "replay", "shrink"])
def test_run_in_a_newer_format_is_rejected(
    command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = write_run_record(tmp_path / "run", format=FORMAT + 1, spec="of another shape")
    assert run_command([command, str(run.path)]) == 254
    (line,) = capsys.readouterr().err.splitlines()
    assert line.endswith(
        f"written by a later version of harness (format {FORMAT + 1}, this one reads {FORMAT}): "
        "update harness, or check only the history with --model"
    )


def test_run_in_a_newer_format_is_marked_in_the_listing(tmp_path: Path) -> None:
    write_run_record(tmp_path / "a" / "run", format=FORMAT + 1, spec="of another shape")
    (entry,) = entries(tmp_path)
    assert (entry.path, entry.verdict) == ("a/run", "error")
    assert "update harness" in entry.why


@pytest.mark.parametrize(
    "content",
    [
        {"format": FORMAT + 1, "environment": 1},
        {"format": FORMAT + 1, "plan": [{"new": 1}]},
    ],
)
def test_plan_in_a_newer_format_is_rejected(content: object, tmp_path: Path) -> None:
    path = tmp_path / "plan.json"
    path.write_text(json.dumps(content))
    with pytest.raises(UsageError, match="later version of harness"):
        read_whole_plan(path)


def test_baseline_may_have_a_format_version(tmp_path: Path) -> None:
    path = tmp_path / "known.toml"
    path.write_text('format = 1\n[[known]]\nclaim = "copies"\n')
    assert [known.claim for known in read_baseline(path)] == ["copies"]
    path.write_text('format = 2\n[other]\nclaim = "copies"\n')
    with pytest.raises(
        UsageError, match=r"later version of harness \(format 2, this one reads 1\)"
    ):
        read_baseline(path)


@pytest.mark.parametrize(
    "content",
    [
        {"format": "2"},
        {"format": True},
        {"format": 0},
        {"format": 1},
        {"format": 1, "spec": 5},
        {"format": 1, "spec": {"target": "redis", "workload": "set"}},
        {"format": FORMAT, "spec": {}},
    ],
)
def test_malformed_record_is_rejected_with_its_location(content: dict, tmp_path: Path) -> None:
    run = write_run_record(tmp_path / "run", **content)
    with pytest.raises(UsageError, match=r"run/test\.json does not describe a run"):
        run.read_record()


def test_verdict_inputs_are_read_from_legacy_fields(tmp_path: Path) -> None:
    """Release ecc1e04 stored the inputs of the verdict in separate fields of `test.json`.

    These fields are read even if the run's target and workload classes no longer exist.
    """
    spec = {"target": "no:Such", "workload": "no:Such"}
    info = {"target": {"target": "such", "version": "1"}, "environment": {"environment": "local"}}
    legacy_fields = {"promises": ["log"], "minimum": {"read": 5}, "harms": {"no:Fault": ["disks"]}}
    run = write_run_record(
        tmp_path / "run", format=2, command="", spec=spec, **info, **legacy_fields
    )
    asked = run.read_record().asked
    assert asked is not None
    assert (asked.promises, asked.minimum, asked.harms) == tuple(legacy_fields.values())


def test_nemesis_events_of_other_tools_are_read_unchanged(tmp_path: Path) -> None:
    """Other tools may use the same event names as the harness."""
    values = ["majority", ["n1", "n2"], {"n1": ["n2"]}, None]
    history = [
        Op(2 * i + j, i, kind, "nemesis", f, value)
        for i, (f, value) in enumerate(
            (f, value) for f in ("start-partition", "stop-partition", "log") for value in values
        )
        for j, kind in enumerate(("invoke", "info"))
    ]
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"\n".join(map(encode, history)))
    assert read_history(path)[0] == history
