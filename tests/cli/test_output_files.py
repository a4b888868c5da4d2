"""An output replaces only an empty file, or a file of its own kind."""

import gzip
import os
from pathlib import Path

import click
import pytest

from harness.cli import run_command
from harness.cli.commands import COMMANDS, cli
from harness.cli.output_files import (
    JUNIT,
    REPORT,
    SUMMARY,
    Kind,
    OutputFile,
    names_a_path,
    refuse_damage,
)
from harness.cli.parameters import Command

HISTORY = "client,operation,value,start_ms,end_ms\nann,write,1,0,5\nbob,read,1,12,14\n"
JEPSEN = "".join(
    f"{{:index {index}, :time {index}, :type :{kind}, :process 0, :f :write, :value [7 1]}}\n"
    for index, kind in enumerate(("invoke", "ok"))
)
USERS_FILES = {
    "history.csv": HISTORY.encode(),
    "history.md": JEPSEN.encode(),
    "history.edn.gz": gzip.compress(JEPSEN.encode()),
    "page.html": b"<!doctype html>\n<title>harness</title><style>:root { --ink: red }</style>",
    "pytest.xml": b'<?xml version="1.0"?><testsuites><testsuite name="harness" /></testsuites>',
    "redis.conf": b"# Settings\nappendonly yes\n",
    "dump.md": b"REDIS0011\xfa\0",
}
CHECK = "check --model register h.csv"
# The parameters that may name a path and are no `OutputFile`, by their reason.
OTHER_PARAMETERS = {
    "is only read, or is no path": """
        --acl-file --baseline --binary --config --database --fault-commands --file --identity
        --initial-per-key --known-hosts --plan --sentinel-config --tls-ca --tls-cert --tls-key
        run:test_file hunt:test_file up:test_file matrix:options check:files export:file
        compare:before compare:after list:kind list:name help:name fault:words heal:number
        selftest:bugs
    """,
    "gets new folders": "--results",
    "must be the folder of a stored run or campaign": "--resume report:run replay:run shrink:run",
    "must not exist": "init:file",
    "calls `refuse_damage` for each file": "--keys",
}


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    Path("h.csv").write_text(HISTORY)
    return tmp_path


def refusal(command: str, capsys: pytest.CaptureFixture[str]) -> str:
    """Return the error of a command, which must have changed no file."""

    def contents() -> dict[Path, object]:
        return {path: path.is_file() and path.read_bytes() for path in Path().rglob("*")}

    before = contents()
    capsys.readouterr()
    assert run_command(command.split()) == 254
    assert contents() == before
    out, err = capsys.readouterr()
    assert out == ""
    return " ".join(err.split())


def test_every_path_is_an_output_file_or_has_a_reason() -> None:
    others = set()
    for name in COMMANDS:
        command = cli.get_command(click.Context(cli), name)
        assert isinstance(command, Command), "only this class checks output files"
        for each in command.params:
            if names_a_path(each) and not isinstance(each.type, OutputFile):
                is_option = isinstance(each, click.Option)
                others.add(each.opts[0] if is_option else f"{name}:{each.name}")
    assert others == set(" ".join(OTHER_PARAMETERS.values()).split())


@pytest.mark.parametrize(
    "command",
    [
        f"{CHECK} --junit new/j.xml --report",
        f"{CHECK} --junit",
        *(
            f"{name} {flag}"
            for name in ("run", "matrix", "down")
            for flag in ("--junit", "--summary")
        ),
    ],
)
def test_the_files_of_a_user_survive(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    for name, content in USERS_FILES.items():
        Path(name).write_bytes(content)
        error = refusal(f"{command} {name}", capsys)
        assert f"{name}, which is not" in error
        assert f"pass another path after {command.split()[-1]}" in error


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (f"{CHECK} --report h.csv", "--report h.csv: this path is also an input"),
        (f"{CHECK} --junit link", "--junit link: this path is also an input"),
        (f"{CHECK} --baseline empty --junit empty", "this path is also --baseline"),
        (f"{CHECK} --report new --junit ./new", "--report new: this path is also --junit"),
        (f"{CHECK} --report .", "--report .: expected a file, but this is a folder"),
        ("run --junit link", "--junit would replace link"),
        ("run --junit results", "this path is also --results"),
        ("run empty --summary empty", "this path is also an input"),
        ("run junit.toml", "--junit would replace h.csv"),
    ],
)
def test_a_clash_is_refused(command: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("link").symlink_to("h.csv")
    Path("empty").touch()
    Path("junit.toml").write_text('junit = "h.csv"\n')
    assert message in refusal(command, capsys)


def test_an_output_replaces_only_its_own_kind(capsys: pytest.CaptureFixture[str]) -> None:
    Path("page").touch()
    for _ in range(2):
        assert run_command(f"{CHECK} --report page --junit new/tests".split()) == 0
    assert "not a JUnit file" in refusal(f"{CHECK} --junit page", capsys)
    assert "not an HTML report" in refusal(f"{CHECK} --report new/tests", capsys)


def test_outputs_may_share_a_stream() -> None:
    assert run_command(f"{CHECK} --report {os.devnull} --junit {os.devnull}".split()) == 0
    with open("h.csv") as redirected:
        refuse_damage("--summary", Path(f"/dev/fd/{redirected.fileno()}"), SUMMARY, {})


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (JUNIT, "<?xml version='1.0' encoding='utf-8'?>\n<testsuites name=\"harness\">"),  # 0.1
        (REPORT, "<!doctype html>\n<style>\n:root { --ink: #1b2430; --soft: #5b6776;"),  # 0.2
        (SUMMARY, "\n| run | seed | verdict | why | report |\n|---|---|---|---|---|\n"),  # 0.2
    ],
)
def test_the_outputs_of_earlier_releases_are_recognized(kind: Kind, text: str) -> None:
    Path("output").write_text(text)
    refuse_damage("--option", Path("output"), kind, {})


@pytest.mark.parametrize(
    "text",
    [
        "Built.\n",
        "---\n## Tests\n",
        "[![status](badge.svg)](job)\n",
        "| operation | value | time |\n|---|---|---|\n| GET | 1 | 2 ms |\n",
    ],
)
def test_a_summary_continues_the_text_of_another_step(
    text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "step")
    for path in Path("step"), Path("notes.md"):
        path.write_text(text)
        refuse_damage("--summary", path, SUMMARY, {})


def test_the_summary_of_a_job_is_no_history(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "h.csv")
    assert "--summary would append to h.csv" in refusal("run", capsys)


@pytest.mark.parametrize("name", ["edn", "json", "csv"])
def test_an_export_replaces_only_exports(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    export = f"export keyed.edn --format {name} --keys keys"
    for value in "1", "2":
        Path("keyed.edn").write_text(JEPSEN.replace("[7 1]", f"[7 {value}]"))
        assert run_command(export.split()) == 0
    Path("keyed.edn").write_text(JEPSEN + JEPSEN.replace("[7", "[8"))
    Path(f"keys/8.{name}").write_text(JEPSEN)
    assert f"--keys would replace keys/8.{name}" in refusal(export, capsys)


def test_an_export_replaces_the_same_export_without_marks() -> None:
    Path("keyed.edn").write_text(JEPSEN)
    Path("7.edn").write_text(JEPSEN.replace("[7 1]", "1"))
    assert run_command(["export", "keyed.edn", "--keys", "."]) == 0


def test_an_export_does_not_replace_its_source(capsys: pytest.CaptureFixture[str]) -> None:
    Path("7.edn").write_text(JEPSEN.replace("]}", '], :harness-export "independent"}', 1))
    assert "7.edn: this path is also an input" in refusal("export 7.edn --keys .", capsys)
