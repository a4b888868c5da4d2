"""The complete outputs of stored runs equal their reviewed snapshots; see tests/README.md."""

from __future__ import annotations

from pathlib import Path

import pytest
from syrupy.extensions.single_file import SingleFileSnapshotExtension, WriteMode

from harness import pipeline
from harness.campaigns.unexpected import design_of
from harness.cli.output import screen
from harness.cli.output.results import Outputs
from harness.cli.output.rows import print_rows, story_rows
from harness.cli.output.verdict import print_story
from harness.cli.shrink import design_sentence
from harness.history.results import Results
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
            is_told = f"{name}: shown above" in text and check.transcript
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
