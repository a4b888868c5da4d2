"""The outputs for CI in each situation: exit code, JUnit XML, summary and JSON."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree as ET

import pytest
import xmlschema

from harness import pipeline
from harness.cli.commands import run_command
from harness.results import is_replaceable
from tests.conftest import ROOT

SIMULATED = (
    "--env",
    "simulated",
    "--workload",
    "set",
    "--rate",
    "100",
    "--time-limit",
    "1",
    "--seed",
    "1",
)
VALID_RUN = ("--target", "redis-model", *SIMULATED)
# The only node has no persistence, so the first kill loses all acknowledged writes.
LOSSY_RUN = (
    *VALID_RUN,
    "--nodes",
    "1",
    "--nemesis",
    "kill,slow",
    "--interval",
    "0.3",
    "--time-limit",
    "2",
)
BASELINE_TOML = """
[[known]]
claim = "set"
target = "redis-*"
nemesis = "kill,slow"
why = "there is no persistence"
[[known]]
claim = "linearizable"
"""


class Situation(NamedTuple):
    """The arguments of a run, and the outputs that are expected of it.

    Attributes:
        code: The exit code.
        junit: The numbers of JUnit test cases that failed, had an error, and were skipped.
        why: Text that the JUnit file must contain.
    """

    args: Sequence[str]
    code: int
    verdict: str
    junit: tuple[int, int, int]
    why: str = ""


SITUATIONS = {
    "valid": Situation(VALID_RUN, 0, "valid", (0, 0, 0)),
    "invalid": Situation(LOSSY_RUN, 1, "invalid", (2, 0, 0), "are lost"),
    "unknown": Situation(
        [*VALID_RUN, "--require-ok", "100000"],
        2,
        "unknown",
        (0, 1, 0),
        "operations succeeded, but --require-ok is 100000",
    ),
    "unknown is allowed": Situation(
        [*VALID_RUN, "--require-ok", "100000", "--allow-unknown"], 0, "unknown", (0, 0, 1)
    ),
    "a fault too few": Situation(
        [*VALID_RUN, "--nemesis", "slow", "--require-fault", "slow=9"],
        2,
        "unknown",
        (0, 1, 0),
        "only 1 slow fault had an effect, but --require-fault asks for 9",
    ),
    "too slow": Situation(
        [*VALID_RUN, "--max-p99", "0.001ms"], 1, "invalid", (1, 0, 0), "--max-p99 allows 0.001 ms"
    ),
    "quick enough": Situation([*VALID_RUN, "--max-p99", "60s"], 0, "valid", (0, 0, 0)),
    "known failure": Situation([*LOSSY_RUN, "--baseline", "known.toml"], 0, "invalid", (0, 0, 2)),
    "anything is known to fail": Situation(
        [*LOSSY_RUN, "--baseline", "any.toml"], 0, "invalid", (0, 0, 2)
    ),
    "half of it is known": Situation(
        [*LOSSY_RUN, "--baseline", "half.toml"], 1, "invalid", (1, 0, 1)
    ),
    "known to fail elsewhere": Situation(
        [*LOSSY_RUN, "--baseline", "elsewhere.toml"], 1, "invalid", (2, 0, 0)
    ),
    "expected to be invalid": Situation(
        [*LOSSY_RUN, "--expect", "invalid"], 0, "invalid", (0, 0, 0)
    ),
    "not reached": Situation(["--nodes", "./none.sock"], 253, "error", (0, 1, 0), "none.sock"),
    "wrong usage": Situation(["--workload", "mine"], 254, "error", (0, 1, 0), "mine"),
}


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    (tmp_path / "known.toml").write_text(BASELINE_TOML)
    (tmp_path / "any.toml").write_text('[[known]]\nclaim = "*"\nnemesis = "slow,kill"')
    half = '[[known]]\nclaim = "set"\n[[known]]\nclaim = "sets"'
    (tmp_path / "half.toml").write_text(half)
    elsewhere = ('target = "redis"', 'workload = "queue"', 'nemesis = "none"')
    tables = [
        f'[[known]]\nclaim = "{claim}"\n{where}'
        for where in elsewhere
        for claim in ("set", "linearizable")
    ]
    (tmp_path / "elsewhere.toml").write_text("\n".join(tables))
    return tmp_path


SCHEMA = xmlschema.XMLSchema(ROOT / "tests" / "support" / "junit.xsd")


def junit_counts(path: Path) -> tuple[int, int, int]:
    """Validate a JUnit file, and return its numbers of failures, errors and skipped cases."""
    SCHEMA.validate(path)
    suite = ET.parse(path).getroot()[0]
    failures, errors, skipped = (int(suite.get(n, -1)) for n in ("failures", "errors", "skipped"))
    return failures, errors, skipped


@pytest.mark.system
@pytest.mark.parametrize("name", SITUATIONS)
def test_each_situation_has_its_exit_code_and_outputs(
    folder: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    situation = SITUATIONS[name]
    outputs = ["--json", "--junit", "j.xml", "--summary", "s.md"]
    assert run_command(["run", *situation.args, *outputs]) == situation.code
    assert junit_counts(folder / "j.xml") == situation.junit
    assert situation.why in (folder / "j.xml").read_text()
    head, _, row = (folder / "s.md").read_text().split("\n")[1:4]
    assert head.startswith("| run |")
    assert situation.verdict in row
    has_reproduce_command = "Reproduce: <code>harness run --target" in row
    assert has_reproduce_command == (situation.verdict in ("invalid", "unknown"))
    printed = capsys.readouterr().out
    (line,) = printed.splitlines()
    result = json.loads(line)
    if situation.verdict == "error":
        assert result["verdict"] == "error"
        assert situation.why in result["why"]
        return
    assert (result["verdict"], result["exit_code"]) == (situation.verdict, situation.code)
    assert Path(result["report"]).exists()


def test_an_interrupted_run_is_reported_in_the_output_files(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*args: object, **named: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(pipeline, "run", interrupted)
    assert run_command(["run", *VALID_RUN, "--junit", "j.xml", "--summary", "s.md"]) == 130
    assert junit_counts(folder / "j.xml") == (0, 1, 0)
    assert "interrupted" in (folder / "s.md").read_text()


@pytest.mark.system
def test_a_crash_of_the_harness_overwrites_the_previous_junit_file(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert run_command(["run", *VALID_RUN, "--quiet", "--junit", "j.xml"]) == 0
    monkeypatch.setattr(pipeline, "run", None)  # calling None crashes the command
    assert run_command(["run", *VALID_RUN, "--junit", "j.xml"]) == 255
    assert junit_counts(folder / "j.xml") == (0, 1, 0)
    assert run_command(["run", "--nodes", "x:y:z", "--junit", "j.xml"]) == 254
    assert junit_counts(folder / "j.xml") == (0, 1, 0)
    assert "x:y:z" in (folder / "j.xml").read_text()


def test_control_characters_and_markup_are_escaped_in_every_output(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    outputs = ["--junit", "j.xml", "--summary", "s.md", "--json"]
    strange = "a\x01\udcff\ufffe|`b`\n::error::\u202e\x1b[8m##[group]"
    assert run_command(["run", "--workload", strange, *outputs]) == 254
    assert junit_counts(folder / "j.xml") == (0, 1, 0)
    assert "\\|\\`b\\`" in (folder / "s.md").read_text()
    printed = capsys.readouterr()
    assert repr(strange) in json.loads(printed.out)["why"]
    for text in (
        printed.out,
        printed.err,
        (folder / "j.xml").read_text(),
        (folder / "s.md").read_text(),
    ):
        assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]|^ *::", text, re.MULTILINE)
    assert "##[" not in printed.out + printed.err


@pytest.mark.system
def test_the_summary_distinguishes_known_failures_from_new_ones(folder: Path) -> None:
    outputs = ["--quiet", "--summary", "s.md"]
    assert run_command(["run", *LOSSY_RUN, *outputs, "--baseline", "known.toml"]) == 0
    assert (
        "| passed: invalid, but the run passes because the baseline"
        in (folder / "s.md").read_text()
    )
    assert run_command(["run", *LOSSY_RUN, *outputs, "--baseline", "half.toml"]) == 1
    assert "| **invalid, and the baseline does not accept" in (folder / "s.md").read_text()


@pytest.mark.parametrize(
    ("path", "expected"),
    [("/dev/null", False), ("/dev/stdout", False), ("/dev/shm/new.xml", True), ("new.xml", True)],
)
def test_devices_are_not_replaced(path: str, expected: bool) -> None:
    assert is_replaceable(Path(path)) is expected


@pytest.mark.system
def test_a_pipe_gets_one_document_and_is_not_replaced(folder: Path) -> None:
    os.mkfifo("pipe")
    (folder / "link").symlink_to("j.xml")
    with ThreadPoolExecutor() as pool:
        document = pool.submit((folder / "pipe").read_bytes)
        assert run_command(["run", *VALID_RUN, "--quiet", "--junit", "pipe"]) == 0
        assert len(ET.fromstring(document.result())) == 1
    assert (folder / "pipe").is_fifo()
    assert run_command(["run", *VALID_RUN, "--quiet", "--junit", "link"]) == 0
    assert (folder / "link").is_symlink()
    assert junit_counts(folder / "j.xml") == (0, 0, 0)


@pytest.mark.real
def test_a_failed_write_to_standard_output_is_a_one_line_error(folder: Path) -> None:
    command = [sys.executable, "-m", "harness", "run", *VALID_RUN, "--junit", "j.xml"]
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 255
    *_, last = done.stderr.splitlines()  # a slow machine prints progress lines first
    assert last == "harness: cannot write to standard output: No space left on device"
    assert junit_counts(folder / "j.xml") == (0, 0, 0)


@pytest.mark.real
def test_check_exits_with_its_verdict_even_if_the_pipe_is_closed_early(folder: Path) -> None:
    assert run_command(["run", *VALID_RUN, "--quiet"]) == 0
    (run,) = (folder / "results").glob("*/2*")
    command = (
        f"{sys.executable} -m harness check {run} {run} {run} | head -c 1; exit ${{PIPESTATUS[0]}}"
    )
    assert subprocess.run(["bash", "-c", command], check=False).returncode == 0


@pytest.mark.real
def test_runs_continue_after_stdout_is_closed(folder: Path) -> None:
    """The reader of a pipe may exit, as `head` does; the remaining runs still execute."""
    command = [
        sys.executable,
        "-m",
        "harness",
        "run",
        *LOSSY_RUN,
        "--test-count",
        "2",
        "--quiet",
        "--junit",
        "j.xml",
    ]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    process.stdout.close()
    assert process.wait(60) == 1
    assert len(ET.parse(folder / "j.xml").getroot()) == 2


@pytest.mark.system
def test_timed_out_operations_count_towards_the_latency_limit() -> None:
    """All successful operations complete within the timeout of 50 ms."""
    pauses = [
        "--target",
        "redis-model",
        "--nodes",
        "1",
        "--env",
        "simulated",
        "--nemesis",
        "pause",
        "--rate",
        "60",
        "--time-limit",
        "6",
        "--interval",
        "1",
        "--timeout",
        "0.05",
        "--seed",
        "3",
        "--quiet",
    ]
    assert run_command(["run", *pauses, "--max-p99", "45ms"]) == 1
    assert run_command(["run", *pauses, "--max-p99", "60s"]) == 0


@pytest.mark.system
def test_junit_test_names_do_not_depend_on_the_seed(folder: Path) -> None:
    found = []
    for seed in ("1", "2"):
        assert run_command(["run", *VALID_RUN, "--seed", seed, "--quiet", "--junit", "j.xml"]) == 0
        suite = ET.parse(folder / "j.xml").getroot()[0]
        found.append([(case.get("classname"), case.get("name")) for case in suite.iter("testcase")])
        properties = {p.get("name"): p.get("value") for p in suite.iter("property")}
        assert properties["seed"] == seed
        assert (folder / str(properties["report"])).exists()
        assert float(str(suite.get("time"))) > 0
        assert suite.get("timestamp") is not None
    assert found[0] == found[1]


@pytest.mark.system
def test_a_known_failure_that_did_not_occur_is_reported(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert run_command(["run", *VALID_RUN, "--baseline", "known.toml"]) == 0
    assert "linearizable passed, although the baseline lists it" in capsys.readouterr().out


@pytest.mark.system
def test_mismatches_between_baseline_and_run_are_explained(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert run_command(["run", *LOSSY_RUN, "--baseline", "half.toml", "--quiet"]) == 1
    output = capsys.readouterr().out
    assert "the baseline lists sets, but this run has no such check" in output
    assert "the baseline does not accept the failure of linearizable" in output


@pytest.mark.system
def test_runs_are_repeated_until_one_is_invalid(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["run", *LOSSY_RUN, "--repeat", "until-invalid", "--quiet"]) == 1
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["invalid"]
    limited = ["--repeat", "until-invalid", "--quiet", "--test-count"]
    assert run_command(["run", *VALID_RUN, *limited, "2"]) == 0
    assert capsys.readouterr().out.splitlines()[-1] == "2 runs: 2 valid"
    assert run_command(["run", *VALID_RUN, *limited, "1"]) == 0


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["--baseline", "none.toml"], "--baseline: cannot read none.toml: No such file"),
        (["--baseline", "bad.toml"], "--baseline bad.toml: Object contains unknown field `clam`"),
        (["--require-fault", "kill"], "--require-fault kill: expected FAULT=N"),
        (["--summary", "bad.toml/s.md"], "--summary: cannot create the folder bad.toml"),
    ],
)
def test_an_invalid_option_is_a_one_line_error(
    folder: Path, capsys: pytest.CaptureFixture[str], args: list[str], message: str
) -> None:
    (folder / "bad.toml").write_text('[[known]]\nclam = "set"')
    assert run_command(["run", *VALID_RUN, *args]) == 254
    err = capsys.readouterr().err
    assert message in err
    assert err.count("\n") == 1


@pytest.mark.system
def test_the_folders_of_output_files_are_created(folder: Path) -> None:
    assert run_command(["run", *VALID_RUN, "--junit", "a/b/j.xml", "--summary", "c/s.md"]) == 0
    assert run_command(["check", "results/latest", "--junit", "d/j.xml"]) == 0
    assert all((folder / each).is_file() for each in ("a/b/j.xml", "c/s.md", "d/j.xml"))
