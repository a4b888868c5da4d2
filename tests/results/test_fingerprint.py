"""`harness report` reuses stored results only while everything that they depend on is unchanged."""

from pathlib import Path

import pytest

from harness import Run, Spec, pipeline
from harness.cli.commands import run_command
from harness.results import fingerprint

pytestmark = pytest.mark.system


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    (code := tmp_path / "code.py").touch()
    files = [*fingerprint._code_files(), code]
    assert Path(pipeline.__file__) in files
    monkeypatch.setattr(fingerprint, "_code_files", lambda: files)
    monkeypatch.setattr(fingerprint, "MIN_HISTORY_BYTES", 0)
    spec = Spec(target="redis-model", environment="simulated", seed=1, time_limit_s=2, rate=200)
    pipeline.run(spec, run := Run(tmp_path / "run"))
    return run


def is_checked_again(run: Run) -> bool:
    progress: list[str] = []
    pipeline.load_or_recheck_run(run, progress.append)
    return bool(progress)


def test_reused_results_give_the_same_report(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    original = run.report.read_bytes()
    run.report.unlink()
    monkeypatch.delattr(pipeline, "judge_recorded")
    assert run_command(["report", str(run.path)]) == 0
    assert run.report.read_bytes() == original


def test_any_change_causes_one_new_check(run: Run, tmp_path: Path) -> None:
    for path in (run.history, run.test, run.results, run.fingerprint, tmp_path / "code.py"):
        path.write_bytes(path.read_bytes() + b"\n")
        assert [is_checked_again(run), is_checked_again(run)] == [True, False], path
    run.results.unlink()
    assert is_checked_again(run)


def test_a_history_that_grows_during_the_check_is_checked_again(run: Run) -> None:
    def append(_: str) -> None:
        run.history.write_bytes(run.history.read_bytes() + b"\n")

    pipeline.recheck_run(run, append)
    assert is_checked_again(run)


def test_results_of_a_users_workload_are_not_reused(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(type(pipeline.load_checked_run(run).workload), "__module__", "mine")
    run.fingerprint.unlink()
    assert [is_checked_again(run), is_checked_again(run)] == [True, True]
