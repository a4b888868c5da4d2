"""A comparison of binaries is headed by their versions, and keeps its stored labels."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.campaigns.matrix import Cell
from harness.cli.output.matrix import report_matrix
from harness.cli.output.results import Outputs
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.results import Results, Verdict
from harness.judging import principal
from harness.report.pooled.table import pool_matrix
from harness.report.variant_versions import subject_names
from harness.results import Run
from harness.results.listing import Entry, entries
from harness.spec import Spec

OLD, NEW = "Redis 7.0.15", "Redis 8.8.0"


def failed_run(label: str, target: str = "redis", nemesis: str = "kill") -> Entry:
    return Cell(target, "set", nemesis, 1, [f"--variant={label}"]).error_entry("it did not start")


def store(root: Path, label: str, version: str, nemesis: str = "kill") -> None:
    spec = Spec(workload="set", nemesis=nemesis, variant=label)
    checks = {"loss": Verdict(valid=True, why="", evidence={"lost": 0, "acknowledged": 9})}
    rows = principal.summarize({"loss": "Lost writes"}, checks)
    run = Run(root / spec.directory_name / "1")
    run.create()
    target, env = TargetInfo(target="redis", version=version), EnvironmentInfo(environment="local")
    run.write_record(RunRecord(spec=spec, command="", target=target, environment=env))
    run.write_results(Results(valid=True, why="", expect="valid", claims=checks, principal=rows))


@pytest.mark.parametrize(
    "rows",
    [
        [("binary=a", OLD, OLD), ("binary=my build/b", NEW, NEW)],
        [("binary=a", NEW, f"{NEW} (a)"), ("binary=b", NEW, f"{NEW} (b)"), ("binary=c", OLD, OLD)],
        [("x=1 binary=a y=2", OLD, f"x=1 {OLD} y=2"), ("x=2 binary=a y=2", OLD, f"x=2 {OLD} y=2")],
        [("binary=a #1", OLD, f"{OLD} #1"), ("binary=a #2", OLD, f"{OLD} #2")],
        [("default", NEW, "default"), ("binary=a", NEW, f"{NEW} (a)")],
        [("before", OLD, f"before ({OLD})"), ("after", NEW, f"after ({NEW})")],
        [(OLD, OLD, OLD), (NEW, NEW, NEW)],
        [("as it is", OLD, "as it is"), ("WAIT 1", OLD, "WAIT 1")],
        [("binary=a", "", "binary=a"), ("binary=b", "unknown version", "binary=b")],
        [("binary=a", OLD, "binary=a"), ("binary=a", NEW, "binary=a")],  # upgraded in place
        [("binary=a", OLD, "binary=a"), (OLD, "", OLD)],  # the columns must not merge
    ],
)
def test_a_name_shows_the_version_and_stays_distinct(rows: list[tuple[str, str, str]]) -> None:
    found = [replace(failed_run(label), version=version) for label, version, _ in rows]
    assert subject_names(found) == {("redis", label): name for label, _, name in rows}


def test_the_target_distinguishes_equal_versions() -> None:
    found = [replace(failed_run("binary=a", each), version=OLD) for each in ("redis", "sentinel")]
    assert [*subject_names(found).values()] == [f"redis {OLD}", f"sentinel {OLD}"]


def test_a_run_that_did_not_start_keeps_the_name_of_its_variant(tmp_path: Path) -> None:
    store(tmp_path, "binary=a", OLD)
    store(tmp_path, "binary=b", NEW)
    store(tmp_path, "binary=a", OLD, "pause")
    table = pool_matrix([*entries(tmp_path), failed_run("binary=b", nemesis="pause")], tmp_path)
    assert [[row.name for row in each.rows] for each in table.scenarios] == [[OLD, NEW]] * 2


def test_every_output_has_the_versions(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    store(tmp_path, "binary=a", OLD)
    store(tmp_path, "binary=b", NEW)
    report_matrix(entries(tmp_path), tmp_path, Outputs(summary=tmp_path / "summary.md"), ())
    printed = capsys.readouterr().out
    assert re.search(rf"^  {OLD}  .*\n  {NEW}  ", printed, re.MULTILINE)
    assert f"| {NEW} | 1 of 1 |" in (tmp_path / "summary.md").read_text()
    assert "redis-set-kill-binary=a" in (tmp_path / "comparison.json").read_text()
    page = (tmp_path / "index.html").read_text()
    assert f'report.html">{NEW}</a></th>' in page
    assert f"<th>workload and faults</th><th>{OLD}</th><th>{NEW}</th></tr>" in page
