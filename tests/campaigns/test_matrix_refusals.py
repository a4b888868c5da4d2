"""A matrix that cannot be stored is refused before its first run."""

import pytest

from harness.campaigns.matrix import MAX_RUNS, Matrix, MatrixState
from harness.cli import run_command

MATRIX = ["matrix", "--target", "redis-model", "--env", "simulated"]


@pytest.mark.parametrize(
    "arguments",
    [
        [*MATRIX, "--runs", str(10**9)],
        [*MATRIX, "--runs", str(MAX_RUNS), "--nemesis", "kill", "--nemesis", "pause"],
        [*MATRIX, "--runs", str(MAX_RUNS), "--rate", "10", "--rate", "20"],
        ["matrix", "--file", "tables.toml"],
        ["matrix", "--resume", "stored"],
    ],
    ids=["runs", "faults", "options", "file", "resume"],
)
def test_too_many_runs_are_refused(arguments, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tables.toml").write_text(f"[[matrix]]\nseeds = {10**9}\n")
    MatrixState(matrices=[Matrix(seeds=10**9)], runs=[]).write(tmp_path / "stored")
    assert run_command(arguments) == 254
    assert "runs, but the limit is 100,000" in capsys.readouterr().err


def test_a_folder_that_cannot_be_written_is_a_usage_error(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "results").mkdir()
    (tmp_path / "results" / "matrix").touch()  # permissions would not stop root
    assert run_command([*MATRIX, "--jobs", "1"]) == 254
    assert "pass another --results" in capsys.readouterr().err
