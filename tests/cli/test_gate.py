"""--gate, explicit requests and a checker's exception, through the commands and the library."""

import json
import shutil
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

import harness
from harness import pipeline
from harness.cli import run_command
from harness.judging import judge
from harness.report.advice import next_step
from harness.report.pass_rule import describe_gate
from harness.results import Run, find_run
from harness.testing.options import arguments_from_options
from tests.support.surface import IMPOSSIBLE_READ

pytestmark = pytest.mark.system

PLAN = [
    {"at_s": 1, "fault": "partition-primary", "until_s": 3},
    {"at_s": 2, "fault": "failover", "until_s": 2.5},
]
SHORT = ["--env", "simulated", "--rate", "100", "--time-limit", "4"]
RUN = ["run", "--target", "redis-model", "--seed", "1", *SHORT]


@pytest.fixture(scope="module")
def anomaly(tmp_path_factory):
    """A run that retains its confirmed writes, but in which a client read a write that was lost."""
    folder = tmp_path_factory.mktemp("anomaly")
    (folder / "plan.json").write_text(json.dumps(PLAN))
    options = ["--plan", str(folder / "plan.json"), "--write-concern", "wait=2"]
    assert run_command([*RUN, *options, "--results", str(folder)]) == 0
    run = find_run(folder / "latest")
    assert run.read_results().claims["linearizable"].valid is False
    return run, options


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("options", "code", "verdict"),
    [
        ("--consistency linearizable", 1, "invalid"),
        ("--consistency linearizable --workload set --max-loss 60", 1, "invalid"),
        ("--gate linearizable", 1, "valid"),
        ("--gate linearizable --expect invalid", 0, "valid"),
        ("--gate acknowledged,crashes --max-p99 0.001ms", 1, "invalid"),
        ("--gate acknowledged --require-ok 100000", 2, "unknown"),
        ("--workload list-append --gate acknowledged --gate retained", 2, "valid"),
        ("--workload list-append --gate retained --allow-unknown", 0, "valid"),
    ],
)
def test_a_request_changes_the_verdict_and_a_gate_only_the_exit_code(
    options, code, verdict, anomaly, tmp_path, capsys
):
    assert run_command([*RUN, *anomaly[1], *options.split(), "-v"]) == code
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].split()[0].removesuffix(",") == verdict
    marks = [line.split()[0] for line in lines[2:]]
    assert "required" in marks
    checks = [mark for mark in marks if mark in ("invalid", "unknown", "valid")]
    assert checks == sorted(checks)
    run = find_run(tmp_path / "results/latest")
    assert run.read_record().requirements == run.read_results().requirements


def test_a_test_file_a_marker_and_a_matrix_take_a_gate(anomaly, tmp_path):
    (tmp_path / "test.toml").write_text('gate = ["crashes", "linearizable"]')
    assert run_command([*RUN, "test.toml", *anomaly[1]]) == 1
    marker = arguments_from_options({"gate": ["crashes", "linearizable"]})
    assert run_command([*RUN, *anomaly[1], *marker, "--until-invalid"]) == 1
    matrix = ["matrix", "--target", "redis-model", "--gate", "linearizable"]
    assert run_command([*matrix, "--", *SHORT, *anomaly[1]]) == 1
    (page,) = (tmp_path / "results/matrix").glob("2*/index.html")
    assert "1 valid; gate failed in 1" in page.read_text()
    assert "Failed and inconclusive runs" in page.read_text()
    assert run_command(["compare", str(anomaly[0].path), str(page.parent)]) == 1


def test_a_gate_that_did_not_pass_is_never_described_as_passed(anomaly):
    record, results = anomaly[0].read_record(), anomaly[0].read_results()
    for name, text in (("set", "is unknown, which --allow"), ("linearizable", "failed, which --b")):
        assert text in describe_gate(results.with_gate([name]), 0)
        assert next_step(record, results.with_gate([name])) is None


@pytest.mark.parametrize("gate", ["linearisable", ","])
@pytest.mark.parametrize("command", [RUN, ["down"]], ids=["run", "down"])
def test_a_gate_that_names_no_check_is_refused(command, gate, capsys):
    assert run_command([*command, "--gate", gate, "--allow-unknown"]) == 254
    assert "linearizable" in capsys.readouterr().err


def test_check_applies_a_gate_and_a_baseline_without_storing_them(anomaly, tmp_path):
    check = ["check", str(anomaly[0].path), "--gate", "linearizable", "--junit", "junit.xml"]
    assert run_command([*check, "--report", "gated.html"]) == 1
    assert "not required in this run" not in (tmp_path / "gated.html").read_text()
    assert ET.parse("junit.xml").find(".//testcase[@name='linearizable']/failure") is not None
    (tmp_path / "known.toml").write_text('[[known]]\nclaim = "linearizable"')
    assert run_command([*check, "--baseline", "known.toml"]) == 0
    assert ET.parse("junit.xml").find(".//failure") is None
    anomaly[0].read_results().assert_passed()


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--model register --gate linearizable", 1),
        ("--model register --gate serializable", 2),
        ("--model sequential --gate linearizable", 2),
        ("--model all --gate linearizable", 1),
        ("--model all --gate sequential", 0),
        ("--model register --baseline known.toml", 0),
    ],
)
def test_the_checks_of_a_file_are_its_models(options, code, tmp_path):
    write, _, read = IMPOSSIBLE_READ.partition("{:process 1")
    stale_read = write.replace("value 1", "value 2") + write + "{:process 1" + read
    (tmp_path / "history.edn").write_text(stale_read)
    (tmp_path / "known.toml").write_text('[[known]]\nclaim = "register"')
    assert run_command(["check", "history.edn", *options.split()]) == code


def test_an_earlier_run_gets_its_requirements_from_its_options(anomaly, tmp_path):
    run = Run(shutil.copytree(anomaly[0].path, tmp_path / "old"))
    record = run.read_record()
    spec = replace(record.spec, consistency="linearizable")
    run.write_record(replace(record, spec=spec, requirements=None))
    assert pipeline.recheck_run(run).results.exit_code == 1


@pytest.mark.parametrize("valid", [False, "unknown"])
def test_only_a_valid_verdict_passes_the_assertion(valid):
    harness.Verdict(valid=True, why="").assert_valid()
    with pytest.raises(AssertionError, match="the reason"):
        harness.Verdict(valid=valid, why="the reason").assert_valid()


class Raising:
    def check(self, recorded):
        raise RuntimeError("a bug")


def break_checker(monkeypatch, name):
    common = judge.common_checkers
    monkeypatch.setattr(judge, "common_checkers", lambda *args: common(*args) | {name: Raising()})


def test_an_exception_in_any_checker_leaves_the_other_results(anomaly, tmp_path, monkeypatch):
    run = Run(shutil.copytree(anomaly[0].path, tmp_path / "run"))
    stored = run.read_results()
    for name in stored.claims:
        with monkeypatch.context() as patch:
            break_checker(patch, name)
            checked = pipeline.recheck_run(run, partial=True)
        pipeline.report(checked)
        expected = {n: check.valid for n, check in stored.claims.items()} | {name: "unknown"}
        assert {n: check.valid for n, check in checked.results.claims.items()} == expected
        assert run.read_results() == stored


def test_no_option_hides_the_exit_code_of_an_exception(tmp_path, monkeypatch, capsys):
    break_checker(monkeypatch, "mine")
    code = run_command([*RUN, "--gate", "crashes", "--allow-unknown", "--json", "--junit", "j.xml"])
    out, err = capsys.readouterr()
    assert code == json.loads(out)["exit_code"] == 254
    assert "RuntimeError: a bug" in err
    assert json.loads(out)["claims"]["linearizable"]["verdict"] == "valid"
    assert ET.parse("j.xml").find(".//testcase[@name='mine']/error") is not None
    assert (tmp_path / "results/latest/report.html").exists()
    assert run_command(["check", "results/latest"]) == 254


@pytest.mark.parametrize("check", [lambda *_: None, lambda *_: {}["x"]], ids=["None", "KeyError"])
def test_a_recheck_blames_the_users_checker_and_not_the_history(check, anomaly, monkeypatch):
    monkeypatch.setattr(Raising, "check", check)
    break_checker(monkeypatch, "mine")
    checked = pipeline.recheck_run(anomaly[0], partial=True)
    assert checked.results.claims["acknowledged"].valid is True
    assert checked.results.exit_code == 254
    assert "test_gate.py" in str(checked.error)


def test_the_report_explains_an_unknown_gate(anomaly, tmp_path):
    assert run_command(["check", str(anomaly[0].path), "--gate", "set", "--report", "r.html"]) == 2
    page = (tmp_path / "r.html").read_text()
    assert "The gate is unknown. set: --gate requires this check, but it did not run" in page
    assert '<header class="head" style="--mark: var(--unknown)' in page
