"""`harness matrix` and `harness compare`."""

import json
import shutil
from pathlib import Path
from xml.etree import ElementTree as ET

import msgspec
import pytest

from harness.cli.commands import run_command
from harness.report.pooled.sample import Sample
from harness.report.regressions import differences
from harness.results.listing import Entry, entries

SIMULATED = ("--", "--env", "simulated", "--time-limit", "4", "--rate", "100")
ONE_SECOND = ("--", "--env", "simulated", "--time-limit", "1", "--rate", "200")
TWO_TARGETS = ("--target", "memorydb", "--target", "redis-model", "--workload", "set")
FAULTS = ("--nemesis", "partition,failover")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    return tmp_path


@pytest.mark.system
def test_combinations_run_and_are_shown_together(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = ["--junit", "j.xml", "--summary", "s.md"]
    assert run_command(["matrix", *TWO_TARGETS, *FAULTS, "--seeds", "2", *files, *SIMULATED]) == 1
    output = capsys.readouterr().out
    assert "\n  memorydb     2 of 2" in output
    assert "\n  redis-model  0 of 2" in output
    assert "\n2 x redis-model set: set, linearizable: For example: A lost write on key " in output
    assert len(ET.parse(folder / "j.xml").getroot()) == 4
    assert (folder / "s.md").read_text().count("-set-partition,failover | ") == 4
    (matrix_folder,) = (folder / "results" / "matrix").iterdir()
    page = (matrix_folder / "index.html").read_text()
    found = entries(matrix_folder)
    assert len(found) == page.count('<a class="grid-mark ') == 4
    by_target = {target: [e for e in found if e.target == target] for target in ("memorydb",)}
    assert {e.verdict for e in by_target["memorydb"]} == {"valid"}

    good, bad = (matrix_folder / f"{t}-set-partition,failover" for t in ("memorydb", "redis-model"))
    assert run_command(["compare", str(good), str(bad)]) == 1
    assert "valid 2 of 2 -> 0 of 2; 2 invalid; linearizable now fails" in capsys.readouterr().out
    assert run_command(["compare", str(bad), str(good)]) == 0
    suites = [suite.get("name") for suite in ET.parse(folder / "j.xml").getroot()]
    kinds = "memorydb", "redis-model"
    assert suites == [f"{k}-set-partition,failover{n}" for k in kinds for n in ("", " (2)")]


@pytest.mark.system
def test_a_run_that_is_killed_is_an_error(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "mine.py").write_text(
        "import signal\nfrom harness.workloads.register import Register\n"
        "class Dies(Register):\n    def generator(self): signal.raise_signal(9)\n"
    )
    options = ["--env", "simulated", "--time-limit", "1"]
    code = run_command(
        [
            "matrix",
            "--target",
            "memorydb",
            "--workload",
            "mine:Dies",
            "--junit",
            "j.xml",
            "--",
            *options,
        ]
    )
    assert code == 255
    assert "exited unexpectedly: SIGKILL" in capsys.readouterr().err
    assert "exited unexpectedly: SIGKILL" in (folder / "j.xml").read_text()


@pytest.mark.system
@pytest.mark.soak
def test_a_matrix_can_be_read_from_a_file(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "m.toml").write_text(
        '[[matrix]]\ntargets = ["memorydb"]\nnemeses = ["none", "kill"]\n'
        'options = ["--env", "simulated", "--time-limit", "2", "--rate", "200"]\n'
    )
    assert run_command(["matrix", "--file", "m.toml"]) == 0
    assert "memorydb, register under kill      1 of 1" in capsys.readouterr().out


@pytest.mark.system
def test_compare_ranks_a_missing_verdict_as_a_regression(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """First a combination of options fails to start; then a run loses its results.

    The second case is what a killed run leaves.
    """
    assert run_command(["matrix", "--target", "memorydb", *ONE_SECOND]) == 0
    both = ["--target", "memorydb", "--target", "mars", "--json"]
    capsys.readouterr()
    assert run_command(["matrix", *both, *ONE_SECOND]) == 254
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert sorted(line["verdict"] for line in lines) == ["error", "valid"]
    good, bad = sorted((folder / "results" / "matrix").iterdir())
    assert [e.verdict for e in entries(bad)] == ["error", "valid"]
    assert "unknown target" in (bad / "index.html").read_text()
    assert run_command(["compare", str(good), str(bad)]) == 1
    assert f"mars-register-none: only in {bad}" in capsys.readouterr().out
    (run,) = (good / "memorydb-register-none").glob("2*")
    (run / "results.json").unlink()
    assert run_command(["compare", str(bad / "memorydb-register-none"), str(run)]) == 1
    assert "valid 1 of 1 -> 0 of 1; 1 without a verdict" in capsys.readouterr().out


def test_compare_does_not_report_an_undecided_property_as_fixed() -> None:
    one = Entry(
        path="a",
        test="t",
        target="r",
        version="",
        workload="set",
        nemesis="kill",
        seed=1,
        started="",
        verdict="invalid",
        failed=["set"],
    )
    other = msgspec.structs.replace(one, verdict="unknown", failed=[], undecided=["set"])
    changed, worse = differences([Sample(one)], [Sample(other)])
    assert (changed, worse) == (["valid 0 of 1 -> 0 of 1", "1 unknown"], True)


@pytest.mark.system
def test_a_run_with_a_plan_is_listed_as_a_separate_test(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (folder / "p.json").write_text(
        '[{"at_s": 0.2, "fault": "kill", "arguments": {}, "until_s": 0.6}]'
    )
    short = ["run", "--target", "memorydb", "--env", "simulated", "--time-limit", "1", "--quiet"]
    short += ["--rate", "50"]
    run_command(short)
    run_command([*short, "--plan", "p.json"])
    assert sorted(e.nemesis for e in entries(folder / "results")) == ["none", "plan"]


@pytest.mark.system
def test_skipped_combinations_are_reported(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    code = run_command(["matrix", "--target", "mars", "--junit", "j.xml", *SIMULATED])
    assert code == 254
    assert "error  mars-register-none: unknown target 'mars'" in capsys.readouterr().err
    assert "mars" in (folder / "j.xml").read_text()


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["matrix", "--file", "no.toml"], "--file: cannot read no.toml: No such file"),
        (["matrix", "--file", "m.toml", "--seeds", "2"], "--file defines the combinations"),
        (["matrix", "--", "--runs", "2"], "--runs applies to the whole matrix"),
        (["matrix", "--", "--quiet"], "--json or --quiet applies to the whole matrix"),
        (["matrix", "--", "--help"], "options that can follow --"),
        (["matrix", "--", "--time-limt", "2"], "--time-limt"),
        (["matrix", "--file", "none.toml"], "`int` >= 1"),
        (["matrix", "--file", "empty.toml"], "length >= 1"),
        (["matrix", "--summary", "."], "--summary .: expected a file, but this is a folder"),
        (["run", "--nemesis", "kill", "--nemesis", "pause"], "pass one list, such as"),
        (["run", "--require-fault", "partiton=1"], "did you mean"),
        (["compare", ".", "."], ". contains no run"),
    ],
)
def test_wrong_usage_is_a_one_line_error(
    folder: Path, capsys: pytest.CaptureFixture[str], args: list[str], message: str
) -> None:
    (folder / "none.toml").write_text("[[matrix]]\nseeds = 0")
    (folder / "empty.toml").write_text("matrix = []")
    assert run_command(args) == 254
    err = capsys.readouterr().err
    assert message in err
    assert err.count("\n") == 1


# --- resuming


@pytest.mark.soak
@pytest.mark.system
def test_an_interrupted_matrix_resumes_with_its_unfinished_runs(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """One run has a verdict, one was killed, one has not begun; JUnit has all of them."""
    arguments = ["--target", "memorydb", "--seeds", "3", "--jobs", "1"]
    assert run_command(["matrix", *arguments, *ONE_SECOND]) == 0
    (matrix_folder,) = (folder / "results" / "matrix").iterdir()
    runs = sorted((matrix_folder / "memorydb-register-none").glob("2*"))
    stored = json.loads((matrix_folder / "matrix.json").read_text())
    stored["runs"][1:] = [None, None]
    (matrix_folder / "matrix.json").write_text(json.dumps(stored))
    (runs[1] / "results.json").unlink()
    shutil.rmtree(runs[2])
    capsys.readouterr()
    assert run_command(["matrix", "--resume", "--junit", "j.xml", "--json"]) == 0
    seeds = [json.loads(line)["seed"] for line in capsys.readouterr().out.splitlines()]
    assert sorted(seeds) == [1, 2, 3]
    assert len(list((matrix_folder / "memorydb-register-none").glob("2*"))) == 4
    assert [e.verdict for e in entries(matrix_folder)].count("valid") == 3
    assert len(ET.parse(folder / "j.xml").getroot()) == 3
    before = sorted(matrix_folder.rglob("results.json"))
    assert run_command(["matrix", "--resume", str(matrix_folder)]) == 0, "nothing is left to do"
    assert sorted(matrix_folder.rglob("results.json")) == before
    assert "register without faults\n  memorydb  3 of 3" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        (None, "cannot read matrix.json: No such file"),
        ("{", "does not describe a matrix"),
        ('{"format": 2, "matrices": [], "runs": []}', "format 2): update harness"),
        ('{"matrices": [{}], "runs": []}', "lists 0 runs for 1 combination,"),
    ],
)
def test_resuming_a_folder_without_a_valid_matrix_is_an_error(
    folder: Path, text: str | None, expected_error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    if text is not None:
        (folder / "matrix.json").write_text(text)
    assert run_command(["matrix", "--resume", "."]) == 254
    assert expected_error in capsys.readouterr().err


def test_resumed_matrix_rejects_other_options(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(["matrix", "--resume"]) == 254
    assert "no matrix found in results/matrix" in capsys.readouterr().err
    assert run_command(["matrix", "--resume", ".", "--workload", "set"]) == 254
    assert "reuses the original options" in capsys.readouterr().err
