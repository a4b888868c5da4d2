"""Shell completion of names on the command line, and suggestions for misspelt names."""

import pytest
from click.shell_completion import ShellComplete

from harness.cli.commands import COMMANDS, cli, run_command


@pytest.mark.parametrize(
    ("line", "completed"),
    [
        ("run --workload reg", ["register"]),
        ("run --nemesis kill,pause-", ["kill,pause-and-kill", "kill,pause-lease"]),
        ("check --model snapshot", ["snapshot-isolation"]),
        ("matrix --target redis", ["redis", "redis-model"]),
    ],
)
def test_names_are_completed(line: str, completed: list[str]) -> None:
    *words, typed = line.split()
    found = ShellComplete(cli, {}, "harness", "_X").get_completions(words, typed)
    assert [each.value for each in found] == completed


@pytest.mark.parametrize(
    ("line", "meant"),
    [("rnu", "'run'"), ("run --workload regster", "'register'"), ("run --nemesis kil", "'kill'")],
)
def test_a_misspelt_name_gets_a_suggestion(
    capsys: pytest.CaptureFixture[str], line: str, meant: str
) -> None:
    assert run_command(line.split()) == 254
    assert f"(did you mean {meant}?)" in capsys.readouterr().err


def test_class_file_path_suggests_the_module_name(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["run", "--target", "./mine.py:Server"]) == 254
    assert "pass a module, not a file: mine:Server" in capsys.readouterr().err


def complete(monkeypatch: pytest.MonkeyPatch, shell: str, line: str) -> int:
    """Call the command line as a shell does when Tab is pressed at the end of a line."""
    words = f"harness {line}".split(" ")
    monkeypatch.setenv("_HARNESS_COMPLETE", f"{shell}_complete")
    monkeypatch.setenv("COMP_WORDS", " ".join(words))
    monkeypatch.setenv("COMP_CWORD", words[-1] if shell == "fish" else str(len(words) - 1))
    return run_command([])


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_succeeds_and_prints_no_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], shell: str
) -> None:
    lines = {f"{name} --he": "--help" for name in COMMANDS} | {
        "hu": "hunt",
        "hunt --target mem": "memorydb",
        "run --seed 1 --seed 2 --time-limit never --unknown --target mem": "memorydb",
        "rnu --ver": "--version",
    }
    for line, completed in lines.items():
        assert complete(monkeypatch, shell, line) == 0, line
        printed = capsys.readouterr()
        assert (completed in printed.out, printed.err) == (True, ""), line


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_the_completion_script_is_printed_without_an_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], shell: str
) -> None:
    monkeypatch.setenv("_HARNESS_COMPLETE", f"{shell}_source")
    assert run_command([]) == 0
    printed = capsys.readouterr()
    assert (f"{shell}_complete" in printed.out, printed.err) == (True, "")
