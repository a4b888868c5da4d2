"""Help: it fits the terminal, its options are grouped, and its examples are valid commands."""

import re
from pathlib import Path

import click
import msgspec
import pytest

from harness.cli.commands import COMMANDS, GROUPS, cli, run_command
from harness.cli.help import UNGROUPED, GroupedHelp
from harness.cli.list_ import KINDS
from harness.registry import names
from harness.running.resolution.resolving import resolve
from harness.spec import Spec
from tests.repository.pages import harness_arguments
from tests.support.command_lines import resolve_command_line, write_files

COLUMNS, ROWS = 80, 24
COMMANDS_AND_ROOT = ["", *COMMANDS]  # "" is `harness` itself


@pytest.fixture(autouse=True)
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", str(COLUMNS))


def command_of(name: str) -> GroupedHelp:
    command = cli.get_command(click.Context(cli), name) if name else cli
    assert isinstance(command, GroupedHelp)
    return command


def output_lines(capsys: pytest.CaptureFixture[str], line: str) -> list[str]:
    assert run_command(line.split()) == 0
    out, err = capsys.readouterr()
    assert err == ""
    return out.splitlines()


@pytest.mark.parametrize("name", COMMANDS_AND_ROOT)
def test_short_help_fits_on_one_screen(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    lines = output_lines(capsys, f"{name} -h")
    assert len(lines) < ROWS, "the prompt needs a row, too"
    assert max(map(len, lines)) < COLUMNS
    assert any(line.startswith("  --help ") for line in lines)
    assert lines[-1].strip() in command_of(name).examples.values()


@pytest.mark.parametrize("name", COMMANDS_AND_ROOT)
def test_full_help_has_every_option_once(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    command, lines = command_of(name), output_lines(capsys, f"{name} --help")
    assert max(map(len, lines)) < COLUMNS
    shown = [found[1] for line in lines if (found := re.match(r"  (?:-\w, )?(--[\w-]+)", line))]
    options = [p for p in command.params if isinstance(p, click.Option) and not p.hidden]
    flags = [next(flag for flag in p.opts if flag.startswith("--")) for p in options]
    assert sorted(shown) == sorted([*flags, "--help"])
    assert lines[-1].strip() in command.examples.values()


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_belongs_to_a_group(name: str) -> None:
    grouped = command_of(name).grouped_options()
    assert [option.opts for option in grouped.get(UNGROUPED, ())] == []
    assert len(grouped.get("Options", ())) <= 7, "more than 7 options must be split into groups"


def test_the_short_help_shows_how_to_select_a_server(capsys: pytest.CaptureFixture[str]) -> None:
    assert any(line.startswith("  --binary PATH ") for line in output_lines(capsys, "run -h"))


def test_every_command_belongs_to_one_group(capsys: pytest.CaptureFixture[str]) -> None:
    assert sorted(" ".join(GROUPS.values()).split()) == sorted(COMMANDS)
    assert output_lines(capsys, "") == output_lines(capsys, "-h")
    assert set(COMMANDS) <= set(re.findall(r"\w+", " ".join(output_lines(capsys, "-h"))))


@pytest.mark.parametrize("name", COMMANDS_AND_ROOT)
def test_examples_are_valid(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    write_files(tmp_path)
    for test in ("redis-set-kill", "valkey-set-kill"):
        (tmp_path / "results" / test).mkdir()
    examples = command_of(name).examples.values()
    assert len(examples) in (2, 3)
    for arguments in map(harness_arguments, examples):
        assert name in ("", arguments[0])
        if "-h" not in arguments:
            for spec in resolve_command_line(arguments).get("specs", ()):
                resolve(msgspec.convert(spec, Spec))


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("run --fault kill", "--nemesis"),
        ("run --faults=kill", "--nemesis"),
        ("run --duration 5", "--time-limit"),
        ("run --duraton 5", "--time-limit"),
        ("run --timelimit 5", "--time-limit"),
        ("run --work set", "--workload"),
        ("run --host db1", "--nodes"),
        ("run --fault-comand a b", "--fault-command"),
        ("hunt --duration 5", "--for"),
        ("hunt --parallel 2", "--jobs"),
        ("matrix --at-once 2", "--jobs"),
        ("matrix --duration 5", "--time-limit"),
        ("run --nonsense", None),
        ("replay --fault kill", None),
    ],
)
def test_an_unknown_option_gets_a_useful_suggestion(
    line: str, meant: str | None, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(line.split()) == 254
    (error,) = capsys.readouterr().err.splitlines()
    assert re.findall(r"id you mean '(.+?)'", error) == ([meant] if meant else [])


@pytest.mark.parametrize("kind", KINDS)
def test_list_shows_one_kind_within_the_terminal_width(
    kind: str, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = output_lines(capsys, f"list {kind}")
    assert max(map(len, lines)) < COLUMNS
    listed = {line.split()[0] for line in lines if re.match(r"  \S", line)}
    assert listed >= {
        re.sub("^partition-.*", "partition-KIND", n) for n in names(f"harness.{kind}")
    }
    assert ("partition-KIND" in listed, "sentinel" in listed) == (
        kind == "faults",
        kind == "targets",
    )


def test_verbose_adds_where_a_fault_is_available(capsys: pytest.CaptureFixture[str]) -> None:
    assert "redis-model" not in " ".join(output_lines(capsys, "list faults"))
    lines = output_lines(capsys, "list faults -v")
    assert "redis-model" in " ".join(lines)
    assert max(map(len, lines)) < COLUMNS


@pytest.mark.parametrize("name", ["", "replay", "help"])
def test_the_help_command_equals_the_option(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert output_lines(capsys, f"help {name}") == output_lines(capsys, f"{name} --help")
