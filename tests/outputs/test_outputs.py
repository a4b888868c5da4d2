"""The complete outputs of stored runs equal their reviewed snapshots; see tests/README.md."""

import dataclasses
from pathlib import Path

import pytest
from msgspec.structs import replace
from syrupy.extensions.single_file import SingleFileSnapshotExtension, WriteMode

from harness import pipeline
from harness.campaigns.unexpected import design_of
from harness.cli.output import screen
from harness.cli.output.check_results import check_rows
from harness.cli.output.results import Outputs
from harness.cli.output.rows import print_rows, story_rows
from harness.cli.output.verdict import print_story, print_verdict
from harness.cli.shrink import design_sentence
from harness.history.results import Results, UnreachedLimit, Verdict
from harness.history.schema.exemptions import LOST_WRITE, Excuse, exempt
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.headline import violation_headline
from harness.report.reproduction import reproduction_page
from harness.results import Run
from harness.wording.conclusion import conclude
from tests.outputs.store import ARCHIVE
from tests.support.runs.archives import archived_run_names, unpack_archive

NAMES = archived_run_names(ARCHIVE)
MAX_VALID_LINES, MAX_FAILING_LINES = 12, 16  # besides the story


class TextFile(SingleFileSnapshotExtension):
    _write_mode = WriteMode.TEXT
    file_extension = "snap"  # pytest would collect test*.txt as doctests


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("outputs")
    unpack_archive(ARCHIVE, folder / "results")
    return folder


def print_as_run(checked: CheckedRun) -> None:
    outputs = Outputs()
    outcome = outputs.add(outputs.announce_runs("run"), checked.results, checked.run)
    outputs.print_closing_line(outcome.code)


def print_as_shrink(checked: CheckedRun) -> None:
    """Print what follows the sizes before and after, which a folder does not store."""
    violation = failures(checked.results, checked.recorded)[0]
    print_story(
        checked.results,
        checked.run,
        checked.record,
        check=violation.claim,
        headline=violation_headline(violation, checked.recorded),
        design=design_sentence(design_of(violation, checked), violation.claim, checked.record.spec),
    )


def assert_explains_exit_code(results: Results, text: str) -> None:
    assert f"(exit code {results.exit_code}): " in text
    for name, check in results.deciding_checks.items():
        if check.valid is not True:
            is_told = f"{name}: shown above" in text and results.headline in text
            assert is_told or f"{name}: {check.why}" in text
    for option in results.requirements.requested.values():
        assert option.split()[0] in text


@pytest.mark.parametrize("name", NAMES)
def test_output(name, folder, snapshot, capsys, monkeypatch):
    monkeypatch.chdir(folder)
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.setenv("LINES", "50")
    checked = pipeline.judge(Run(folder / "results" / name))
    is_minimized, sections = checked.record.minimized, {}
    for title, is_terminal in (("terminal", True), ("pipe", False)):
        monkeypatch.setattr(screen, "is_terminal", lambda stream=None, value=is_terminal: value)
        (print_as_shrink if is_minimized else print_as_run)(checked)
        sections[title] = "".join(capsys.readouterr())
        told = checked.results.told_check(conclude(checked.results).check)
        print_rows(story_rows(told, checked.run.path))
        story = capsys.readouterr().out.count("\n")
        limit = MAX_VALID_LINES if checked.results.valid is True else MAX_FAILING_LINES + story
        assert sections[title].count("\n") <= limit, sections[title]
        if not is_minimized:
            assert_explains_exit_code(checked.results, " ".join(sections[title].split()))
    if is_minimized:
        violation = failures(checked.results, checked.recorded)[0]
        sections["reproduction.md"] = reproduction_page(checked, violation)
    text = "\n".join(f">>>>> {title}\n{output}" for title, output in sections.items())
    assert text == snapshot(extension_class=TextFile)


@pytest.fixture(scope="module")
def finished(folder: Path) -> dict[str, CheckedRun]:
    names = ("valid", "partitioned-pair")
    return {name: pipeline.judge(Run(folder / "results" / name)) for name in names}


def output_with(
    checked: CheckedRun, check: Verdict, capsys: pytest.CaptureFixture[str], name: str = "extra"
) -> str:
    results = replace(checked.results, claims=checked.results.claims | {name: check})
    print_verdict(results, checked.run, checked.record)
    return capsys.readouterr().out


@pytest.mark.parametrize("name", ["valid", "partitioned-pair"])
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"valid": False}, "  invalid   extra: its reason\n"),
        ({"valid": "unknown"}, "  unknown   extra: its reason\n"),
        ({"valid": False, "judged": False, "of_application": True}, "  failed    extra: its reas"),
        ({"occasion": "failover", "occasions": 0}, "; not tested: extra"),
        (
            {"unreached_limit": UnreachedLimit(option="--max-p99", why="short", remedy="wait")},
            "  untested  extra: not tested: short; to test --max-p99, wait\n",
        ),
    ],
)
def test_a_check_that_has_not_passed_is_never_only_counted(
    name, fields, expected, finished, capsys
):
    check = Verdict(**{"valid": True, "why": "its reason", **fields})
    assert expected in output_with(finished[name], check, capsys)


@pytest.mark.parametrize(
    ("why", "expected"),
    [
        ("too few writes", "shown above"),
        ("too few writes; run longer", "shown above; run longer"),
        ("too few writes, and no reads", "too few writes, and no reads"),
        ("no reads; too few writes", "no reads; too few writes"),
    ],
)
def test_a_row_omits_only_the_whole_clauses_that_the_headline_states(why, expected, capsys):
    check = Verdict(valid="unknown", why=why, headline="Inconclusive: too few writes")
    print_rows(check_rows({"a": check}, above=check.headline))
    print_rows(check_rows({"a": check}, above="Inconclusive: something else"))
    assert capsys.readouterr().out == f"  unknown   a: {expected}\n  unknown   a: {why}\n"


@pytest.mark.parametrize(
    ("evidence", "is_stated"),
    [
        ({"not_checked": [], "unchecked_writes": 0}, False),
        ({"not_checked": ["pub/sub"], "unchecked_writes": 0}, True),
        ({"not_checked": [], "unchecked_writes": 3}, True),
    ],
)
def test_a_pass_states_the_traffic_that_it_does_not_cover(evidence, is_stated, finished, capsys):
    check = Verdict(valid=True, why="its reason", evidence=evidence)
    run = finished["valid"]
    record = replace(run.record, spec=replace(run.record.spec, workload="application"))
    output = output_with(dataclasses.replace(run, record=record), check, capsys, name="judged-keys")
    assert ("  tested    its reason\n" in output) is is_stated


def test_a_pass_states_what_it_excused(finished, capsys):
    exemptions = exempt(Excuse.PROCESS_EXIT, "violated", 3, LOST_WRITE)
    output = output_with(
        finished["valid"], Verdict(valid=True, why="", exemptions=exemptions), capsys
    )
    assert "  excused   extra: not guaranteed after process exits: 3 lost writes\n" in output
