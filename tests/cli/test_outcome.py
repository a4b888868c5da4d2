"""Every output leads with the outcome that set the exit code, and cites one counterexample."""

import html
import itertools
import json
import re
import shutil
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from consistency_harness.pytest_plugin import _describe_failure
from harness import pipeline
from harness.cli import run_command
from harness.cli.output import screen
from harness.cli.output.results import Outputs
from harness.judging.baseline import Gate, KnownFailure
from harness.results import Run, find_run
from harness.results.listing import entry
from tests.conftest import ROOT
from tests.support.exploration import amount, random_for
from tests.support.runs.archives import unpack_archive
from tests.support.surface import IMPOSSIBLE_READ

pytestmark = pytest.mark.system

FAILOVERS = [
    {"at_s": 1, "fault": "partition-primary", "until_s": 3},
    {"at_s": 2, "fault": "failover", "until_s": 2.5},
]
RUN = "run --target redis-model --env simulated --seed 1 --rate 100 --time-limit 4"
# The options of a run, with its verdict.
RUNS = {
    "clean": ("", True),
    "anomaly": ("--plan PLAN --write-concern wait=2", True),
    "invalid": ("--plan PLAN", False),
    "unknown": ("--require-ok 100000", "unknown"),
}
GATES = [(), ("crashes",), ("linearizable",), ("set",)]
COLOURS = {0: "valid", 1: "invalid", 2: "unknown"}


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("runs")
    (folder / "plan.json").write_text(json.dumps(FAILOVERS))
    found = {}
    for name, (options, valid) in RUNS.items():
        options = options.replace("PLAN", str(folder / "plan.json"))
        run_command([*RUN.split(), *options.split(), "--quiet", "--results", str(folder / name)])
        found[name] = find_run(folder / name / "latest")
        assert found[name].read_results().valid == valid
    samples = unpack_archive(ROOT / "tests/stored/pass-rules-02fa604a.tar.xz", folder / "samples")
    found["application"] = next(
        run
        for run in map(Run, sorted(samples.glob("*/*/*Z")))
        if (results := run.read_results()).valid is True
        and results.application is not None
        and results.application.valid is False
    )
    return found


def cases():
    """Return each run with each option alone, and a seeded sample of all combinations."""
    combinations = list(itertools.product([*RUNS, "application"], GATES, *[[False, True]] * 3))
    single = [each for each in combinations if sum(map(bool, each[1:])) <= 1]
    others = [each for each in combinations if each not in single]
    return single + random_for("outcome").sample(others, amount(5, len(others)))


def stated_code(line):
    """Return the exit code that a reader infers from the start of an output."""
    lead = re.match(r"(valid|invalid|unknown)((, | \()(and|but) .*?)?(  |: |$)", line)
    if not lead[2]:
        return {"valid": 0, "invalid": 1, "unknown": 2}[lead[1]]
    if re.search("passes|gate passed", lead[2]):
        return 0
    return 2 if "unknown" in lead[2] else 1


def text_of(page, tag):
    markup = re.search(rf"(?s)<{tag}\b.*?</{tag}>", page)[0]
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", markup)).split())


def first_key(text):
    found = re.search(r"\b[Kk]ey (q?\d+)", text)
    return found and found[1]


@pytest.mark.parametrize(("name", "gate", "other_rule", "baseline", "allow_unknown"), cases())
def test_all_outputs_agree_with_the_exit_code(
    runs, name, gate, other_rule, baseline, allow_unknown, tmp_path, capsys, monkeypatch
):
    run = Run(shutil.copytree(runs[name].path, tmp_path / "test" / "run"))
    record = run.read_record()
    changes = {"expect": "invalid" if other_rule else "valid"}
    if name == "application":
        changes = {"expect": "valid", "application_must_pass": other_rule, "fail_on": ()}
    spec = replace(record.spec, gate=gate, **changes)
    run.write_record(replace(record, spec=spec, requirements=None))
    checked = pipeline.judge(run)
    pipeline.report(checked)
    rule = Gate(allow_unknown=allow_unknown, baseline=[KnownFailure(claim="*")] if baseline else [])
    capsys.readouterr()

    def printed(form, **files):
        outputs = Outputs(form=form, gate=rule, **files)
        code = outputs.add(outputs.announce_runs("test"), checked.results, run).code
        outputs.print_closing_line(code)
        return code, capsys.readouterr()

    code, log = printed("text", junit=tmp_path / "junit.xml", summary=tmp_path / "summary.md")
    document = json.loads(printed("json")[1].out)
    suite = ET.parse(tmp_path / "junit.xml").find("testsuite")
    row = (tmp_path / "summary.md").read_text().splitlines()[-1].split(" | ")
    listed, page = entry(run.path, tmp_path), run.report.read_text()
    first_lines = [
        log.out,
        printed("line")[1].out,
        document["outcome"],
        _describe_failure(document),
        suite.findtext("system-out"),
        listed.outcome,
    ]
    for text in first_lines:
        assert re.match(r"\w+", text)[0] == document["verdict"]
        assert stated_code(text.splitlines()[0]) == code, text
    closing = {0: "passed", 1: "failed", 2: "inconclusive"}[code]
    assert log.err.splitlines()[-1].startswith(f"{closing} (exit code {code}): ")
    assert row[2].startswith("**") == (code != 0)
    assert bool(suite.find(".//failure") is not None) == (code == 1)
    assert listed.tone == COLOURS[code]

    labels = {0: ("valid", "passed"), 1: ("invalid", "failed"), 2: ("unknown",)}[code]
    assert re.search(r'class="tag (\w+)"', page.partition("<header")[2])[1] == COLOURS[code]
    assert re.match(r"\w+", text_of(page, "title"))[0] in labels
    monkeypatch.setattr(screen, "is_terminal", lambda stream=None: True)
    terminal = printed("text")[1]
    block = terminal.out
    assert (block.split(), terminal.err) == (log.out.split(), log.err)
    for check_id, check in checked.results.deciding_checks.items():
        if check.valid is not True and check_id in checked.results.claims:
            label = "program" if check_id == "application" else f"\\w+ +{check_id}:"
            assert re.search(f"^  {label} ", log.out, re.MULTILINE), log.out

    if key := first_key(document["headline"]):
        problems = [each.get("message") for each in suite.iterfind("testcase/*")]
        diagram = text_of(page.partition('id="violations"')[2], "section")
        cited = [log.out, block, row[3], listed.why, text_of(page, "h1"), diagram, *problems[:1]]
        cited += [line for line in log.out.splitlines() if line.startswith("  invalid ")][:1]
        assert {first_key(" ".join(text.split())) for text in cited} <= {key, None}
        assert first_key(diagram) == key


def test_passed_checks_share_a_line_unless_details_are_requested(tmp_path, capsys):
    def output(*options):
        arguments = [*RUN.split(), "--nemesis", "partition", *options, "--results", str(tmp_path)]
        assert run_command(arguments) == 0
        return capsys.readouterr().out

    brief, full = output(), output("-v")
    checks = find_run(tmp_path / "latest").read_results().claims
    passed = sum(check.judged and not check.is_untested for check in checks.values())
    assert f"  tested    {passed} checks passed (-v shows all)" in brief
    for name, check in checks.items():
        assert f"  {name}: " not in brief
        assert f"  {name}: {check.why}" in full


def test_the_page_and_the_log_of_a_file_follow_its_baseline(tmp_path, capsys):
    (tmp_path / "history.edn").write_text(IMPOSSIBLE_READ)
    (tmp_path / "known.toml").write_text('[[known]]\nclaim = "*"')
    options = ["--baseline", tmp_path / "known.toml", "--report", tmp_path / "page.html"]
    arguments = ["check", tmp_path / "history.edn", "--model", "register", *options]
    assert run_command(list(map(str, arguments))) == 0
    log = capsys.readouterr()
    assert stated_code(log.out) == 0
    assert log.err.splitlines()[-1].startswith("passed (exit code 0)")
    assert text_of((tmp_path / "page.html").read_text(), "h1").startswith("Passed.")
