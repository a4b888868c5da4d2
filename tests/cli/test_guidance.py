"""Mistaken input gets a short message that leads to the right name, file or page."""

import re
import tomllib
from pathlib import Path

import pytest

from harness import manual
from harness.cli import run as run_module
from harness.cli import run_command
from harness.cli.commands import COMMANDS
from harness.errors import UsageError
from harness.inputs.unknown_names import SYNONYMS
from harness.plugins.applications.background.options import spec_from_options
from harness.registry import names
from harness.testing.options import arguments_from_options

ROOT = Path(__file__).parents[2]


@pytest.fixture(autouse=True)
def empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def error_of(line: str, capsys: pytest.CaptureFixture[str]) -> str:
    assert run_command(line.split()) == 254
    (error,) = capsys.readouterr().err.splitlines()
    assert len(error) < 300
    return error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("test", "mean 'run'"),
        ("run memorydb", "`--target memorydb`"),
        ("run --nemesis partition kill", "`--nemesis partition,kill`"),
        ("run --clients 20", "`--concurrency 20`"),
        ("run --nemesis-interval 2", "'--interval'"),
        ("run --workload append", "mean 'list-append'"),
        ("run --nemesis :hammer-time", "mean 'pause'"),
        ("run --target memorydb --nemesis partition-lgo", "mean 'partition-log'"),
        ("run --target memorydb --bug reads-not-hold", "mean 'reads-not-held'"),
        ("run --consistency eventual", "--workload replica-reads"),
    ],
)
def test_a_foreign_name_gets_ours(line: str, expected: str, capsys) -> None:
    assert expected in error_of(line, capsys)


@pytest.mark.slow
def test_suggested_names_suit_the_target(capsys) -> None:
    assert "partition-log" not in error_of("run --nemesis partition-lgo", capsys)
    assert "stream" not in error_of("run --target etcd --workload straem", capsys)


@pytest.mark.parametrize("kind", ["command", "target", "workload", "fault"])
def test_synonyms_lead_to_existing_names(kind: str) -> None:
    assert set(SYNONYMS[kind]) <= set(COMMANDS if kind == "command" else names(f"harness.{kind}s"))


@pytest.mark.parametrize("depth", [200, 20_000])
@pytest.mark.parametrize("flag", ["--plan", "--baseline", "--fault-commands", ""])
def test_deep_nesting_is_a_usage_error(flag: str, depth: int, capsys) -> None:
    Path("deep").write_text(("" if flag == "--plan" else "a = ") + "[" * depth + "]" * depth)
    assert "nested more than" in error_of(f"run {flag} deep", capsys)


def test_files_markers_and_fixtures_agree(monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    text = """
        nemesis = ["slow", "mine"]
        seed = 1
        time-limit = "5s"
        faults.slow.delay-ms = 50
        option = {appendonly = true, hz = 20}
        require-fault.slow = 2
        fault-command.mine = {begin = "a", heal = "b", probe = "c"}
    """
    specs = []

    def capture(spec, *_, **__) -> None:
        specs.append(spec)
        raise UsageError("captured")

    monkeypatch.setattr(run_module, "_execute_run", capture)
    Path("test.toml").write_text(text)
    run_command(["run", "test.toml"])
    assert "ignoring" not in capsys.readouterr().err
    run_command(["run", *arguments_from_options(tomllib.loads(text))])
    assert "ignoring test.toml" in capsys.readouterr().err
    assert specs == [spec_from_options(tomllib.loads(text))[0]] * 2


@pytest.mark.slow
def test_every_cited_page_exists() -> None:
    sources = [
        file for package in ("harness", "targets") for file in (ROOT / package).rglob("*.py")
    ]
    cited = {page for file in sources for page in re.findall(manual.CITATION, file.read_text())}
    assert [page for page in cited if manual.find_page(page) is None] == []


def test_an_error_names_the_installed_page(capsys) -> None:
    assert Path(error_of("run --target custom-redis", capsys).rpartition("see ")[2]).is_file()
    assert (
        manual.with_installed_pages("cannot read docs/guides/ci.md")
        == "cannot read docs/guides/ci.md"
    )


def test_an_option_that_needs_a_model_is_not_ignored_silently(capsys) -> None:
    run_command(["check", ".", "--differed", "observe"])
    assert "ignoring --differed" in capsys.readouterr().err
