"""Every output shows the application's result next to the database's verdict."""

import json
import shlex
import shutil
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import msgspec
import pytest

from harness import pipeline
from harness.campaigns.outcome import outcome_of
from harness.cli import run_command
from harness.judging.baseline import KnownFailure
from harness.judging.checked_run import CheckedRun
from harness.manual import with_installed_pages
from harness.plugins.applications.checking.result import with_application_result
from harness.report.overview import write_overview
from harness.report.pooled.sample import Sample
from harness.report.pooled.table import pool_matrix
from harness.report.regressions import differences
from harness.results import Run
from harness.results.listing import entries
from tests.support.application_results import GUIDE, client_check, exit_check
from tests.support.scripted_runs import simulate

pytestmark = pytest.mark.system

MUST_PASS = "--application-must-pass"
FAILED = {
    "stalled": client_check(False, "7 jobs waited in <queue>"),
    "application": exit_check(code=1, runs=1, failed=1, output=["1 test failed"]),
}
STALLED = {**FAILED, "application": exit_check(code=0, runs=1)}
PASSED = {"stalled": client_check(True), "application": exit_check(code=0, runs=1)}
POSSIBLE = {**PASSED, "sent-again": client_check(True, "1 retry", "possible: INCR ran twice")}


@pytest.fixture(scope="module")
def valid_run(tmp_path_factory):
    return simulate(tmp_path_factory.mktemp("run"), workload="set", time_limit_s=2)


@pytest.fixture
def store(valid_run, tmp_path, monkeypatch):
    """Return a function that stores a copy of a valid run, with an application's checks added."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)

    def store(spec, folder, checks):
        shutil.copytree(valid_run.run.path, folder.path)
        record = msgspec.structs.replace(valid_run.record, spec=spec, command=spec.command())
        results = msgspec.structs.replace(
            valid_run.results, claims=valid_run.results.claims | checks
        )
        results = with_application_result(results, spec)
        folder.write_record(record)
        folder.write_results(results)
        checked = CheckedRun(folder, record, valid_run.recorded, results, valid_run.workload)
        pipeline.report(checked)
        return checked

    return store


@pytest.fixture
def run(store, monkeypatch, capsys):
    """Return a function that calls `harness run`, whose runs have the given checks in turn."""

    def run(options, *checks):
        remaining, stored = list(checks), []

        def fake_run(spec, folder, **_):
            stored.append(store(spec, folder, remaining.pop(0)))
            return stored[-1].results

        monkeypatch.setattr(pipeline, "run", fake_run)
        code = run_command(["run", "--application", "app", "--seed", "1", *shlex.split(options)])
        return code, capsys.readouterr().out, stored

    return run


@pytest.mark.parametrize("required", [False, True])
@pytest.mark.parametrize("form", ["", "--quiet"])
def test_failed_application_is_shown_everywhere(run, form, required):
    code, out, (checked,) = run(
        f"{form} --junit j.xml --summary s.md {MUST_PASS * required}", FAILED
    )
    assert code == 1
    assert out.startswith("valid (but the application failed)  ")
    assert "application failed" in out.splitlines()[0]
    for text in (out, Path("s.md").read_text(), checked.run.report.read_text()):
        assert "application failed: 7 jobs waited" in text
        assert "exit code 1" in text
        assert (GUIDE in text) != (text is out and form == "--quiet")
    assert "| passed: valid, " not in Path("s.md").read_text()
    suite = ET.parse("j.xml").find("testsuite")
    problems = {case.get("name"): case[0] for case in suite.iter("testcase") if len(case)}
    tags = {"application": "failure", "stalled": "failure" if required else "skipped"}
    assert {name: each.tag for name, each in problems.items()} == tags
    assert suite.get("failures") == str(1 + required)
    assert GUIDE in problems["stalled"].text
    page = checked.run.report.read_text()
    assert "<queue>" not in page
    assert 'href="#guide-exit-codes"' in page
    assert 'id="guide-exit-codes"' in page


@pytest.mark.parametrize("form", ["", "--quiet"])
def test_failure_precedes_the_valid_database_in_the_headline_and_report(run, form):
    _, out, (checked,) = run(form, STALLED)
    assert out.index("7 jobs waited") < out.index("The database is valid: no violations")
    assert out.splitlines()[0].count("application failed") == 1
    page = checked.run.report.read_text()
    header = page[page.index('<header class="head"') : page.index("</header>")]
    assert header.index(">passed<") < header.index("application failed")
    assert "failure is not proven. The application failed" in header
    assert "<title>passed" in page


def test_service_that_ran_until_the_end_is_shown_as_passed(run):
    service = {**PASSED, "application": exit_check(9, stopped=True)}
    code, out, stored = run("--for 9s --quiet --runs 2 --summary s.md", service, service)
    assert code == 0
    assert "; application passed (ran until --for ended)" in out.splitlines()[0]
    for text in (out, Path("s.md").read_text(), stored[0].run.report.read_text()):
        assert "application passed" in text
        assert "application stopped" not in text


def test_possible_finding_is_stated_once(run):
    first, second = "possible: q1 stalled", "possible: q2 stalled"
    _, out, (checked,) = run("", {**PASSED, "stalled": client_check(True, first, first, second)})
    assert with_installed_pages(f"possible  stalled: q1 stalled (see {GUIDE})") in out
    assert f"warning   {second}" in out
    page = checked.run.report.read_text()
    section = page[page.index('<h2 id="application"') :].partition("</section>")[0]
    for text in (out, section):
        assert (text.count("q1 stalled"), text.count("q2 stalled")) == (1, 1)


def test_report_renders_a_table_of_the_manual(run):
    _, _, (checked,) = run("", FAILED)
    quoted = checked.run.report.read_text().partition("From the manual")[2]
    quoted = quoted.partition("</details>")[0]
    assert "<th>" in quoted
    assert "|---" not in quoted


def test_json_has_both_results_and_explains_the_exit_code(run):
    code, out, _ = run(f"--json {MUST_PASS}", FAILED)
    found = json.loads(out)
    assert (code, found["exit_code"], found["verdict"]) == (1, 1, "valid")
    assert found["application"]["result"] == "failed"
    assert found["application"]["checks"] == ["stalled", "application"]
    assert found["why"].startswith("application failed: stalled: 7 jobs")
    assert found["claims"]["stalled"]["guide"] == GUIDE
    assert MUST_PASS in found["again"]


def test_possible_finding_is_a_warning_that_fails_nothing(run):
    code, out, (checked,) = run(f"--junit j.xml --summary s.md {MUST_PASS}", POSSIBLE)
    assert code == 0
    assert (
        with_installed_pages(f"warning   possible: INCR ran twice [sent-again] (see {GUIDE})")
        in out
    )
    assert "The application passed, with 1 possible problem" in out
    for path in (Path("j.xml"), Path("s.md"), checked.run.report):
        assert "possible: INCR ran twice" in path.read_text()
    assert not any(len(case) for case in ET.parse("j.xml").iter("testcase"))


@pytest.mark.parametrize(("option", "runs", "code"), [("", 3, 0), (MUST_PASS, 2, 1)])
def test_series_stops_at_a_failed_application_only_if_it_must_pass(run, option, runs, code):
    found, out, stored = run(f"--until-invalid --runs 3 --quiet {option}", PASSED, STALLED, PASSED)
    assert (found, len(stored)) == (code, runs)
    assert out.splitlines()[-1] == (
        f"{runs} runs: {runs} valid; application failed in 1, passed in {runs - 1}"
    )


@pytest.mark.parametrize("required", [False, True])
def test_listings_and_hunts_show_a_failed_application(run, required):
    _, _, (passed, failed) = run(
        f"--runs 2 {MUST_PASS * required}", PASSED, FAILED if required else STALLED
    )
    found = entries(Path("results"))
    table = pool_matrix(found, Path("results"))
    failures = table.rows[0].figures["application_failed"]
    assert (failures.count, failures.total) == (1, 2)
    write_overview(Path("index.html"), table, title="2 runs")
    page = Path("index.html").read_text()
    assert "2 valid; application failed in 1" in page
    assert "7 jobs waited" in page
    before, after = [Sample(found[0])], [Sample(found[1])]
    assert differences(before, after) == (["application 1 passed -> 1 failed"], required)
    assert not outcome_of(passed).violations
    outcome = outcome_of(failed)
    assert (outcome.verdict, outcome.application) == (True, "application failed")
    assert [claim for claim, _ in outcome.violations] == ["stalled", "application"] * required
    known = [KnownFailure(claim="stalled"), KnownFailure(claim="*", target="etcd")]
    remaining = outcome.without_accepted(known)
    assert [each.claim for each in remaining.signatures] == ["application"] * required
    assert not outcome.without_accepted([KnownFailure(claim="*")]).violations


@pytest.mark.real
def test_hunt_finds_a_failing_program_and_check_repeats_its_result(redis_server, tmp_path, capsys):
    program = (
        "import os, sys, redis; client = redis.Redis.from_url(os.environ['REDIS_URL']); "
        "[(client.set(n, n), client.get(n)) for n in range(30)]; sys.exit('1 test failed')"
    )
    options = ["--nemesis", "none", "--nodes", "1", "--runs", "1", "--results", str(tmp_path)]
    application = shlex.join([sys.executable, "-c", program])
    assert run_command(["hunt", "--application", application, MUST_PASS, *options]) == 1
    assert "1 valid; application failed in 1" in capsys.readouterr().out
    assert 'class="tag invalid">failed<' in next(tmp_path.glob("hunt/2*/index.html")).read_text()
    found = Run(next(tmp_path.glob("hunt/2*/application/found")))
    assert run_command(["check", str(found.path)]) == 1
    out = capsys.readouterr().out
    assert out.startswith("valid (but the application failed) ")
    assert "The application failed: exit code 1; last output: 1 test failed" in out
